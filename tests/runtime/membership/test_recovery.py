"""The plan of a forced recovery chooses the best survivor, and waits for the sessions of locks."""

import pytest
from msgspec.structs import replace

from ringleader.limits import CELL_GROUP
from ringleader.runtime.membership.map.cluster_map import (
    EMPTY,
    GroupDescriptor,
    NodeDescriptor,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.planner import recovery
from ringleader.runtime.membership.planner.goal import Logs, Observations

MAP = replace(
    EMPTY,
    nodes={name: NodeDescriptor(name) for name in "abcde"},
    groups={CELL_GROUP: GroupDescriptor(CELL_GROUP, tuple(map(ReplicaDescriptor, "abcde")))},
)


def observed(a: tuple[int, int, int], b: tuple[int, int, int]) -> Observations:
    """Only a and b run. Each has a commit index, a last term and a last index."""
    logs = {"a": Logs(1, {CELL_GROUP: (0, *a)}), "b": Logs(2, {CELL_GROUP: (0, *b)})}
    return Observations(down={"c": 90_000, "d": 4_500, "e": 90_000}, logs=logs, session_ms=60_000)


@pytest.mark.parametrize(
    ("worse", "better"),
    [
        ((5, 2, 8), (5, 2, 9)),
        ((5, 2, 9), (5, 3, 6)),
        ((50, 3, 50), (90, 2, 100)),  # a new Paxos leader had only begun to send it the log
    ],
)
def test_the_best_survivor_takes_over(worse, better) -> None:
    for heir, logs in (("b", (worse, better)), ("a", (better, worse))):
        new, (warning,) = recovery.with_takeovers(MAP, "cde", observed(*logs))
        assert new.groups[CELL_GROUP].nodes == (heir,)
        assert f"that {heir} has not received" in warning


def test_sessions_count_from_the_last_loss() -> None:
    seen = observed((1, 1, 1), (1, 1, 1))
    new, _ = recovery.with_takeovers(MAP, "cde", seen)
    assert recovery.wait_for_sessions(MAP, new, seen).endswith(" for 56 s")
    assert recovery.wait_for_sessions(MAP, MAP, seen) == ""
