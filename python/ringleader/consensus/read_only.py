# cython: auto_pickle=False
"""A leader's linearizable reads: those that wait for heartbeats, and the lease (D§6.4).

A *round* is one heartbeat to each member. Rounds are numbered from 1 in each term of a leader, and
each message and its answer carry the number.

 1. A read waits until the leader has committed all that earlier terms committed.
 2. It then takes the commit index as its read index.
 3. It is released once a quorum has answered a round that began after the read. That proves that
    no other leader had been elected when the read began.
 4. A lease replaces step 3. It counts from the tick at which an answered round was *sent*, and is
    shorter than the time for which the voters then refuse other candidates (D§6.4.1).
 5. A lease is revoked when the quorums change, and is given up for the rest of the term once the
    leader has told another node to campaign.
"""

from __future__ import annotations

from ringleader.consensus.constants import NEVER
from ringleader.consensus.membership import NodeId


class ReadOnly:
    """The rounds and the pending reads of a leader, as in etcd's `readOnly`.

    round           the newest round.
    round_acked     the newest round that a quorum has answered. Invariant: <= round.
    wants_round     whether the next `Ready` begins a round.
    postponed       reads in step 1, as (context, requester).
    unconfirmed     reads in step 3, oldest first, as (round, read index, context, requester).

    A process may have very many idle groups, so each list is None until it is needed.
    """

    __slots__ = ("postponed", "round", "round_acked", "unconfirmed", "wants_round")

    def __init__(self) -> None:
        self.round = self.round_acked = 0
        self.wants_round = False
        self.postponed: list[tuple[bytes, NodeId]] | None = None
        self.unconfirmed: list[tuple[int, int, bytes, NodeId]] | None = None

    def count(self) -> int:
        """The number of reads that wait."""
        return len(self.postponed or ()) + len(self.unconfirmed or ())

    def begin_term(self) -> None:
        """Number the rounds anew, for a new leader."""
        self.round = self.round_acked = 0

    def request_round(self) -> None:
        """Let the next `Ready` begin a round."""
        self.wants_round = True

    def begin_round(self) -> None:
        """Begin the next round."""
        self.wants_round = False
        self.round += 1

    def postpone(self, context: bytes, requester: NodeId) -> None:
        """Keep a read until the leader's commit index covers the earlier terms."""
        if self.postponed is None:
            self.postponed = []
        self.postponed.append((context, requester))

    def take_postponed(self) -> list[tuple[bytes, NodeId]]:
        """Remove and return the postponed reads."""
        reads, self.postponed = self.postponed or [], None
        return reads

    def add(self, index: int, context: bytes, requester: NodeId) -> None:
        """Keep a read with its read index. Only a round that begins later can confirm it."""
        if self.unconfirmed is None:
            self.unconfirmed = []
        self.unconfirmed.append((self.round + 1, index, context, requester))
        self.wants_round = True

    def acknowledge(self, round: int) -> list[tuple[int, int, bytes, NodeId]]:
        """Record that a quorum has answered a newer round. Remove and return its reads."""
        self.round_acked = round
        if not self.unconfirmed:
            return []
        count = 0
        while count < len(self.unconfirmed) and self.unconfirmed[count][0] <= round:
            count += 1
        confirmed = self.unconfirmed[:count]
        del self.unconfirmed[:count]
        return confirmed

    def end_term(self) -> list[tuple[bytes, NodeId]]:
        """Remove and return all reads, which a leader that steps down has to refuse."""
        reads = self.take_postponed()
        for _, _, context, requester in self.unconfirmed or ():
            reads.append((context, requester))
        self.unconfirmed = None
        self.wants_round = False
        return reads


class Lease:
    """The time for which a leader may serve reads without asking anyone.

    Args:
        ticks: how long a lease lasts after the heartbeats that grant it were sent.
    """

    __slots__ = ("_is_given_up", "_sent", "_start", "_ticks", "_ticks_max")

    def __init__(self, ticks: int) -> None:
        self._ticks = self._ticks_max = ticks
        self._start = -NEVER
        self._is_given_up = False
        #: The rounds that no quorum has answered yet, oldest first, as (round, tick of sending).
        #: It is None until a round is sent.
        self._sent: list[tuple[int, int]] | None = None

    def holds(self, now: int) -> bool:
        """Whether the lease is valid at this tick."""
        return not self._is_given_up and now - self._start <= self._ticks

    def awaits_round(self) -> bool:
        """Whether an answer to a round may renew the lease."""
        return bool(self._sent)

    def round_sent(self, round: int, now: int) -> None:
        """Record the tick at which a round begins."""
        if self._sent is None:
            self._sent = []
        self._sent.append((round, now))

    def round_acked(self, round: int) -> None:
        """Renew the lease, because a quorum has answered all rounds up to this one."""
        while self._sent and self._sent[0][0] <= round:
            self._start = self._sent.pop(0)[1]

    def renew(self, sent: int) -> None:
        """Renew the lease, because a quorum has answered other heartbeats of the tick `sent`."""
        self._start = max(self._start, sent)

    def limit(self, ticks: int) -> None:
        """Let the lease last at most `ticks`, and never longer than at first."""
        self._ticks = min(ticks, self._ticks_max)

    def revoke(self) -> None:
        """End the lease until a quorum renews it."""
        self._start = -NEVER

    def give_up(self) -> None:
        """End the lease for the rest of the term."""
        self._is_given_up = True

    def end_term(self) -> None:
        """Forget all about a leader's term."""
        self.revoke()
        self._sent = None
        self._is_given_up = False
