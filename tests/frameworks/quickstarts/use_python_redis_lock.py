"""python-redis-lock, with a second client that waits for the lock."""

import time
from concurrent.futures import ThreadPoolExecutor

import redis_lock
from common import URL
from redis import Redis

redis = Redis.from_url(URL)
second = redis_lock.Lock(redis, "name")
with ThreadPoolExecutor() as pool, redis_lock.Lock(redis, "name", expire=60, id="first") as lock:
    assert not second.acquire(blocking=False)
    assert second.get_owner_id() == "first"
    lock.extend(120)
    waiting = pool.submit(second.acquire, timeout=10)
    time.sleep(0.2)
    assert not waiting.done()
    lock.release()
    assert waiting.result()
    redis_lock.reset_all(redis)
    assert lock.acquire(blocking=False)
assert not second.locked()
