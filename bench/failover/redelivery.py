"""Count the jobs that are lost or run twice while the workers' node is killed and cut off in turn.

    sudo .venv/bin/python -m bench.failover.redelivery [--faults 100] [--off]

Celery, Sidekiq and RQ run with the manual's files. It needs what `bench.failover` needs, and its
exit status is 1 if a job is lost.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
import time
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from cluster import wan
from cluster.processes import wait_until

from bench.failover import clients
from bench.failover.clients import Application
from bench.failover.systems import DCS, HOME, NEAR, Ringleader
from bench.failover.trial import MACHINE

QUEUES = "celery", "sidekiq", "rq"
#: A pop is exposed for one round trip between the nodes.
ROUND_TRIP_MS = 40
CUT_SECONDS = 4.0
#: The jobs are counted when none has run for this long, which outlasts the wait for a redelivery.
QUIET_SECONDS = 15.0


class Jobs(NamedTuple):
    """What has become of one framework's acknowledged jobs.

    Attributes:
        lost: those that have not run, and are not in the store.
        held: those that have not run, and that the framework has recorded as taken.
        twice: those that have run more than once.
        oldest_seconds: the longest time for which one of those had been run before its fault.
    """

    acknowledged: int
    lost: int
    held: int
    twice: int
    oldest_seconds: float


def _jobs(application: Application, stored: str, strikes: list[float]) -> Jobs:
    runs = defaultdict(list)
    for token, when in application.lines("ran"):
        runs[token].append(when)
    acknowledged = application.noted("acknowledged")
    held = [token in stored for token in acknowledged.keys() - runs.keys()]
    ages = []
    for first, second, *_ in (times for times in runs.values() if len(times) > 1):
        at = bisect(strikes, first)  # a producer's retry runs twice after its fault
        is_before = at < len(strikes) and strikes[at] < second
        ages.append(strikes[at] - first if is_before else 0.0)
    return Jobs(len(acknowledged), held.count(False), sum(held), len(ages), max(ages, default=0))


def run(
    directory: Path, count: int, names: Sequence[str] = QUEUES, *, redelivers: bool = True
) -> dict[str, Jobs]:
    """Strike the node of each worker in turn, `count` times in all."""

    def supervise(is_done: Callable[[], object], what: str, seconds: float = 120) -> None:
        def step() -> object:
            for each in applications:
                each.keep_worker()
            return is_done()

        wait_until(step, what, seconds, step=0.25)

    def last_runs() -> list[float]:
        return [max((when for _, when in it.lines("ran")), default=0.0) for it in applications]

    def node_of(application: Application) -> str | None:
        popping = rf"laddr=(\S+):.* db={application.client.db} .* cmd=(?:brpop|b?lmove) "
        hosts = re.findall(popping, system.client_list())
        return next((dc for dc in DCS if network.host(dc, 0) in hosts), None)

    with ExitStack() as stack:
        network = stack.enter_context(wan.Wan([*DCS, MACHINE]))
        for pair in combinations(DCS, 2):
            network.round_trip(*pair, ROUND_TRIP_MS)
        system = stack.enter_context(Ringleader(directory, network, (HOME, NEAR), names))
        system.redelivers = redelivers
        system.start()
        applications = [
            Application(it, directory / it, system.hosts(it), system.files, system.password)
            for it in names
        ]
        for each in applications:
            each.interval_seconds = 1.5 if each.name == "rq" else 0.2  # each job takes many writes
            stack.enter_context(closing(each)).start(network.namespace(MACHINE))
        strikes: list[float] = []
        for number in range(count):
            since = time.time() + 2
            supervise(lambda since=since: min(last_runs()) > since, "all workers work")
            target = applications[number // 2 % len(applications)]
            dc = wait_until(lambda target=target: node_of(target), "the worker pops")
            strikes.append(time.time())
            print(f"Fault {number + 1} strikes {dc}.", file=sys.stderr, flush=True)
            if number % 2:
                network.cut(dc, *(it for it in DCS if it != dc))
                supervise(lambda: time.time() > strikes[-1] + CUT_SECONDS, "the cut has lasted")
                network.heal()
            else:
                system.kill(dc)
                system.start_again(dc)
        for each in applications:
            each.stop_writer()
        supervise(
            lambda: time.time() > max(*last_runs(), strikes[-1] + CUT_SECONDS) + QUIET_SECONDS,
            "the queues are empty",
            900,
        )
        return {
            it.name: _jobs(it, system.contents(it.client.db or 0), strikes) for it in applications
        }


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m bench.failover.redelivery", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--off", action="store_true", help="leave redeliver off, for comparison")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    options = parser.parse_args()
    if options.faults < 1:
        parser.error("--faults must be at least 1.")
    if reason := wan.missing() or clients.missing(QUEUES):
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as temporary:
        (folder := (options.keep or Path(temporary)).resolve()).mkdir(parents=True, exist_ok=True)
        results = run(folder, options.faults, redelivers=not options.off)
    for name, jobs in results.items():
        print(name, *(f"{key}={value:g}" for key, value in jobs._asdict().items()))
    return int(any(jobs.lost for jobs in results.values()))


if __name__ == "__main__":
    sys.exit(main())
