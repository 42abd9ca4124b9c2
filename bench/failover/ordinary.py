"""Count what faults do to clients that have one plain URL, and all settings at their defaults.

    python -m bench.failover.ordinary [--fault kill restart] [--rounds 30] [--queue celery]

Three nodes run on this machine, and all clients use the first. Beside the task queues, there are:

    once       It connects for each request, pops one voucher and closes, as PHP does.
    resetting  It connects, waits for seconds in BLPOP, and closes with a reset, as Jedis does.
    counting   It is redis-py, and increments each key once.

The exit status is 1 if a promise is broken. It needs Linux, and `.ci/frameworks --install`.
"""

import argparse
import socket
import struct
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path
from threading import Event
from typing import NamedTuple

import redis

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from cluster.processes import ROOT, Cluster, Connection, wait_until

from bench.failover import clients
from bench.failover.redelivery import is_held
from bench.queues.application import WORKERS, Application
from bench.queues.failover import contents
from bench.support import programs

OWN, *OTHERS = "eu-1", "us-1", "ap-1"
QUEUES = "celery", "rq", "huey", "sidekiq"
FAULTS = {
    "kill": "Their node is killed.",
    "restart": "Their node restarts gracefully.",
    "other": "Another node, which has a client too, is killed.",
    "outage": "Both other nodes pause for 6 s.",
    "stall": "All disks stall for 6 s.",
}
OUTAGE_SECONDS = 6.0
#: The database of the clients `once` and `resetting`.
POPS_DB = 5
#: The results are counted when no job has run for this long, which outlasts a redelivery.
QUIET_SECONDS = 15.0
_RUBY = ROOT / "bench/queues/jobs.rb"


class Queue(Application):
    """One framework with one worker."""

    commands = {  # noqa: RUF012
        "celery": (WORKERS["celery"][0], 1),
        "rq": (WORKERS["rq"][0], 1),
        "huey": ("huey.bin.huey_consumer jobs.huey", 1),
        "sidekiq": (f"sidekiq --require {_RUBY} --concurrency 2", 1),
    }

    def _command(self, words: list[str]) -> list[str | Path]:
        if self.framework != "sidekiq":
            return super()._command(words)
        return ["ruby", _RUBY, *words[1:]] if words[0] == "jobs" else [*words]


class Count(NamedTuple):
    """What has become of one client's work.

    Attributes:
        done: its acknowledged jobs, or its answered requests.
        lost, held: the jobs that have not run, without and with a record of their framework.
        twice: the jobs that ran, the vouchers that were got, or the keys that counted, repeatedly.
        exits: how often its worker has exited.
    """

    done: int
    lost: int = 0
    held: int = 0
    twice: int = 0
    exits: int = 0


def _once(cluster: Cluster, stop: Event) -> Count:
    got: Counter[bytes] = Counter()
    for number in _turns(stop):
        with suppress(OSError), cluster.connect(OWN, db=POPS_DB) as connection:
            connection.send(("RPUSH", "once", number), ("LPOP", "once"))
            got.update(it for it in (connection.reply(), connection.reply()) if type(it) is bytes)
    return Count(got.total(), twice=sum(it > 1 for it in got.values()))


def _resetting(cluster: Cluster, stop: Event) -> Count:
    got: Counter[bytes] = Counter()
    for number in _turns(stop):
        address = "127.0.0.1", cluster.nodes[OWN].port
        with suppress(OSError), Connection(sock := socket.create_connection(address, 30)) as worker:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            worker.call("SELECT", POPS_DB)
            worker.call("PING")  # TCP then delays its acknowledgements
            worker.send(("BLPOP", "resetting", 10))
            time.sleep(2.5)
            with cluster.connect(OWN, db=POPS_DB) as producer:
                producer.send(("RPUSH", "resetting", number))
                if type(reply := worker.reply()) is list:
                    got[reply[1]] += 1
    return Count(got.total(), twice=sum(it > 1 for it in got.values()))


def _counting(cluster: Cluster, stop: Event) -> Count:
    counts = []
    with redis.Redis("127.0.0.1", cluster.nodes[OWN].port) as client:
        for number in _turns(stop):
            with suppress(redis.RedisError):
                counts.append(client.incr(f"order:{number}"))
    return Count(len(counts), twice=sum(it != 1 for it in counts))


def _turns(stop: Event) -> Iterator[int]:
    """Yield a new number ten times a second."""
    for number in count():
        if stop.wait(0.1):
            return
        yield number


def _hanging_disks(folder: Path) -> dict[str, str]:
    """Return the variables with which a node's disk hangs while `folder` has its process id."""
    source = ROOT / "tests/cluster/hanging_disk.c"
    command = "cc", "-shared", "-fPIC", str(source), "-ldl", "-o"
    built = programs.compiled("hanging_disk.so", [source], lambda target: [*command, str(target)])
    if isinstance(built, str):
        raise RuntimeError(built)
    folder.mkdir()
    return {"LD_PRELOAD": str(built[0]), "HANG_DIR": str(folder)}


def _strike(cluster: Cluster, fault: str, wait: Callable[[float], None]) -> None:
    if fault == "outage":
        for name in OTHERS:
            cluster.pause(name)
        wait(OUTAGE_SECONDS)
        for name in OTHERS:
            cluster.resume(name)
    elif fault == "stall":
        folder = Path(cluster.environment["HANG_DIR"])
        marks = [folder / str(it.process.pid) for it in cluster.nodes.values() if it.process]
        for mark in marks:
            mark.touch()
        wait(OUTAGE_SECONDS)
        for mark in marks:
            mark.unlink()
    elif fault == "other":
        with cluster.connect(OTHERS[-1], db=POPS_DB):  # it could have been recording a job there
            wait(1)
            cluster.kill(OTHERS[-1])
        cluster.start(OTHERS[-1])
    else:
        (cluster.stop if fault == "restart" else cluster.kill)(OWN)
        cluster.start(OWN)


def _jobs(cluster: Cluster, queue: Queue, db: int) -> Count:
    with cluster.connect(OWN, db=db) as connection:
        stored = contents(connection)
    held = [is_held(queue.framework, token, stored) for token in queue.waiting()]
    twice = sum(it > 1 for it in queue.runs().values())
    return Count(len(queue.acknowledged("eu")), held.count(False), sum(held), twice, queue.exits)


def run(
    directory: Path, fault: str, rounds: int, names: Sequence[str] = QUEUES
) -> dict[str, Count]:
    """Let a fault strike so many times, each time once all workers run jobs again."""

    def supervise(is_done: Callable[[], object], what: str) -> None:
        def step() -> object:
            for each in queues:
                each.keep_workers()
            return is_done()

        wait_until(step, what, 120, step=0.1)

    def wait(seconds: float) -> None:
        until = time.monotonic() + seconds
        supervise(lambda: time.monotonic() >= until, "the time has passed")

    def ran() -> list[int]:
        return [len(it.lines("ran")) for it in queues]

    def await_jobs() -> None:
        before = ran()
        wait(1)
        supervise(lambda: all(b > a + 2 for a, b in zip(before, ran(), strict=True)), "jobs run")

    with ExitStack() as stack:
        settings = {"shards": 1, "leaders": ["eu"], "timing": {"election_ms": 1000}}
        variables = _hanging_disks(directory / "hanging") if fault == "stall" else {}
        dcs = {"eu": 1, "us": 1, "ap": 1}
        cluster = stack.enter_context(Cluster(directory, dcs, settings, environment=variables))
        cluster.start()
        url = f"redis://127.0.0.1:{cluster.nodes[OWN].port}"
        queues = [Queue(it, directory, {"eu": f"{url}/{db}"}) for db, it in enumerate(names, 1)]
        for each in queues:
            stack.enter_context(closing(each))
            each.start_producer("eu", 2 if each.framework == "rq" else 10)  # RQ forks for each job
        threads, stop = stack.enter_context(ThreadPoolExecutor()), Event()
        stack.callback(stop.set)
        others = {
            it.__name__[1:]: threads.submit(it, cluster, stop)
            for it in (_once, _resetting, _counting)
        }
        wait(3)
        for number in range(rounds):
            await_jobs()
            print(f"Round {number + 1}: {FAULTS[fault]}", file=sys.stderr, flush=True)
            _strike(cluster, fault, wait)
        wait(OUTAGE_SECONDS)
        await_jobs()
        stop.set()
        for each in queues:
            each.kill_producer("eu")
        before = None
        while before != (before := ran()) and any(it.waiting() for it in queues):
            wait(QUIET_SECONDS)
        jobs = {it.framework: _jobs(cluster, it, db) for db, it in enumerate(queues, 1)}
        return jobs | {name: it.result() for name, it in others.items()}


def broken_promises(fault: str, counts: dict[str, Count]) -> list[str]:
    """Return the promises that a run has broken. Only the death of their own node may repeat the
    requests of the clients that are no workers. Celery's worker may exit then, because kombu can
    raise an AttributeError when all its connections break at once, and on -UNCERTAIN."""
    found = [f"{name} lost {it.lost} jobs." for name, it in counts.items() if it.lost]
    if fault == "kill":
        return found
    for name in ("once", "resetting", "counting"):
        if twice := counts[name].twice:
            found.append(f"{name} had {twice} repeats.")
    has_majority = fault not in ("outage", "stall")
    if has_majority and "celery" in counts and (exits := counts["celery"].exits):
        found.append(f"Celery's worker exited {exits} times.")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m bench.failover.ordinary", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--queue", nargs="*", choices=QUEUES, default=QUEUES)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    options, broken = parser.parse_args(), False
    if reason := clients.missing([it for it in options.queue if it in clients.CLIENTS]):
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as temporary:
        for fault in options.fault:
            (folder := (options.keep or Path(temporary)).resolve() / fault).mkdir(parents=True)
            counts = run(folder, fault, options.rounds, options.queue)
            for name, each in counts.items():
                print(fault, name, *(f"{key}={value}" for key, value in each._asdict().items()))
            for promise in broken_promises(fault, counts):
                print(f"{FAULTS[fault]} {promise}", file=sys.stderr)
                broken = True
    return int(broken)


if __name__ == "__main__":
    sys.exit(main())
