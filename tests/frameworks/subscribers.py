"""Celery, RQ and Channels subscribe, and must go on working after their subscribers are closed.

test_subscribers.py runs this script. It prints a line whenever they all listen, and the test
answers with a line once it has closed them.
"""

import asyncio
import time
import traceback

from celery import Celery
from channels_redis.pubsub import RedisPubSubChannelLayer
from common import SECONDS_MAX, URL, until, worker
from redis import Redis
from rq import Queue, Worker
from rq.command import send_stop_job_command

app = Celery("subscribers", broker=URL, backend=URL)
redis = Redis.from_url(URL)


@app.task(name="gate")
def gate(key):
    until(lambda: redis.get(key))
    return key


def stop_an_rq_job():
    """Only a message can stop a running job, so the worker must have subscribed again."""
    until(lambda: redis.pubsub_channels("rq:pubsub:*"))
    job = Queue(connection=redis).enqueue(time.sleep, 600)
    until(lambda: Worker.all(redis)[0].get_current_job_id() == job.id and job.is_started)
    time.sleep(0.5)  # the worker forks after it has marked the job
    send_stop_job_command(redis, job.id)
    until(lambda: job.is_stopped)


async def main():
    layer = RedisPubSubChannelLayer(hosts=[URL])
    channel = await layer.new_channel()
    await layer.group_add("room", channel)
    for key in ("broken", "restored"):
        result = gate.delay(key)
        waiter = asyncio.create_task(asyncio.to_thread(result.get, SECONDS_MAX))
        await asyncio.to_thread(until, lambda: app.control.ping(limit=1))
        until(lambda: redis.pubsub_channels("rq:pubsub:*"))
        print("listening", flush=True)
        await asyncio.to_thread(input)
        redis.set(key, 1)
        assert await waiter == key
        await asyncio.to_thread(stop_an_rq_job)
        await asyncio.to_thread(until, lambda: redis.pubsub_channels("*room"))
        await layer.group_send("room", {"type": key})
        assert await asyncio.wait_for(layer.receive(channel), SECONDS_MAX) == {"type": key}
    until(lambda: app.control.ping(limit=1))


if __name__ == "__main__":
    outcome = "failed"
    try:
        with (
            worker("celery --quiet -A subscribers worker --concurrency 2 --loglevel INFO"),
            worker(f"rq.cli worker --url {URL}"),
        ):
            asyncio.run(main())
        outcome = "survived"
    except Exception:
        traceback.print_exc()
    print(outcome, flush=True)  # the workers' children keep the pipe open
