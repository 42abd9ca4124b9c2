"""Count the jobs that are lost or run twice while the workers' node is killed and cut off in turn.

    sudo .venv/bin/python -m bench.failover.redelivery [--faults 100] [--off] [--split]

Celery, Sidekiq and RQ run with the manual's files. It needs what `bench.failover` needs, and its
exit status is 1 if a job is lost. It prints the history of each job that has not run, and of each
that the store delivered again although it was over a second old.

The workers of Celery and Sidekiq note their steps in the file `steps`. The step `read=ID` names the
element that was popped, and each push makes another element. So only the store can repeat an ID.
"""

import argparse
import math
import re
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from itertools import combinations, pairwise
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
QUIET_SECONDS = 20.0


class Jobs(NamedTuple):
    """What has become of one framework's acknowledged jobs.

    Attributes:
        lost: those that have not run, and that the framework has not recorded as taken. That
            includes the jobs that are stranded in RQ's intermediate list.
        held: those that have not run, and that the framework has recorded as taken.
        twice: those that have run more than once.
        redelivered: those of which the store has delivered the same element again. The framework
            has pushed the rest of `twice` again.
        oldest_seconds: the longest time from such a delivery to the next fault. It is 0 for one
            during a fault, and infinite if no fault came before its repeat.
    """

    acknowledged: int
    lost: int
    held: int
    twice: int
    redelivered: int
    oldest_seconds: float


class Fault(NamedTuple):
    """What has struck which node, and when that node was started or connected again."""

    title: str
    began: float
    ended: float


def _age(first: float, second: float, faults: Sequence[Fault]) -> float:
    """Return how long before a fault a delivery was made that was repeated at `second`."""
    ages = (max(0.0, it.began - first) for it in faults if first < it.ended and it.began < second)
    return min(ages, default=math.inf)


def is_held(name: str, token: str, stored: str) -> bool:
    """Return whether a framework has recorded a job as taken. RQ then notes its worker in it."""
    values = [it for it in stored.split("], [") if token in it]
    return any(name != "rq" or re.search(r"b'[0-9a-f]{32}'", it) for it in values)


def _explain(title: str, events: list[tuple[float, str]], faults: Sequence[Fault]) -> None:
    """Print a job's events, among the faults of the same time."""
    first, last = events[0][0], events[-1][0]
    near = [(it.began, it.title) for it in faults if first - 5 < it.began < last + 5]
    print(title, *(f"\n  {when - first:7.2f} s {what}" for when, what in sorted(events + near)))


def _jobs(application: Application, stored: str, faults: Sequence[Fault]) -> Jobs:
    histories = defaultdict(list)
    for file in ("acknowledged", "steps", "ran"):
        for text, when in application.lines(file):
            token, _, step = text.partition(">")
            histories[f"{token}>"].append((when, step or file))
    acknowledged, held, ages, twice = application.noted("acknowledged"), [], [], 0
    for token, events in histories.items():
        events.sort()
        runs, reads = [when for when, step in events if step == "ran"], defaultdict(list)
        for when, step in events:
            if step.startswith("read="):
                reads[step].append(when)
        twice += len(runs) > 1
        repeats = [pair for times in reads.values() or [runs] for pair in pairwise(times)]
        if repeats:
            ages.append(max(_age(*pair, faults) for pair in repeats))
            if ages[-1] > 1:
                _explain(f"{token} was {ages[-1]:.2f} s old, and came again:", events, faults)
        if token in acknowledged and not runs:
            held.append(is_held(application.name, token, stored))
            _explain(f"{token} is {'held' if held[-1] else 'lost'}:", events, faults)
    counts = len(acknowledged), held.count(False), sum(held), twice, len(ages)
    return Jobs(*counts, max(ages, default=0))


def run(
    directory: Path,
    count: int,
    names: Sequence[str] = QUEUES,
    *,
    redelivers: bool = True,
    splits: bool = False,
) -> dict[str, Jobs]:
    """Strike the node of each worker in turn, `count` times in all.

    With `splits`, only Celery runs. Each fault waits until its worker pops through one node and
    records its jobs through another, as it does after a failback, and then strikes the latter.
    """
    names = ("celery",) if splits else names

    def supervise(is_done: Callable[[], object], what: str, seconds: float = 120) -> None:
        def step() -> object:
            for each in applications:
                each.keep_worker()
            return is_done()

        wait_until(step, what, seconds, step=0.25)

    def last_runs() -> list[float]:
        return [max((when for _, when in it.lines("ran")), default=0.0) for it in applications]

    def nodes_of(application: Application, command: str = "brpop|b?lmove") -> list[str]:
        pattern = rf"laddr=(\S+):.* db={application.client.db} .* cmd=(?:{command}) "
        hosts = re.findall(pattern, system.client_list())
        return [dc for dc in DCS if network.host(dc, 0) in hosts]

    def victim(application: Application) -> str | None:
        popping = nodes_of(application)
        if splits and popping and HOME not in popping:
            return HOME if HOME in nodes_of(application, "exec") else None
        return next(iter(popping), None)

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
        faults: list[Fault] = []
        for number in range(count):
            since = time.time() + 2
            supervise(lambda since=since: min(last_runs()) > since, "all workers work")
            target = applications[number // 2 % len(applications)]
            dc = wait_until(lambda target=target: victim(target), "the worker pops", 120, step=0.1)
            title = f"Fault {number + 1} {'cuts off' if number % 2 else 'kills'} {dc}."
            print(title, file=sys.stderr, flush=True)
            began = time.time()
            if number % 2:
                network.cut(dc, *(it for it in DCS if it != dc))
                supervise(lambda at=began + CUT_SECONDS: time.time() > at, "the cut has lasted")
                network.heal()
            else:
                system.kill(dc)
                system.start_again(dc)
            faults.append(Fault(title, began, time.time()))
        for each in applications:
            each.stop_writer()
        supervise(
            lambda: time.time() > max(*last_runs(), faults[-1].ended) + QUIET_SECONDS,
            "the queues are empty",
            900,
        )
        return {
            it.name: _jobs(it, system.contents(it.client.db or 0), faults) for it in applications
        }


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m bench.failover.redelivery", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--off", action="store_true", help="leave redeliver off, for comparison")
    parser.add_argument(
        "--split", action="store_true", help="strike the node of Celery's other connections"
    )
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    options = parser.parse_args()
    if options.faults < 1:
        parser.error("--faults must be at least 1.")
    if reason := wan.missing() or clients.missing(QUEUES):
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as temporary:
        (folder := (options.keep or Path(temporary)).resolve()).mkdir(parents=True, exist_ok=True)
        results = run(folder, options.faults, redelivers=not options.off, splits=options.split)
    for name, jobs in results.items():
        print(name, *(f"{key}={value:g}" for key, value in jobs._asdict().items()))
    return int(any(jobs.lost for jobs in results.values()))


if __name__ == "__main__":
    sys.exit(main())
