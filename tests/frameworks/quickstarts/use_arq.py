"""arq, with results, deferred jobs and unique jobs."""

import asyncio

from arq import create_pool
from arq.connections import RedisSettings
from common import SECONDS_MAX, URL, worker


async def add(context, a, b):
    return a + b


class WorkerSettings:
    functions = (add,)
    redis_settings = RedisSettings.from_dsn(URL)


async def main():
    redis = await create_pool(WorkerSettings.redis_settings)
    job = await redis.enqueue_job("add", 1, 2, _job_id="once")
    assert await redis.enqueue_job("add", 1, 2, _job_id="once") is None
    later = await redis.enqueue_job("add", 3, 4, _defer_by=0.5)
    assert len(await redis.queued_jobs()) == 2
    with worker("arq use_arq.WorkerSettings"):
        assert await job.result(SECONDS_MAX) == 3
        assert await later.result(SECONDS_MAX) == 7
    assert await job.status() == "complete"


if __name__ == "__main__":
    asyncio.run(main())
