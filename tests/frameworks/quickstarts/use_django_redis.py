"""django-redis, with the methods that it adds to Django's cache."""

from django.core.cache import cache
from use_django import use_cache

use_cache("django_redis.cache.RedisCache")
cache.set("foo", "value", timeout=25)
assert 20 < cache.ttl("foo") <= 25
assert cache.persist("foo")
assert cache.ttl("foo") is None
assert not cache.set("foo", "other", nx=True)
with cache.lock("lock"):
    assert not cache.lock("lock").acquire(blocking=False)
cache.set_many({f"foo_{i}": i for i in range(20)})
assert len(cache.keys("foo_*")) == len(set(cache.iter_keys("foo_*"))) == 20
assert cache.delete_pattern("foo_*") == 20
assert cache.sadd("set", "a", "b") == 2
assert cache.smembers("set") == {"a", "b"}
