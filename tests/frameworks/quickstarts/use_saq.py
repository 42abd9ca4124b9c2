"""SAQ, with results and scheduled jobs."""

import asyncio
import time

from common import SECONDS_MAX, URL, worker
from saq import Queue


async def double(context, *, a):
    return 2 * a


queue = Queue.from_url(URL)
settings = {"queue": queue, "functions": [double], "concurrency": 4}


async def main():
    with worker("saq use_saq.settings"):
        # A worker that starts aborts a job that it has just taken, also on Redis. So let it start.
        while not await queue.redis.exists(queue.namespace("sweep")):
            await asyncio.sleep(0.05)
        job = await queue.enqueue("double", a=1)
        await job.refresh(SECONDS_MAX)
        assert job.result == 2, job
        assert await queue.apply("double", a=2) == 4
        assert await queue.map("double", [{"a": 3}, {"a": 4}]) == [6, 8]
        later = await queue.enqueue("double", a=5, scheduled=int(time.time()) + 1)
        await later.refresh(SECONDS_MAX)
        assert later.result == 10
        assert (await queue.info())["queued"] == 0


if __name__ == "__main__":
    asyncio.run(main())
