"""RQ, with results, dependencies, failures and the scheduler."""

from datetime import timedelta

from common import SECONDS_MAX, URL, until, worker
from redis import Redis
from rq import Queue, Retry, Worker

queue = Queue(connection=Redis.from_url(URL))
first = queue.enqueue("operator.add", 2, 3)
second = queue.enqueue("operator.mul", 2, 3, depends_on=first)
later = queue.enqueue_in(timedelta(seconds=1), "operator.neg", 1)
failing = queue.enqueue("operator.truediv", 1, 0, retry=Retry(max=1))
assert len(queue) == 2

with worker(f"rq.cli worker --with-scheduler --url {URL}"):
    assert first.latest_result(timeout=SECONDS_MAX).return_value == 5
    until(lambda: second.return_value(refresh=True) == 6)
    until(lambda: later.return_value(refresh=True) == -1)
    until(lambda: failing.id in queue.failed_job_registry)
    assert "ZeroDivisionError" in failing.latest_result().exc_string
    until(lambda: queue.finished_job_registry.count == 3)
    assert len(Worker.all(queue=queue)) == 1

idle = Queue("idle", connection=queue.connection)
idle.enqueue("operator.neg", 2)
assert idle.empty() == 1
