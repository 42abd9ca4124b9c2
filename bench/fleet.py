"""For how long a partition of `live.own` has no owner, and what a check and a change cost.

    python -m bench.fleet [--small]

Nine workers own 256 partitions in three datacenters, with the guides' round trips, TLS and the
default timeout. Each fault strikes each datacenter once. The costs are measured with 100 workers in
this process, 1,024 partitions and one node. Needs Linux and root.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
import timeit
from contextlib import ExitStack
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from cluster.cell_servers import cell_of, ready
from cluster.fleet import Fleet, cut, fleet_in, settle
from cluster.processes import wait_until

from ringleader import HashRing, live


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
    gained: list[int] = []
    with cell_of(folder, 1) as hosts, ExitStack() as stack:
        ready(hosts)

        def start(name: str) -> live.Owner:
            owner = live.own(
                hosts, "/a", name, partitions=1024, on_gain=lambda number, _: gained.append(number)
            )
            return stack.enter_context(owner)

        def settled() -> None:
            ring = HashRing([*owners])
            due = [(owners[ring[str(number)]], number) for number in range(1024)]

            def all_own() -> bool:
                owned = {owner: owner.owned for owner in owners.values()}
                return all(number in owned[owner] for owner, number in due)

            wait_until(all_own, "all partitions are owned", 300, step=0.5)

        owners = {f"worker-{number}": start(f"worker-{number}") for number in range(count)}
        settled()
        used_s, moved = [], []
        for name in [*owners][:5]:
            gained.clear()
            began_s = time.process_time() - time.thread_time()  # of all threads but this one
            owners.pop(name).close()
            settled()
            used_s.append(time.process_time() - time.thread_time() - began_s)
            moved.append(len(gained))
        each_ms = median(used_s) / count * 1000
        print(f"one of {count} workers stops: {each_ms:.1f} ms of CPU in each other worker")
        print(f"partitions that move then: {min(moved)} to {max(moved)} of 1,024")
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
