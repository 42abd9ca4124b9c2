"""Without a preference, the lock service is led by the replica that is nearest to a majority."""

import pytest

from ringleader.limits import CELL_GROUP
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.membership.map.bootstrap import completed, initial_map
from ringleader.runtime.membership.map.cluster_map import GroupDescriptor, ReplicaDescriptor
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.membership.planner.reconcile import reconcile


@pytest.mark.parametrize(
    ("leaders", "order"), [([], ("us", "eu", "ap")), (["ap"], ("ap", "us", "eu"))]
)
def test_the_order_of_leaders(leaders: list[str], order: tuple[str, ...]) -> None:
    dcs = ("ap", "us", "eu")
    config = parse_config(
        {
            "name": "orders",
            "shards": 1,
            "replicas": 3,
            "leaders": leaders,
            "round_trips": {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}},
            "nodes": [{"name": dc, "dc": dc, "host": f"{dc}.example"} for dc in dcs],
        }
    )
    cell = GroupDescriptor(CELL_GROUP, tuple(map(ReplicaDescriptor, dcs)))
    observed = Observations(round_trips=config.round_trips)
    found = finish(
        reconcile(completed(initial_map(config), {}, bytes(32), OLDEST).with_groups(cell), observed)
    )
    assert found.groups[CELL_GROUP].nodes == order
    assert not found.groups[CELL_GROUP].goal
    assert finish(reconcile(found, observed)) == found
