"""Every small move, with every leader, every set of live members, and a cancel at every step."""

from itertools import compress, product

import pytest

from ringleader.consensus.membership import Membership
from ringleader.runtime.membership.map.cluster_map import Move, MoveStep, ReplicaDescriptor
from ringleader.runtime.membership.moves.steps import LeaderView, next_step

SOURCE, TARGET = ReplicaDescriptor("a"), ReplicaDescriptor("z", 1)
MOVES = [
    (voters, source, target)
    for voters in ("a", "ab", "abc", "abcd", "abcde")
    for source, target in ((SOURCE, TARGET), (None, TARGET), (SOURCE, None))
    if target or voters != "a"
]


def walk(membership, leader, source, target, dead, undo_at):
    """The last step, and the membership then."""
    is_sealed = False
    for at in range(8):
        live = {*membership.members} - dead
        transferees = tuple(sorted(live & {*membership.voters} - {leader}))
        view = LeaderView(leader, membership, live, transferees, at < 2, at > 2, is_sealed)
        due = next_step(Move(source, target, undo=at >= undo_at), view)
        leader = due.transferee or leader
        if due.change:
            new = membership.changed(due.change)
            new = new.left() if new.joint else new
            assert leader in new.voters
            if new.voters != membership.voters:
                assert 2 * len(live & {*new.voters}) > len(new.voters)
                assert not target or (target.member in live and view.is_caught_up)
            membership, is_sealed = new, at >= undo_at
    return due, membership


def test_a_single_replica_takes_back_a_target_that_voted_and_died():
    both = Membership([SOURCE.member, TARGET.member])
    due = next_step(Move(SOURCE, TARGET, undo=True), LeaderView("a", both, {"a"}))
    assert both.changed(due.change).left() == Membership(["a"])


@pytest.mark.parametrize(("voters", "source", "target"), MOVES)
def test_a_move_ends_whole_or_undone_or_says_why(voters, source, target):
    before, names = Membership([*voters]), [*voters, TARGET.member]
    after = Membership(names[bool(source) : len(voters) + bool(target)])
    for picks in product((0, 1), repeat=len(names)):
        dead = {*compress(names, picks)}
        alive = [name for name in voters if name not in dead]
        if 2 * len(alive) <= len(voters):
            continue
        for leader, undo_at in product(alive, (*range(6), 99)):
            due, membership = walk(before, leader, source, target, dead, undo_at)
            if due.why:
                assert dead
                assert (undo_at, membership.voters) == (99, before.voters)
            else:
                assert membership == {MoveStep.ROUTE: after, MoveStep.DELETE: before}[due.step]
                assert undo_at < 99 or due.step == MoveStep.ROUTE
