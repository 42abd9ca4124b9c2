"""Ten times the nodes: the time per node stays the same if the time grows as the work does."""

from __future__ import annotations

from collections.abc import Callable

from bench.cases import names, scaled
from bench.harness import Case, Compare, Contestant
from ringleader import HashRing

NODES = scaled(10_000, 100)
DIFF_NODES = scaled(100_000, 100)


def growth(title: str, nodes: int, work: Callable[[int], Callable[[], int]]) -> Case:
    """The work for `nodes`, beside the same for a tenth of them."""
    few = nodes // 10
    large = Contestant("ringleader", work(nodes), nodes, "ours")
    return Case(title, "node", [large, Contestant(f"{few:,} nodes", work(few), few, "floor")])


def grown(nodes: int) -> tuple[HashRing, HashRing]:
    """A ring, and the same with a tenth more nodes."""
    every = names(nodes + nodes // 10)
    return HashRing(every[:nodes]), HashRing(every)


def test_balanced_build(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        return lambda: HashRing(names(nodes), placement="balanced").point_count

    compare(growth(f"build {NODES:,} balanced nodes, per node", NODES, work))


def test_plan(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        movement = HashRing.diff(*grown(nodes))
        return lambda: movement.plan().transfer_count

    compare(growth(f"plan for {NODES:,} nodes +10%, per node", NODES, work))


def test_diff(compare: Compare) -> None:
    def work(nodes: int) -> Callable[[], int]:
        old, new = grown(nodes)
        return lambda: len(old.diff(new))

    compare(growth(f"diff of {DIFF_NODES:,} nodes +10%, per node", DIFF_NODES, work))
