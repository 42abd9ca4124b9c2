"""When a member may return under its name with a new data directory."""

import pytest

from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    GroupDescriptor,
    MapHeader,
    NodeDescriptor,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.membership.planner.validate import AdminRequestRefused, check_lost_disk


def check(replicas: str, down: str, damaged: set[int]) -> NodeDescriptor:
    group = GroupDescriptor(0, tuple(map(ReplicaDescriptor, replicas)), 0, 16384)
    cluster = ClusterMap(MapHeader("test", level=NEWEST)).with_nodes(*map(NodeDescriptor, "abcde"))
    observed = Observations(0, dict.fromkeys(down, 5000), damaged_groups=damaged)
    return check_lost_disk(cluster.with_groups(group), "a", observed)


@pytest.mark.parametrize(("replicas", "down"), [("abc", "ade"), ("abcde", "ab"), ("ab", "a")])
def test_a_member_returns_if_its_groups_can_do_without_it(replicas: str, down: str) -> None:
    assert check(replicas, down, set()).name == "a"


@pytest.mark.parametrize(
    ("replicas", "down", "damaged"),
    [
        ("abc", "", set()),
        ("abc", "ab", set()),
        ("ab", "ab", set()),
        ("a", "a", set()),
        ("abc", "a", {0}),
    ],
)
def test_the_old_directory_stays_valid_while_it_runs_or_may_be_needed(
    replicas: str, down: str, damaged: set[int]
) -> None:
    with pytest.raises(AdminRequestRefused):
        check(replicas, down, damaged)
