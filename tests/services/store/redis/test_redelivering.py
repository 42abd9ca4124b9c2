"""Which databases redeliver, by their settings and the feature level."""

import pytest

from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    Database,
    DatabasePolicy,
    GroupDescriptor,
    MapHeader,
    Policy,
)
from ringleader.services.store.redis.policy import redelivering


@pytest.mark.parametrize(
    ("level", "setting", "expected"),
    [(10, None, set()), (10, True, {0, 1}), (11, None, {0, 1}), (11, False, set())],
)
def test_redelivery_is_the_default_from_level_11_on(level, setting, expected):
    database = Database(1, DatabasePolicy(redeliver=setting))
    groups = GroupDescriptor(0, (), 0, 16384), GroupDescriptor(1, (), database=database)
    map = ClusterMap(MapHeader("c", level=level), policy=Policy(redeliver=setting))
    assert redelivering(map.with_groups(*groups)) == expected
