"""The next step of one move, from what the group's leader sees.  Pure.

The step follows from the membership alone, never from a record of earlier steps.  So any leader can
go on with a move, and asking twice is asking once.
"""

from __future__ import annotations

from collections.abc import Set
from typing import NamedTuple

from ringleader.consensus.membership import ConfChange, Membership, NodeId
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.membership.map.cluster_map import Move, MoveStep


class LeaderView(NamedTuple):
    """A group in which no change is pending.

    live            the members that answer, the leader included.
    heirs           the other live voters, best leader first.
    is_copying      the target has no state yet, or receives a snapshot.
    is_caught_up    the target has kept up for an election timeout.
    is_sealed       this leader has changed the membership since it was told to undo the move.
    """

    leader: NodeId
    membership: Membership
    live: Set[NodeId]
    heirs: tuple[NodeId, ...] = ()
    is_copying: bool = False
    is_caught_up: bool = False
    is_sealed: bool = False


class NextStep(NamedTuple):
    """What the leader does: a change, a transfer, or nothing.

    Two steps end a move: ROUTE if it is done, DELETE if it is undone.  `why` names an obstacle.
    """

    step: MoveStep
    change: ConfChange | None = None
    heir: NodeId | None = None
    why: str = ""


def next_step(move: Move, view: LeaderView) -> NextStep:
    """See the module's docstring."""
    voters, learners = view.membership.voters, view.membership.learners
    going = [each.member for each in (move.source,) if each and each.member in voters]
    coming = [each.member for each in (move.target,) if each and each.member not in voters]
    if not going and not coming:
        return NextStep(MoveStep.ROUTE)
    if move.undo and (coming or move.target is None):
        return _undo(coming, view)
    if move.undo and move.target and move.target.member not in view.live:
        # A single replica moves by way of two voters.  The new one has died in between.
        return NextStep(MoveStep.SWAP, ConfChange(remove=[move.target.member], transition="joint"))
    for target in coming:
        if target not in learners:
            return NextStep(MoveStep.LEARN, ConfChange(learners=coming))
        why = "" if target in view.live else f"{node_of(target)} does not answer"
        if view.is_copying:
            return NextStep(MoveStep.COPY, why=why)
        if why or not view.is_caught_up:
            return NextStep(MoveStep.CATCH_UP, why=why)
    after = {*voters, *coming} - {*going}
    if 2 * len(after & view.live) <= len(after):
        silent = ", ".join(sorted(map(node_of, after - view.live)))
        return NextStep(MoveStep.SWAP, why=f"it would have no majority without {silent}")
    if view.leader in going:
        # A leader that removes itself leaves an election behind.
        if view.heirs:
            return NextStep(MoveStep.LEAD, heir=view.heirs[0])
        going = []  # the only voter: the target joins it first
    # Always joint: so a majority of the old voters knows of every change.
    return NextStep(MoveStep.SWAP, ConfChange(voters=coming, remove=going, transition="joint"))


def _undo(coming: list[str], view: LeaderView) -> NextStep:
    if coming and coming[0] in view.membership.learners:
        return NextStep(MoveStep.LEARN, ConfChange(remove=coming))
    if view.is_sealed:
        return NextStep(MoveStep.DELETE)
    # In Multi-Paxos a later leader can revive a change that an earlier one left on a minority.  A
    # change to the same voters fills every slot in which one may lie.
    return NextStep(MoveStep.LEARN, ConfChange(voters=[view.leader], transition="joint"))
