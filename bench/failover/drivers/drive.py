"""Writes with one of the manual's Python clients, in a folder that has the manual's files.

    python -m drive CLIENT              writes for ever, as bench/failover/clients.py describes
    python -m drive CLIENT contents     prints what the lock service or the object holds

Each function that is named after a client returns the function that writes a token.
"""

import asyncio
import importlib
import os
import sys
import time
from collections.abc import Callable
from itertools import count

Write = Callable[[str], object]


def note(file: str, token: str) -> None:
    with open(file, "a", encoding="utf-8") as lines:
        lines.write(f"{token} {time.time()}\n")


def job(token: str) -> None:
    note("ran", token)


def plain() -> Write:
    from plain_client import client

    return lambda token: client.incr(token)


def aio() -> Write:
    from asyncio_client import client

    loop = asyncio.new_event_loop()
    return lambda token: loop.run_until_complete(client.incr(token))


def cluster() -> Write:
    from cluster_client import client

    return lambda token: client.incr(f"{{one shard}}{token}")


def haproxy() -> Write:
    from redis import Redis
    from store import PASSWORD, USER

    client = Redis("127.0.0.1", db=1, username=USER, password=PASSWORD, socket_timeout=None)
    return lambda token: client.incr(token)


def celery() -> Write:
    from celery_job import task

    return task.delay


def countdown() -> Write:
    """The worker holds about 20 such jobs, which Celery keeps in `unacked` meanwhile."""
    from celery_job import task

    return lambda token: task.apply_async((token,), countdown=4, queue="later", ignore_result=True)


def rq() -> Write:
    from rq_settings import RETRY, queue

    return lambda token: queue.enqueue("drive.job", token, retry=RETRY)


def django() -> Write:
    os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
    from django.core.cache import cache

    return lambda token: cache.incr(token, ignore_key_check=True)


def kazoo() -> Write:
    from kazoo_client import client

    lock = client.Lock("/shop/kazoo-lock")

    def write(token: str) -> None:
        if not lock.is_acquired:  # after an error, it may still be
            lock.acquire()
        client.create(f"/shop/kazoo/{token}", makepath=True)
        lock.release()

    return write


def locks() -> Write:
    import locks_client

    # The client chooses its node at random, but the fault must strike that node.
    while not locks_client.cell._session._server.startswith(f"{os.environ['OWN_HOST']}:"):
        locks_client.cell.close()
        importlib.reload(locks_client)
    cell = locks_client.cell

    def write(token: str) -> None:
        with cell.lock("/shop/lock"):
            cell.set(f"/shop/locks/{token}", b"")

    return write


def objects() -> Write:
    from objects_client import client

    return client.get().add


def contents(name: str) -> list[str]:
    if name == "objects":
        return importlib.import_module("objects_client").client.get().all()
    return importlib.import_module("locks_client").cell.children(f"/shop/{name}")


def write_for_ever(name: str) -> None:
    write, interval = globals()[name](), float(os.environ["INTERVAL_SECONDS"])
    for number in count():
        began, token = time.monotonic(), f"<{name}-{number}>"
        try:
            write(token)
        except Exception as error:
            print(time.time(), token, type(error).__name__, error, flush=True)
            note("errors", token)
        else:
            note("acknowledged", token)
        time.sleep(max(0.0, began + interval - time.monotonic()))


if __name__ == "__main__":
    if sys.argv[2:] == ["contents"]:
        print(contents(sys.argv[1]))
    else:
        write_for_ever(sys.argv[1])
