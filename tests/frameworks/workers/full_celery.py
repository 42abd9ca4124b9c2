"""Celery's producer and task for test_full_queue.py. Each task retries once."""

import itertools
import os
import time

from celery import Celery

app = Celery("full_celery", broker=os.environ["REDIS_URL"])


def log(name, line):
    with open(name, "a", encoding="ascii") as file:
        file.write(f"{line}\n")


@app.task(bind=True, name="note")
def note(task, number, padding):
    if not task.request.retries:
        raise task.retry(countdown=0)
    log("ran", number)


if __name__ == "__main__":
    for number in itertools.count():
        try:
            note.apply_async((number, "x" * 10_000), retry=False)
            log("acknowledged", number)
        except Exception as error:
            log("refused", ascii(error))
            time.sleep(0.02)
