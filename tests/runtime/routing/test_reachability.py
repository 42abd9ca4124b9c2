"""When a node counts as cut off: never in an election, and soon without a majority."""

from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.runtime.routing.reachability import Reachability


class Node:
    """The node "a", with database 0 in two shards on three datacenters, and database 3 in one."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.heard = {"b", "c", "a2"}
        self.leaders: list[str | None] = ["a", "b", "a"]
        router: Any = SimpleNamespace(
            name="a",
            timeout_s=5.0,
            slot_shards=[0, 1],
            shard_of_database={3: 2},
            nodes_of_shard=[("a", "b", "c"), ("b", "c", "a"), ("a", "a2", "a3")],
            clock=SimpleNamespace(now_s=lambda: self.now_s),
            leaders=SimpleNamespace(reachable_leader=self.reachable_leader),
        )
        self.reachability = Reachability(router, lambda name: name in self.heard, lambda: 0.5)

    def reachable_leader(self, shard: int) -> str | None:
        return self.leaders[shard] if self.leaders[shard] in ("a", *self.heard) else None

    def cut_off_after(self, seconds: float) -> list[int]:
        self.reachability.poll()
        self.now_s += seconds
        return [it for it in (0, 3, 9) if self.reachability.is_cut_off(it)]


@pytest.fixture
def node() -> Node:
    node = Node()
    assert node.cut_off_after(100) == []
    return node


def test_a_node_is_cut_off_until_it_has_reached_a_leader() -> None:
    node = Node()
    node.leaders[:2] = None, None
    assert node.cut_off_after(0) == [0, 9]
    node.leaders[1] = "b"
    assert node.cut_off_after(0) == []


def test_without_a_majority_even_a_leader_is_soon_cut_off(node: Node) -> None:
    node.heard = {"a2"}
    assert (node.cut_off_after(0.9), node.reachability.poll()) == ([], True)
    assert (node.cut_off_after(0.2), node.reachability.poll()) == ([0, 9], False)
    node.heard, node.leaders[:2] = {"b", "a2"}, (None, None)
    assert node.cut_off_after(0) == [0, 9], "it waits for a leader"
    node.leaders[1] = "b"
    assert node.cut_off_after(0) == []


def test_with_a_majority_it_waits_for_an_election_or_a_detour(node: Node) -> None:
    node.heard, node.leaders = {"c", "a2"}, ["b", "b", "a"]
    assert node.cut_off_after(4.9) == []
    assert node.cut_off_after(0.2) == [0, 9]


def test_short_outages_and_its_own_stalls_do_not_add_up(node: Node) -> None:
    for _ in range(3):
        node.now_s += 60
        node.heard = set()
        assert node.cut_off_after(0.9) == []
        node.heard = {"b", "a2"}
        assert node.cut_off_after(0) == []
