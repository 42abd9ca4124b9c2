"""Whichever node dies at whichever moment, a transaction is atomic and leaves nothing behind."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest
from support.node_group import NAMES
from support.transaction_group import TransactionGroup, key

from ringleader.limits import RECOVERY_COMMITTED_MS, RECOVERY_OVERDUE_MS, RECOVERY_PREPARED_MS
from ringleader.runtime.base.replies import NULL_ARRAY
from ringleader.runtime.monitor import health, verdict
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.services.store import views


def ready(consensus: str = "raft", **layout: Any) -> TransactionGroup:
    """Return a group whose node "a" has sessions with all shards."""
    group = TransactionGroup(consensus, **layout)
    group.count("a", 0, 1, 2, number=99)
    group.until(group.is_clean)
    return group


class Trap:
    """Kills a node just before the n-th request, response or consensus message is handled."""

    def __init__(self, group: TransactionGroup, victim: str, steps: int) -> None:
        self.group, self.victim, self.left = group, victim, steps
        for node in group.nodes.values():
            node.router.serve = self._counting(node, node.router.serve)  # type: ignore[method-assign]
            node.call = self._calling(node, node.call)  # type: ignore[method-assign]
            for replica in node.shards:
                replica.receive = self._counting(node, replica.receive)  # type: ignore[method-assign]

    def _counting(self, node: Any, handle: Callable[..., None]) -> Callable[..., None]:
        def step(*args: Any) -> None:
            self.left -= 1
            if self.left == -1:
                self.group.kill(self.victim)
            if node.up:
                handle(*args)

        return step

    def _calling(self, node: Any, call: Callable[..., bool]) -> Callable[..., bool]:
        return lambda peer, request, done, _: call(peer, request, self._counting(node, done))


@pytest.mark.soak
@pytest.mark.ci("coordinator-True-raft", "leader-True-raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize(
    ("victim", "leaders"),
    [("a", "bcb"), ("b", "abc"), ("a", "abc")],
    ids=["coordinator", "leader", "both"],
)
def test_a_node_dies_at_each_step(consensus: str, commits: bool, victim: str, leaders: str) -> None:
    outcomes = set()
    for steps in count():
        group = ready(consensus, leaders=leaders)
        trap = Trap(group, victim, steps)
        watches = [] if commits else [(key(2), -1)]
        got = group.begin("a", [b"INCR", key(0)], [b"INCR", key(1)], watches=watches)
        group.settle()
        if trap.left >= 0:
            break
        group.until(lambda: all(map(group.leader, range(3))), 100)  # noqa: B023
        group.tick(10)
        group.skip(RECOVERY_PREPARED_MS / 1000)
        group.until(group.is_unlocked, 100)
        group.skip(RECOVERY_COMMITTED_MS / 1000)
        group.until(group.is_clean, 100)
        values = group.values(0, 1)
        assert values in ([0, 0], [commits] * 2), steps
        if got or victim != "a":
            assert (got, values) == (([[[1], [1]]], [1, 1]) if commits else ([NULL_ARRAY], [0, 0]))
        outcomes.add(values[0])
    assert steps > 10
    assert outcomes == ({0} if not commits else {0, 1} if victim == "a" else {1})


def test_a_late_prepare_meets_the_abort_of_the_recovery_and_is_retried() -> None:
    group = ready()
    got = group.count("a", 0, 1)
    late, group.wire = group.wire, []
    group.tick(20)
    assert group.store(0).locked
    group.skip(RECOVERY_PREPARED_MS / 1000)
    group.until(group.is_unlocked, 20)
    assert (group.values(0, 1), group.coordinators["a"].recovery.recovered) == ([0, 0], 1)
    group.wire += late
    group.until(group.is_clean, 30)
    assert (got, group.values(0, 1)) == ([[[1], [1]]], [1, 1])


def test_a_commit_is_kept_while_another_participant_is_prepared_or_silent() -> None:
    group = ready(hosts=(NAMES, ("b",), NAMES), leaders="cbc")
    got = group.count("a", 0, 1)
    carry = group._carry
    group._carry = lambda sender, to, request, done: (  # type: ignore[method-assign]
        (to, request.args[0]) == ("b", b"TXN.COMMIT") or carry(sender, to, request, done)
    )
    group.settle()
    group.kill("a")
    recover, group.coordinators["b"].recovery.poll = (  # type: ignore[method-assign]
        group.coordinators["b"].recovery.poll,
        lambda: None,
    )
    group.skip(RECOVERY_COMMITTED_MS / 1000)
    group.tick(70)
    assert (got, group.values(0, 1)) == ([[[1], [1]]], [1, 0])
    assert group.store(0).transactions.committed
    group.coordinators["b"].recovery.poll = recover  # type: ignore[method-assign]
    group.until(group.is_unlocked, 20)
    group.skip(RECOVERY_COMMITTED_MS / 1000)
    group.until(group.is_clean, 70)
    assert group.values(0, 1) == [1, 1]


def test_slots_stay_locked_and_are_reported_while_a_participant_has_no_majority() -> None:
    group = ready(hosts=(NAMES, ("b",), NAMES))

    def problems() -> list[verdict.Problem]:
        transactions = views.transactions(group.coordinators["a"])
        status = health.LocalNodeStatus(ready=True, transactions=transactions)
        return verdict.node_problems(health.node_state(status), {})

    got = group.count("a", 0, 1)
    group.held["b"] = []
    group.settle()
    group.kill("b")
    for done in group.held.pop("b"):
        done(PeerResponse(0, "lost"))
    group.until(lambda: got, 170)
    assert (got, problems()) == ([UNCERTAIN], [])
    group.skip(RECOVERY_OVERDUE_MS / 1000)
    other = group.count("a", 0, 2, number=1)
    group.tick(10)
    status = views.transactions(group.coordinators["a"])
    assert other == [[[1], [1]]]
    assert (status["prepared"], status["locked_shards"], status["awaited_shards"]) == (1, [0], [1])
    assert status["oldest_s"] > RECOVERY_OVERDUE_MS / 1000
    assert [it.severity for it in problems()] == [verdict.Severity.CLUSTER]
    group["b"].up = True
    group.cuts.clear()
    group.until(group.is_clean, 100)
    assert (group.values(0, 1), problems()) == ([0, 0], [])
