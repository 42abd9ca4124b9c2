"""A service that keeps a counter for each key in memory, on six workers in three datacenters.

    ringleader up                                  # in another terminal
    python examples/owned_counters/service.py [HOSTS]

The program starts the workers, and counts visits through a router. It stops one worker gracefully
and kills another, and checks that each answer is the right count. docs/howto/owners.md explains it.
A file of SQLite stands in for the database that real workers would share.
"""

import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ringleader import Node, errors, live

HOSTS = "127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302"
PATH, PARTITIONS = "/examples/counters", 64
WORKERS = [f"{dc}-{number}" for dc in ("eu", "us", "ap") for number in (1, 2)]
TABLES = """
    CREATE TABLE tokens (part INTEGER PRIMARY KEY, token INTEGER);
    CREATE TABLE counts (key TEXT PRIMARY KEY, part INTEGER, count INTEGER);
"""


class NotOwner(Exception):
    """The request belongs to another worker, and has had no effect."""


class Counters:
    """The counters of the partitions that this worker owns."""

    def __init__(self, database: str) -> None:
        self._connect = partial(sqlite3.connect, database, timeout=30)
        self._counts: dict[int, dict[str, int]] = {}
        #: A request and a handler of the same partition never run at once.
        self._locks = [threading.Lock() for _ in range(PARTITIONS)]

    def load(self, partition: int, token: int) -> None:
        with self._locks[partition], closing(self._connect()) as db, db:
            # From now on, the database refuses the writes of all earlier owners.
            db.execute(
                "INSERT INTO tokens VALUES (?, ?)"
                " ON CONFLICT (part) DO UPDATE SET token = max(token, excluded.token)",
                (partition, token),
            )
            rows = db.execute("SELECT key, count FROM counts WHERE part = ?", (partition,))
            self._counts[partition] = dict(rows)

    def forget(self, partition: int, token: int) -> None:
        with self._locks[partition]:  # this waits for a request that is still running
            del self._counts[partition]

    def add(self, owner: live.Owner, key: str) -> int:
        partition = owner.partition(key)
        with self._locks[partition]:
            if (token := owner.token(key)) is None:
                raise NotOwner
            count = self._counts[partition].get(key, 0) + 1
            with closing(self._connect()) as db, db:
                written = db.execute(
                    "REPLACE INTO counts SELECT ?, part, ? FROM tokens"
                    " WHERE part = ? AND token = ?",
                    (key, count, partition, token),
                )
            if not written.rowcount:  # the process was paused after it had got the token
                raise NotOwner
            self._counts[partition][key] = count
            return count


def work(hosts: str, name: str, database: str) -> None:
    """Run one worker until SIGTERM."""
    counters = Counters(database)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            try:
                status, body = 200, str(counters.add(owner, self.path[1:]))
            except NotOwner:
                status, body = 421, ""
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(body.encode())

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # so the `with` block is left
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        node = Node(name, dc=name[:2], address=f"127.0.0.1:{server.server_port}")
        with live.own(
            hosts,
            PATH,
            node,
            partitions=PARTITIONS,
            on_gain=counters.load,
            on_release=counters.forget,
            on_loss=counters.forget,
        ) as owner:
            print("ready", flush=True)
            server.serve_forever()


def add(router: live.Router, key: str) -> int:
    """Send a request to the key's owner, and again while the key has none."""
    until = time.monotonic() + 60
    while time.monotonic() < until:
        # A refused connection proves that the request had no effect. A broken one would not.
        with (
            suppress(errors.EmptyRingError, ConnectionRefusedError),
            closing(HTTPConnection(str(router.owner(key).address), timeout=30)) as connection,
        ):
            connection.request("POST", f"/{key}")
            if (response := connection.getresponse()).status == 200:
                return int(response.read())
        time.sleep(0.05)
    raise HTTPException(f"{key} has had no owner for a minute")


def main(hosts: str = HOSTS) -> None:
    visits: Counter[str] = Counter()

    def visit_all(when: str) -> None:
        began = time.monotonic()
        for key in (f"user-{number}" for number in range(100)):
            visits[key] += 1
            if (count := add(router, key)) != visits[key]:
                sys.exit(f"{key} has the count {count} after {visits[key]} visits")
        print(f"{when}, 100 counts were right within {time.monotonic() - began:.1f} s.")

    with ExitStack() as stack:
        try:
            router = stack.enter_context(live.route(hosts, PATH))
        except errors.CellUnavailable as error:
            sys.exit(f"Start `ringleader up` first: {error}")
        database = stack.enter_context(tempfile.TemporaryDirectory()) + "/counts.db"
        with closing(sqlite3.connect(database)) as db:
            db.executescript(TABLES)
        workers = {}
        for name in WORKERS:
            command = [sys.executable, __file__, "worker", hosts, name, database]
            workers[name] = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(workers[name].terminate)
        for name, worker in workers.items():
            if not (worker.stdout and worker.stdout.readline()):
                sys.exit(f"{name} has not started")

        visit_all("With six workers")
        workers["us-1"].terminate()
        workers["us-1"].wait()
        visit_all("After a graceful stop")
        workers["ap-2"].kill()
        workers["ap-2"].wait()
        visit_all("After a kill")


if __name__ == "__main__":
    if sys.argv[1:2] == ["worker"]:
        work(*sys.argv[2:])
    else:
        main(*sys.argv[1:])
