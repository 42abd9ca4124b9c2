"""Ten times the nodes: the time per node stays the same if the time grows as the work does."""

import subprocess
import sys
from collections.abc import Callable

import pytest

from bench.support.cases import names, scaled
from bench.support.harness import Case, Compare, Contestant, Record
from bench.support.report import ROOT
from ringleader import HashRing

NODES = scaled(10_000, 100)
DIFF_NODES = scaled(100_000, 100)


def growth(title: str, nodes: int, work: Callable[[int], Callable[[], int]]) -> Case:
    """The work for `nodes`, beside the same for a tenth of them."""
    few = nodes // 10
    large = Contestant("ringleader", work(nodes), nodes, "ours")
    return Case(
        title, "node", [large, Contestant(f"the same with {few:,} nodes", work(few), few, "floor")]
    )


def grown(nodes: int) -> tuple[HashRing, HashRing]:
    """A ring, and the same with a tenth more nodes."""
    every = names(nodes + nodes // 10)
    return HashRing(every[:nodes]), HashRing(every)


def test_memory_of_diff(record: Record) -> None:
    """In a new process, and first of all: a child starts with its parent's peak."""
    pytest.importorskip("resource")
    command = [sys.executable, "-m", "bench.lookups.bench_growth"]
    said = subprocess.check_output(command, cwd=ROOT)
    before, after = map(int, said.split())
    title = f"Peak memory of a diff, when {DIFF_NODES:,} nodes grow by a tenth"
    record("memory", {"title": title, "before": before, "after": after})


def test_balanced_build(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        return lambda: HashRing(names(nodes), placement="balanced").point_count

    compare(growth(f"Build a balanced ring of {NODES:,} nodes", NODES, work))


def test_plan(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        movement = HashRing.diff(*grown(nodes))
        return lambda: movement.plan().transfer_count

    compare(growth(f"Plan the transfers when {NODES:,} nodes grow by a tenth", NODES, work))


def test_diff(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        old, new = grown(nodes)
        return lambda: len(old.diff(new))

    compare(
        growth(
            f"Find the ranges that move when {DIFF_NODES:,} nodes grow by a tenth", DIFF_NODES, work
        )
    )


def print_peak() -> None:
    import resource

    unit = 1 if sys.platform == "darwin" else 1024
    print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit)


if __name__ == "__main__":
    rings = grown(DIFF_NODES)
    print_peak()
    repr(HashRing.diff(*rings))  # with its summary
    print_peak()
