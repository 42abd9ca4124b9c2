"""The application under test. It runs in the frameworks' environment, with their default settings.

Its only job appends its token to the file `FRAMEWORK.ran`. As a program, it enqueues jobs for ever,
and appends the token and the time of each acknowledged one to `FRAMEWORK.DATACENTER`:

    FRAMEWORK=rq REDIS_URL=redis://... python jobs.py DATACENTER JOBS_PER_SECOND [PADDING_BYTES]
"""

import os
import sys
import time
from itertools import count

FRAMEWORK, URL = os.environ["FRAMEWORK"], os.environ["REDIS_URL"]


def append(suffix: str, line: str) -> None:
    with open(f"{FRAMEWORK}.{suffix}", "a", encoding="utf-8") as file:
        file.write(line + "\n")


def work(token: str, padding: str) -> None:
    append("ran", token)


if FRAMEWORK == "celery":
    from celery import Celery

    app = Celery("jobs", broker=URL)
    enqueue = app.task(name="work")(work).delay
elif FRAMEWORK == "dramatiq":
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    dramatiq.set_broker(RedisBroker(url=URL))
    enqueue = dramatiq.actor(work).send
elif FRAMEWORK == "huey":
    from huey import RedisHuey

    huey = RedisHuey("jobs", url=URL)
    work.__module__ = "jobs"  # Huey names a job by its module, which the producer runs as __main__
    enqueue = huey.task()(work)
else:
    from functools import partial

    from redis import Redis
    from rq import Queue

    enqueue = partial(Queue(connection=Redis.from_url(URL)).enqueue, "jobs.work")


def produce(dc: str, rate: str, padding_bytes: str = "0") -> None:
    for number in count():
        began, token = time.monotonic(), f"<{FRAMEWORK}-{dc}-{number}>"
        try:
            enqueue(token, "x" * int(padding_bytes))
        except Exception as error:
            append("errors", f"{token} {error!r}")
        else:
            append(dc, f"{token} {time.monotonic()}")
        time.sleep(max(0.0, began + 1 / float(rate) - time.monotonic()))


if __name__ == "__main__":
    produce(*sys.argv[1:])
