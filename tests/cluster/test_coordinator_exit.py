"""A coordinator that stops leaves nothing to recover. One that hangs is recovered by idle nodes."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until
from support.transaction_group import key


def total(cluster: Cluster, field: str, *names: str) -> int:
    """Return the sum of a field of INFO over these nodes."""
    lines = [line for it in names for line in cluster.call(it, "INFO", "transactions").split()]
    prefix = f"transactions_{field}:".encode()
    counts = [int(line.removeprefix(prefix)) for line in lines if line.startswith(prefix)]
    assert len(counts) == len(names)
    return sum(counts)


@contextmanager
def clients(cluster: Cluster) -> Iterator[None]:
    """Have clients of eu-1 send many transactions, and disconnect without reading a reply."""
    before = total(cluster, "committed", "eu-1")
    with ExitStack() as stack:
        for number in range(20):
            commands = [["MULTI"], ["INCR", key(1, number)], ["INCR", key(2, number)], ["EXEC"]]
            stack.enter_context(cluster.connect("eu-1")).send(*commands * 500)
        wait_until(lambda: total(cluster, "committed", "eu-1") > before + 50, "some commit")
        yield


@pytest.mark.soak
def test_a_coordinator_hangs_and_later_stops(tmp_path: Path) -> None:
    cluster, others = Cluster(tmp_path, settings={"shards": 3}), ("eu-2", "eu-3")
    try:
        cluster.start()
        with clients(cluster):
            cluster.pause("eu-1")
        wait_until(lambda: total(cluster, "recovered", *others), "the recovery begins")
        wait_until(lambda: not total(cluster, "prepared", *others), "no lock is left")
        cluster.resume("eu-1")
        cluster.wait_ready()
        with clients(cluster):
            recovered = total(cluster, "recovered", *others)
        assert cluster.stop("eu-1") == {"eu-1": 0}
        values = [cluster.call("eu-2", "MGET", *(key(at, it) for it in range(20))) for at in (1, 2)]
        assert values[0] == values[1]
        assert total(cluster, "recovered", *others) == recovered
    finally:
        cluster.close()
