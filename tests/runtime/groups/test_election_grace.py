"""Stalls and busy disks cost no leader, and failures still do."""

from types import SimpleNamespace
from typing import Any

import pytest
from support import node_group
from support.node_group import TICK_S, NodeGroup

from ringleader.limits import DISK_BUSY_BYTES
from ringleader.runtime.groups.election_grace import ElectionGrace


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest) -> Any:
    group: Any = NodeGroup(consensus=request.param)
    group.wal = SimpleNamespace(written_bytes=0, is_saving=False)
    for node in group.nodes.values():
        node.time.drivers.insert(0, ElectionGrace({0: node.shards[0]}, group.wal, 10))
    group.lead("a")
    return group


def test_a_follower_that_stalled_listens_before_it_campaigns(group: Any) -> None:
    leaders = []
    for _ in range(2):
        group["b"].time.pass_s(100 * TICK_S)
        group["b"].time.catch_up()
        leaders.append(group["b"].shards[0].leader)
    assert leaders == ["a", None]


def test_slack_reaches_a_timeout_that_is_drawn(group: Any) -> None:
    replica = group["b"].shards[0]
    for ticks in (100, 0):
        replica.set_election_slack(ticks)
        group.tick(5)
        assert (replica.core.deadline - replica.core.now > 100) == bool(ticks)


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("slow", ["a", "bc", "abc"])
@pytest.mark.parametrize("load", ["snapshot", "writes", "past"])
def test_a_busy_disk_may_be_slow_for_a_second(group: Any, load: str, slow: str) -> None:
    group.wal.is_saving = load == "snapshot"
    group.wal.written_bytes += 0 if load == "snapshot" else 9 * DISK_BUSY_BYTES
    group.tick(400 if load == "past" else 1)
    for name in slow:
        silent = SimpleNamespace(failed=None, write=lambda ready, done: None)
        group[name].shards[0].driver.storage = silent
    group["a"].ask("SET", "k", "v")
    leader = group["a"].shards[0]
    group.tick(80)
    assert leader.leads == (load != "past")
    assert slow == "a" or not leader.driver.reads_now(), "no lease grows"
    group.tick(60)
    assert not leader.leads


def test_a_stall_is_not_blamed_on_the_disk(group: Any) -> None:
    node = group["b"]
    replica = node.shards[0]
    replica.driver.storage = SimpleNamespace(failed=None, write=lambda ready, done: None)
    group["a"].ask("SET", "k", "v")
    group.tick(1)
    node.time.pass_s(500 * TICK_S)
    node.time.catch_up()
    assert replica.disk_silent_ticks < 50
    group.tick(100)
    assert 100 <= replica.disk_silent_ticks < 150


def test_a_group_that_begins_later_allows_for_a_busy_disk(group: Any) -> None:
    groups: dict[int, Any] = {}
    patience = ElectionGrace(groups, group.wal, 10)
    group.wal.is_saving = True
    patience.tick()
    groups[0] = group["b"].shards[0]
    patience.tick()
    assert groups[0].core.disk_slack_ticks == 100


@pytest.mark.parametrize(("bulk_ticks", "timeouts"), [(0, 2), (10_000, 6)])
def test_when_a_dead_leader_is_given_up(group: Any, bulk_ticks: int, timeouts: int) -> None:
    node, group.wal.is_saving = group["b"], True
    node.shards[0].allow_for_large_frame("", bulk_ticks)
    group.tick(5)
    for _ in range(timeouts * node_group.CONFIG.election_ticks):
        node.time.pass_s(TICK_S)
        node.time.catch_up()
    assert node.shards[0].leader is None
