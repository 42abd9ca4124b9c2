"""Fills and clears the backlog of one library, for test_backlog.py: `backlogs.py LIBRARY COUNT`."""

import os
import sys
import time
from threading import Timer

from redis import Redis

URL, COUNT = os.environ["REDIS_URL"], int(sys.argv[2])
client = Redis.from_url(URL, socket_timeout=None)


def django_redis():
    from django.conf import settings
    from django.core.cache import cache

    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}
    settings.configure(CACHES={"default": {**backend, "OPTIONS": {"SOCKET_TIMEOUT": 600}}})
    values = {f"page:{number}": number for number in range(COUNT)}
    cache.set("other", 1, None)
    cache.set_many(values, 3600)  # one transaction, as is `delete_pattern`
    assert cache.get_many(values) == values
    assert cache.delete_pattern("page:*", itersize=1000) == COUNT
    assert cache.keys("*") == ["other"]
    cache.set_many(values, 3600)
    cache.clear()
    assert client.dbsize() == 0


def rq():
    from rq import Queue

    # Copies a real job, because enqueueing each one would take minutes.
    queue = Queue(connection=client)
    fields = client.hgetall(queue.enqueue("operator.neg", 1).key)
    with client.pipeline(transaction=False) as pipeline:
        for number in range(COUNT):
            pipeline.hset(f"rq:job:{number}", mapping=fields)
        pipeline.rpush(queue.key, *range(COUNT)).execute()
    assert len(queue.job_ids) == COUNT + 1
    assert queue.empty() == COUNT + 1
    assert client.keys("rq:job:*") == []


def celery():
    from celery import Celery

    app = Celery(broker=URL)
    app.send_task("note")
    client.lpush("celery", *[client.lindex("celery", 0)] * (COUNT // 10))
    for _ in range(9):
        client.lpush("celery", *client.lrange("celery", 0, COUNT // 10 - 1))
    assert app.control.purge() == COUNT + 1
    assert client.llen("celery") == 0


def celery_results():
    from celery import Celery

    # Each result that a caller holds is one subscription. `send_task` does this for each task.
    app = Celery(broker=URL, backend=URL)
    for number in range(COUNT):
        app.backend.on_task_call(None, str(number))
    last = app.AsyncResult(str(COUNT - 1))
    while not client.pubsub_numsub(f"celery-task-meta-{last.id}")[0][1]:  # nothing was read yet
        time.sleep(0.1)
    Timer(1, Celery(backend=URL).backend.mark_as_done, (last.id, "done")).start()
    assert last.get(600) == "done"


def invalidation():
    script = """local keys = redis.call('keys', 'cache:*')
    for _, key in ipairs(keys) do redis.call('del', key) end return #keys"""
    client.mset({f"cache:{number}": "value" for number in range(COUNT)})
    assert client.eval(script, 0) == COUNT
    assert client.keys("cache:*") == []


globals()[sys.argv[1]]()
