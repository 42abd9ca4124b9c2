"""The checker judges a goal that crowds a zone by the nodes that were down when it was planned."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from ringleader.errors import InvariantViolation
from ringleader.runtime.membership.map.cluster_map import (
    EMPTY,
    GroupDescriptor,
    NodeDescriptor,
    ReplicaDescriptor,
)
from ringleader.sim.clock import Clock
from ringleader.sim.runner import SECOND
from ringleader.sim.scenarios.cluster.checker import ClusterChecker


@pytest.mark.parametrize(
    ("events", "is_allowed"),
    [
        ("suspect plan", True),
        ("suspect plan wait", True),
        ("plan", False),
        ("suspect wait plan", False),
        ("plan wait suspect", False),
    ],
)
def test_only_a_suspicion_before_the_plan_excuses_it(events: str, is_allowed: bool) -> None:
    zones = {"n1": "x", "n2": "y", "n3": "z", "n4": "y"}
    shard = GroupDescriptor(0, replicas=tuple(ReplicaDescriptor(n, 0) for n in ("n1", "n2", "n3")))
    first = EMPTY.with_nodes(*(NodeDescriptor(name, "eu", zone) for name, zone in zones.items()))
    first = replace(first.with_groups(shard), epoch=1)
    crowded = first.with_groups(replace(shard, goal=("n1", "n2", "n4")))
    crowded = replace(crowded, epoch=2)
    clock = Clock()
    checker = ClusterChecker(clock, SECOND)
    checker.applied("n1", first, b"first")
    for event in events.split():
        if event == "suspect":
            checker.suspected_us["n3"] = clock.now_us
        elif event == "plan":
            checker.planned(b"repair")
        else:
            clock.now_us += 11 * SECOND
    with nullcontext() if is_allowed else pytest.raises(InvariantViolation, match="invariant 2 "):
        checker.applied("n1", crowded, b"repair")
