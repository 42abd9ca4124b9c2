"""Celery, with Redis as its broker and as its result backend."""

from celery import Celery, chain, chord, group
from common import SECONDS_MAX, URL, worker

app = Celery("use_celery", broker=URL, backend=URL)


@app.task(name="add")
def add(x, y):
    return x + y


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="flaky", bind=True)
def flaky(self):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
    return self.request.retries


if __name__ == "__main__":
    with worker("celery -A use_celery worker --concurrency 2 --loglevel INFO"):
        assert add.delay(4, 4).get(SECONDS_MAX) == 8
        assert add.apply_async((2, 2), countdown=0.2, priority=6).get(SECONDS_MAX) == 4
        assert isinstance(add.delay(1, "a").get(SECONDS_MAX, propagate=False), TypeError)
        assert flaky.delay().get(SECONDS_MAX) == 1
        assert group(add.s(i, i) for i in range(4))().get(SECONDS_MAX) == [0, 2, 4, 6]
        assert chain(add.s(4, 4) | add.s(8))().get(SECONDS_MAX) == 16
        assert chord((add.s(i, i) for i in range(10)), total.s())().get(SECONDS_MAX) == 90
        assert len(app.control.ping(timeout=SECONDS_MAX, limit=1)) == 1
