"""How two settings change the comparison of clusters: the shards, and the election timeout.

    python -m bench.defaults

`ringleader up` makes six shards, and the suite measures one.  Our election timeout on one machine
is 150 ms, and etcd's is 1,000 ms.  Needs Debian's redis-tools and etcd-server.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from bench.cluster import loads
from bench.cluster.services import Etcd, Ringleader, Service, Work, real_disk

ROUNDS = 5
#: With several shards, redis-benchmark measures in steps of 250 ms, so a round takes seconds.
WRITES = 15_000


class QuickEtcd(Etcd):
    """etcd with ringleader's election timeout.  It needs five heartbeats within one timeout."""

    def command(self, member: int) -> list[str]:
        return [*super().command(member), "--election-timeout=150", "--heartbeat-interval=30"]


@contextmanager
def running(*services: Service) -> Iterator[None]:
    with ExitStack() as stack:
        for service in services:
            if reason := service.missing():
                sys.exit(reason)
            folder = stack.enter_context(tempfile.TemporaryDirectory(dir=real_disk()))
            stack.callback(service.stop)
            service.start(Path(folder))
        yield


def main() -> None:
    stores = {"1 shard": Ringleader(), "6 shards": Ringleader(shards=6)}
    with running(*stores.values()):
        work = Work("put", 32)
        rounds = [[each.load(work, WRITES) for each in stores.values()] for _ in range(ROUNDS)]
    for name, samples in zip(stores, zip(*rounds, strict=True), strict=True):
        print(f"SET, 32 connections, {name}: {median(each.rate for each in samples):,.0f}/s")

    rivals: dict[str, Service] = {
        "ringleader, 150 ms": Ringleader(),
        "etcd, 150 ms": QuickEtcd(),
        "etcd, 1,000 ms": Etcd(),
    }
    with running(*rivals.values()):
        entries = [(name, "", each.fail_over) for name, each in rivals.items()]
        result = loads.measure_times("failover", "s", entries, rounds=ROUNDS)
    for entry in result.entries:
        spread = f"{min(entry.values):.2f} to {max(entry.values):.2f}"
        print(f"failover, {entry.name}: {median(entry.values):.2f} s ({spread}) {entry.note}")


if __name__ == "__main__":
    main()
