"""A leader logs a follower's lost entries, and tells that follower."""

from types import SimpleNamespace
from typing import Any

import pytest
from consensus.test_repair import Group, Machine
from msgspec.structs import replace
from structlog.testing import CapturingLogger

from ringleader.consensus import paxos, raft
from ringleader.consensus.repair import LossNotice
from ringleader.runtime.groups.losses import PERIOD_MS, LossMonitor
from ringleader.runtime.membership.inspector import Inspector
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.monitor import state

pytestmark = pytest.mark.parametrize("family", [raft, paxos], ids=["raft", "paxos"])
LOST = "a replica lost entries that it had acknowledged"


class Watch:
    """What one node of a group logs, if it has that group as shards 0 and 1."""

    def __init__(self, group: Group, name: str) -> None:
        self.logger: Any = CapturingLogger()
        shards: Any = dict.fromkeys((0, 1), SimpleNamespace(core=group[name]))
        self.losses = LossMonitor(shards, self.logger, str, PERIOD_MS)
        assert self.said() == []

    def said(self) -> list[tuple[str, str, str]]:
        self.logger.calls.clear()
        self.losses.tick()
        return [(it.args[0], it.kwargs["who"], it.kwargs["shards"]) for it in self.logger.calls]


def test_a_loss_is_logged_once_and_announced(
    family: Any,
) -> None:
    group = Group(family, "abcde")
    group.lose_last_write()
    leader = Watch(group, "a")
    group.cuts = {"e"}  # or the cores would repair the loss by themselves
    group.run(3)
    assert leader.said() == [(LOST, "c", "0,1")]
    assert leader.said() == []
    assert "c" in Inspector("a").look({0: group.drivers["a"]}, cluster_map.EMPTY, (), 0).behind[0]
    assert group.kinds()[LossNotice]


def faults_of_target(driver: Any) -> dict[int, state.Fault]:
    """Return what node c reports while the map has its replica only as the target of a move."""
    a, b, c = map(cluster_map.ReplicaDescriptor, "abc")
    moving = replace(
        cluster_map.EMPTY,
        epoch=1,
        groups={0: cluster_map.GroupDescriptor(0, (a, b), move=cluster_map.Move(a, c))},
    )
    return Inspector("c").look({0: driver}, moving, (), 0).faults


def test_the_target_of_a_move_reports_a_snapshot_only_once_it_votes(family: Any) -> None:
    def loading(core: Any) -> Any:
        return SimpleNamespace(core=core, machine=Machine(), failed=None, restoring=True)

    voter = Group(family)["c"]
    assert faults_of_target(loading(voter)) == {0: state.Fault(state.LOADING)}
    assert not faults_of_target(loading(type(voter)("c")))
