"""aiocache, with its decorator and its locks."""

import asyncio
from itertools import count

from aiocache import Cache, cached
from aiocache.lock import OptimisticLock, RedLock
from common import DB, HOST, PORT

SERVER, calls = {"endpoint": HOST, "port": PORT, "db": DB, "namespace": "main"}, count()


@cached(ttl=10, cache=Cache.REDIS, **SERVER)
async def cached_call():
    return next(calls)


async def main():
    cache = Cache(Cache.REDIS, **SERVER)
    await cache.set("key", "value", ttl=10)
    assert await cache.get("key") == "value"
    assert await cache.increment("number", 2) == 2
    assert [await cached_call(), await cached_call()] == [0, 0]
    await cache.multi_set([(f"key{i}", i) for i in range(20)], ttl=10)
    assert await cache.multi_get(["key1", "key2"]) == [1, 2]
    async with RedLock(cache, "key", lease=10), OptimisticLock(cache, "key") as lock:
        await lock.cas("new")
    assert await cache.get("key") == "new"
    await cache.clear(namespace="main")
    assert not await cache.exists("key")


asyncio.run(main())
