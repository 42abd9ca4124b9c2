"""For how long a partition of `live.own` has no owner, and what a check and a change cost.

    python -m bench.fleet [--small]

Nine workers own 256 partitions in three datacenters, with the guides' round trips, TLS and the
default timeout. Each fault strikes each datacenter once. The costs are measured with 100 workers in
this process, 1,024 partitions and one node, in the median of five changes. They include what the
sessions spend on pings meanwhile. Needs Linux and root.
"""

import argparse
import itertools
import signal
import sys
import tempfile
import time
import timeit
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from cluster.cell_servers import cell_of, ready
from cluster.fleet import Fleet, cut, fleet_in, settle
from cluster.processes import wait_until

from ringleader import live
from ringleader.locks.protocol.calls import Call
from ringleader.locks.protocol.session import Session


def stop(fleet: Fleet, name: str, how: signal.Signals = signal.SIGTERM) -> None:
    fleet.end(name, how)
    settle(fleet)


def gaps(folder: Path, workers_each: int, timeout_s: float, struck: list[str]) -> None:
    found: dict[str, list[float]] = {}
    with fleet_in(folder, 256, timeout_s) as fleet:

        def measured(title: str, since_s: float) -> None:
            found.setdefault(title, []).extend(fleet.gaps_s(since_s))

        for dc in fleet.network.dcs:
            for number in range(workers_each):
                fleet.start(f"{dc}-{number}")
        settle(fleet)
        for name in struck:
            for title, how in (("a graceful stop", signal.SIGTERM), ("a kill", signal.SIGKILL)):
                since_s = time.monotonic() - 0.1  # the worker has last looked a moment ago
                stop(fleet, name, how)
                measured(title, since_s)
                since_s = time.monotonic()
                fleet.start(name)
                settle(fleet)
                measured("a start", since_s)
                time.sleep(0.5)
            since_s = time.monotonic()
            cut(fleet, name)
            measured("the loss of a datacenter", since_s)
            settle(fleet)
            time.sleep(timeout_s)  # those that were cut off wait so long for others
        if faults := fleet.faults():
            sys.exit(f"two owners: {faults[0]}")
    for title, seconds in found.items():
        figures = f"median {median(seconds):.2f} s, longest {max(seconds):.2f} s"
        print(f"without an owner after {title}: {figures}, of {len(seconds)} partitions")


def costs(folder: Path, count: int) -> None:
    gained_s: list[float] = []
    requests = itertools.count()
    send = Session.send

    def counted(session: Session, *batch: Call) -> None:
        for _ in batch:
            next(requests)
        send(session, *batch)

    with cell_of(folder, 1) as hosts, ExitStack() as stack:
        ready(hosts)
        stack.enter_context(patch.object(Session, "send", counted))
        owners: dict[str, live.Owner] = {}

        def on_gain(partition: int, token: int) -> None:
            gained_s.append(time.monotonic())

        def start(name: str) -> None:
            owner = live.own(hosts, "/a", name, partitions=1024, on_gain=on_gain)
            owners[name] = stack.enter_context(owner)

        def start_all() -> None:
            with ThreadPoolExecutor(count) as pool:
                [*pool.map(start, [f"worker-{number}" for number in range(count)])]

        def is_settled() -> bool:
            sizes = [len(owner.owned) for owner in owners.values()]
            return sum(sizes) == 1024 and max(sizes) - min(sizes) <= 1

        def measured(change: Callable[[], object]) -> tuple[float, ...]:
            gained_s.clear()
            began_s, sent = time.monotonic(), next(requests)
            cpu_s = time.process_time() - time.thread_time()  # of all threads but this one
            change()
            wait_until(is_settled, "all workers have their shares", 300, step=0.25)
            time.sleep(0.5)  # for the last writes, and the reads that follow them
            cpu_s = time.process_time() - time.thread_time() - cpu_s
            return gained_s[-1] - began_s, len(gained_s), cpu_s * 1000, next(requests) - sent

        def show(title: str, runs: list[tuple[float, ...]]) -> None:
            took_s, loads, cpu_ms, sent = map(median, zip(*runs, strict=True))
            each = f"{cpu_ms / count:.1f} ms of CPU and {sent / count:.1f} requests for each worker"
            print(f"{title}: {loads:g} loads within {took_s:.2f} s, with {each}")

        show(f"{count} workers start together", [measured(start_all)])
        stops, starts = [], []
        for name in [*owners][:5]:
            stops.append(measured(owners.pop(name).close))
            starts.append(measured(partial(start, name)))
        show("one of them stops", stops)
        show("one more starts", starts)
        owner = owners.popitem()[1]
        key = next(key for key in map(str, range(10**6)) if owner.token(key))
        timer = timeit.Timer(
            "owner.token(key)", timer=time.thread_time, globals={"owner": owner, "key": key}
        )
        print(f"token of an owned key: {median(timer.repeat(9, 100_000)) * 1e4:.0f} ns")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--small", action="store_true", help="only check that it runs")
    is_small = parser.parse_args().small
    with tempfile.TemporaryDirectory() as wide, tempfile.TemporaryDirectory() as near:
        if is_small:
            gaps(Path(wide), 1, 4, ["ap-0"])
        else:
            gaps(Path(wide), 3, 10, ["ap-0", "us-0", "eu-0"])
        costs(Path(near), 8 if is_small else 100)


if __name__ == "__main__":
    main()
