"""Dramatiq, with results, delays, retries and a rate limiter."""

import dramatiq
from common import SECONDS_MAX, URL, worker
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter, backends
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)


@dramatiq.actor(store_results=True)
def add(x, y):
    return x + y


@dramatiq.actor(store_results=True, min_backoff=100, max_backoff=200)
def flaky():
    if broker.client.incr("attempts") == 1:
        raise RuntimeError("The first attempt fails.")
    return "done"


if __name__ == "__main__":
    wait = {"block": True, "timeout": SECONDS_MAX * 1000}
    with worker("dramatiq use_dramatiq --processes 1 --threads 2"):
        assert add.send(1, 2).get_result(**wait) == 3
        assert add.send_with_options(args=(2, 2), delay=200).get_result(**wait) == 4
        assert flaky.send().get_result(**wait) == "done"
        assert (add.message(1, 2) | add.message(3)).run().get_result(**wait) == 6
        broker.join("default", timeout=wait["timeout"])

    mutex = ConcurrentRateLimiter(backends.RedisBackend(url=URL), "mutex", limit=1)
    with mutex.acquire(), mutex.acquire(raise_on_failure=False) as is_acquired:
        assert not is_acquired
