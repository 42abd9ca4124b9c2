"""Django's own cache backend, and sessions in it."""

from common import URL
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache


def use_cache(backend):
    settings.configure(SECRET_KEY="k", CACHES={"default": {"BACKEND": backend, "LOCATION": URL}})
    cache.set("my_key", "hello, world!", 30)
    assert cache.get("my_key") == "hello, world!"
    assert not cache.add("my_key", "other")
    assert cache.get_or_set("number", 1) == 1
    assert (cache.incr("number", 10), cache.decr("number")) == (11, 10)
    assert cache.touch("number", 10)
    values = {f"key{i}": i for i in range(20)}
    cache.set_many(values)
    assert cache.get_many(values) == values
    cache.delete_many(values)
    assert cache.get_many(values) == {}

    session = SessionStore()
    session["user"] = "ann"
    session.create()
    session.cycle_key()
    session.save()
    assert SessionStore(session.session_key)["user"] == "ann"
    cache.clear()
    assert cache.get("my_key") is None


if __name__ == "__main__":
    use_cache("django.core.cache.backends.redis.RedisCache")
