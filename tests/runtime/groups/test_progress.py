"""A write waits while its shard applies earlier ones, and fails on time if that has stopped."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from support import node_group
from support.node_group import TICK_S, NodeGroup

from ringleader.consensus.driver import Driver
from ringleader.runtime.base import replies
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing.pending import UNCERTAIN

#: The timeout of the group's routers and drivers, which is a second.
TIMEOUT_TICKS = round(1 / TICK_S)
WRITES = 4


class Pacer:
    """While it `is_slow`, it lets the replicas apply only on request."""

    costly = ()

    def __init__(self) -> None:
        self.is_slow = False
        self.calls: deque[Callable[[], None]] = deque()
        self.soon = self.calls.append

    def has_time(self) -> bool:
        return not self.is_slow

    def apply_one_slice(self) -> None:
        for _ in range(len(self.calls)):
            self.calls.popleft()()


class Backlog(NodeGroup):
    """The leader "a" has committed some writes, each a slice, and applied none of them."""

    def __init__(self, consensus: str, monkeypatch: pytest.MonkeyPatch) -> None:
        self.pacer, self.notice_count = Pacer(), 0
        monkeypatch.setattr(node_group, "Driver", partial(Driver, pacer=self.pacer))
        super().__init__(consensus=consensus)
        self.replica = self.lead("a")
        self.run(10)
        self.pacer.is_slow = True
        self.answers: list[list[Any]] = []
        for _ in range(WRITES):
            self.answers.append(self["a"].ask("INCR", "n", origin=Origin(0.0)))
            self.run(10)

    def run(self, ticks: int) -> None:
        for _ in range(ticks):
            self.tick()
            self.replica.time_out_commands(1.0)
            self.notice_count += self.replica.is_catching_up


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_writes_outlast_their_timeout_while_earlier_ones_are_applied(
    consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = Backlog(consensus, monkeypatch)
    assert group.notice_count == 0
    while group.pacer.calls:
        group.pacer.apply_one_slice()
        group.run(TIMEOUT_TICKS * 9 // 10)
    assert group.answers == [[count + 1] for count in range(WRITES)]
    assert group.notice_count == WRITES - 1


def test_writes_fail_one_timeout_after_the_last_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    group = Backlog("raft", monkeypatch)
    group.pacer.apply_one_slice()
    group.run(TIMEOUT_TICKS - 1)
    assert group.answers[-1] == []
    group.run(4)
    assert group.answers[-1] == [UNCERTAIN]


@pytest.mark.parametrize(
    ("waited_ticks", "reply", "prolongs"),
    [(50, 1, True), (5, 1, False), (50, replies.ReplyError("TRYAGAIN later"), False)],
    ids=["late", "in time", "failed"],
)
def test_a_late_success_restarts_the_timeouts_of_the_requests_behind_it(
    waited_ticks: int, reply: Any, prolongs: bool
) -> None:
    group = NodeGroup()
    group.lead("a")
    node, prolonged = group["b"], []
    node.prolong = lambda *args: prolonged.append(args)
    group.held["a"] = []
    node.ask("INCR", "n")
    group.tick(waited_ticks)
    group.held["a"].pop()(PeerResponse(0, "done", replies.pack(reply)))
    group.tick(2)
    assert prolonged == [("a", 0, 1.0)] * prolongs
