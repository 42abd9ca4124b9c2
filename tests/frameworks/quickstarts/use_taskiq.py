"""Taskiq, with its broker on lists, and the one on streams that the README of taskiq-redis uses."""

import asyncio

from common import SECONDS_MAX, URL, worker
from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend, RedisStreamBroker

lists = ListQueueBroker(URL, queue_name="list").with_result_backend(RedisAsyncResultBackend(URL))
streams = RedisStreamBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))


async def add_one(value: int) -> int:
    return value + 1


TASKS = {
    "lists": lists.register_task(add_one, "add_one"),
    "streams": streams.register_task(add_one, "add_one"),
}


async def main():
    for name, task in TASKS.items():
        await task.broker.startup()
        with worker(f"taskiq worker use_taskiq:{name} --workers 1"):
            sent = await task.kiq(1)
            assert (await sent.wait_result(timeout=SECONDS_MAX)).return_value == 2
        await task.broker.shutdown()
        print(f"The broker on {name} works.", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
