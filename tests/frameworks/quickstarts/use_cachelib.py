"""cachelib's RedisCache."""

from cachelib import RedisCache
from common import DB, HOST, PORT

cache = RedisCache(HOST, PORT, db=DB, key_prefix="cache:")
assert cache.set("key", {"a": 1})
assert cache.get("key") == {"a": 1}
assert not cache.add("key", 2)
assert (cache.inc("number", 5), cache.dec("number")) == (5, 4)
values = {f"key{i}": i for i in range(20)}
assert cache.set_many(values) == list(values)
assert cache.get_dict(*values) == values
assert cache.delete_many("key1", "key2") == ["key1", "key2"]
assert cache.clear()
assert not cache.has("key")
