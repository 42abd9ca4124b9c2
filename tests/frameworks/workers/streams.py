"""Taskiq's producer and task for test_killed_leader.py, with its broker on streams."""

import asyncio
import itertools
import os

from taskiq_redis import RedisStreamBroker

broker = RedisStreamBroker(os.environ["REDIS_URL"], idle_timeout=2000)


def append(name: str, number: int) -> None:
    with open(name, "a", encoding="ascii") as file:
        file.write(f"{number}\n")


@broker.task("note")
async def note(number: int) -> None:
    append("ran", number)


async def produce() -> None:
    await broker.startup()
    for number in itertools.count():
        await note.kiq(number)
        append("acknowledged", number)
        await asyncio.sleep(0.03)


if __name__ == "__main__":
    asyncio.run(produce())
