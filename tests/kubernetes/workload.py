"""The program of the clients' pod, which writes keys and takes locks until the file `stop` exists.

Its folder has the guide's example as `connect.py`. It appends what happens to `events.jsonl`.
At its end, it reads back every acknowledged key, and also those in `earlier.json`.
"""

import itertools
import json
import os
import runpy
import threading
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient, KazooState
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

#: Two sessions ask for each of these locks. One holds it throughout, and the other must wait.
HELD = "/held-1", "/held-2", "/held-3"
#: Two sessions take turns with this lock.
SHARED = "/shared"
PAUSE_S = 0.25
AUTHORITY = "ca.crt"


def connect() -> tuple[Redis, KazooClient]:
    """Return new clients as the guide makes them, or with TLS if the folder has an authority."""
    if not Path(AUTHORITY).exists():
        example = runpy.run_path("connect.py")
        return example["store"], example["locks"]
    password = os.environ["PASSWORD"]
    login = [("digest", f"default:{password}")]
    return (
        Redis("ringleader", password=password, ssl=True, ssl_ca_certs=AUTHORITY),
        KazooClient("ringleader:2181", auth_data=login, use_ssl=True, ca=AUTHORITY),
    )


class Workload:
    def __init__(self) -> None:
        self._ending, self._mutex = threading.Event(), threading.Lock()
        self._keys: list[str] = json.loads(Path("earlier.json").read_text("utf-8"))
        #: For each lock that is held, its client and the session that has taken it.
        self._holders: dict[str, tuple[KazooClient, Any]] = {}

    def note(self, kind: str, who: str, what: str = "") -> None:
        with self._mutex, open("events.jsonl", "a", encoding="utf-8") as file:
            print(json.dumps([time.strftime("%T"), kind, who, what]), file=file)

    def repeat(self, who: str, step: Callable[[], None]) -> None:
        while not self._ending.wait(PAUSE_S):
            try:
                step()
            except Exception as error:
                self.note("error", who, f"{type(error).__name__}: {error}")

    def write(self, who: str, store: Redis) -> None:
        key = uuid.uuid4().hex
        store.set(key, key)
        self._keys.append(key)
        self.note("written", who, key)
        if store.get(key) != key.encode():
            self.note("violation", who, f"{key} cannot be read after its write")

    def write_on_new_connection(self, store: Redis) -> None:
        store.connection_pool.disconnect()
        self.write("newcomer", store)

    def hold(self, path: str, locks: KazooClient) -> None:
        with locks.Lock(path):
            own = locks, locks.client_id
            # A client that has no connection has no id, and knows that it may have lost its lock.
            rival, session = self._holders.get(path, (locks, None))
            if rival is not locks and session and rival.client_id == session:
                self.note("violation", path, "two sessions hold the lock")
            self._holders[path] = own
            self.note("locked", path)
            locks.retry(locks.set, path, b"taken")
            self._ending.wait(PAUSE_S if path == SHARED else None)
            if self._holders.get(path) is own:
                del self._holders[path]

    def watch_session(self, path: str, state: str) -> None:
        if state == KazooState.LOST and not self._ending.is_set():
            self.note("lost", path)

    def steps(self) -> list[tuple[str, Callable[[], None]]]:
        """Connect all clients, and return the name and the step of each."""
        # This client never retries, so it shows each connection that the Service leads astray.
        newcomer, _ = connect()
        newcomer.set_retry(Retry(NoBackoff(), 0))
        steps: list[tuple[str, Callable[[], None]]] = [
            ("writer", partial(self.write, "writer", connect()[0])),
            ("newcomer", partial(self.write_on_new_connection, newcomer)),
        ]
        for path in (*HELD, SHARED) * 2:
            _, locks = connect()
            locks.add_listener(partial(self.watch_session, path))
            locks.start(60)
            steps.append((path, partial(self.hold, path, locks)))
        return steps

    def read_back(self) -> None:
        store, _ = connect()
        keys = iter(self._keys)
        while batch := list(itertools.islice(keys, 200)):
            with store.pipeline(transaction=False) as pipeline:
                for key in batch:
                    pipeline.get(key)
                for key, value in zip(batch, pipeline.execute(), strict=True):
                    if value != key.encode():
                        self.note("violation", "reader", f"{key} is lost")
        self.note("checked", "reader", str(len(self._keys)))

    def run(self) -> None:
        threads = [threading.Thread(target=self.repeat, args=it) for it in self.steps()]
        for thread in threads:
            thread.start()
        while not Path("stop").exists():
            time.sleep(PAUSE_S)
        self._ending.set()
        for thread in threads:
            thread.join()
        self.read_back()


if __name__ == "__main__":
    Workload().run()
