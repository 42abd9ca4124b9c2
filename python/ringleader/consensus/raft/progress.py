"""The leader's replication state for one other member.

probe       The point where the logs match is unknown. Send one message at a time, and decrement
            nextIndex after each refusal (§5.3).
replicate   The logs match. Pipeline messages up to the flow-control window.
snapshot    The member needs compacted entries. Send it a snapshot (§7).

probe ──accepted──► replicate ──refused──► probe ──entry compacted──► snapshot ──installed──►
replicate
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ringleader.consensus.membership import NodeId
from ringleader.consensus.progress import CatchUp, CoreProgress
from ringleader.consensus.raft.status import PeerStatus

if TYPE_CHECKING:
    from ringleader.consensus.raft.messages import AppendReply
    from ringleader.consensus.ready import Snapshot

PROBE = 0
REPLICATE = 1
SNAPSHOT = 2
STATES = ("probe", "replicate", "snapshot")


class Progress(CoreProgress):
    """One member as its leader sees it. Extends `CoreProgress`.

    match       matchIndex. Only successful replies of this term advance it.
    next        nextIndex. A probe tests the entry before it. Entries between match and next are in
                flight, bounded by the window.
    state       see above.
    paused      a probe is in flight. Its reply, or the next heartbeat, allows another.
    witness     it gets entries without payloads.
    full        it is a voter that stores payloads, so it can lead.
    in_step     it stores what the leader appends within an election timeout; see `keep_step`.
    goal        the index it must store to stay in step, or to learn of its removal.
    goal_round  the round it must answer to stay in step.
    late        ticks since the goal was set, counted at heartbeats.
    snapshot    the snapshot being sent. This reference keeps it readable.
    catch_up    retains the log after that snapshot; see `CatchUp`.
    offset      snapshot bytes acknowledged, as of round `offset_round`.
    sent        snapshot bytes sent. Invariant: offset <= sent.
    stalled     ticks since `offset` moved.
    """

    __slots__ = (
        "catch_up",
        "full",
        "goal",
        "goal_round",
        "in_step",
        "late",
        "offset",
        "offset_round",
        "paused",
        "sent",
        "snapshot",
        "stalled",
        "state",
        "witness",
    )

    def __init__(self, id: NodeId, next: int, witness: bool) -> None:
        CoreProgress.__init__(self, id, 0, next)
        self.state = PROBE
        self.paused = False
        self.witness = witness
        self.full = False
        self.in_step = False
        self.goal = 0
        self.goal_round = 0
        self.late = 0
        self.snapshot: Snapshot | None = None
        self.catch_up: CatchUp | None = None
        self.offset = 0
        self.offset_round = 0
        self.sent = 0
        self.stalled = 0

    def become_probe(self, next: int) -> None:
        self.state = PROBE
        self.paused = False
        self.snapshot = None
        self.next = next

    def become_replicate(self) -> None:
        self.state = REPLICATE
        self.paused = False
        self.snapshot = None
        self.next = self.match + 1

    def become_snapshot(self, snapshot: Snapshot) -> None:
        self.state = SNAPSHOT
        self.paused = False
        self.snapshot = snapshot
        self.next = snapshot.index + 1
        self.offset = self.sent = self.stalled = 0
        self.offset_round = 0

    def status(self, last: int, inflight_bytes: int) -> PeerStatus:
        """This member, for monitoring. The leader's log ends at `last`."""
        return PeerStatus(
            id=self.id,
            state=STATES[self.state],
            match=self.match,
            next=self.next,
            lag=last - self.match,
            inflight_entries=self.next - 1 - self.match if self.state == REPLICATE else 0,
            inflight_bytes=inflight_bytes,
            active=self.active,
            paused=self.paused,
            witness=self.witness,
            snapshot_bytes_sent=self.offset,
            in_step=self.in_step,
            repairing=self.repairing,
        )

    def shows_loss(self, refusal: AppendReply) -> bool:
        """Whether `refusal` shows less than the member had acknowledged when the request was sent.
        The hint of an intact member is never below that."""
        return refusal.hint_index < self.match and refusal.round > self.match_round

    def forget(self, commit: int, last: int) -> None:
        self.match = 0
        self.in_step = False
        self.catch_up = None
        self.become_probe(last + 1)

    def copying(self) -> tuple[int, int] | None:
        return None if self.snapshot is None else (self.offset, self.snapshot.source.total_bytes)

    def acknowledged(self, match: int) -> bool:
        """Record a successful reply. Return whether `match` advanced."""
        if match <= self.match:
            return False
        self.match = match
        if self.next <= match:
            self.next = match + 1
        return True

    def keep_step(self, last: int, round: int, ticks: int, timeout: int) -> None:
        """Update `in_step` after `ticks`. The log ends at `last`, and `round` is about to start.

        Progress is measured in catch-up rounds (D§4.2.1). Each ends when the member has stored all
        entries that existed at its start. The member is in step while its rounds take less than
        `timeout`.
        """
        if self.match >= self.goal and self.round >= self.goal_round:
            self.in_step = self.late < timeout
            self.late = 0
            self.goal = last
            self.goal_round = round
            return
        self.late += ticks
        if self.late >= timeout:
            self.in_step = False
