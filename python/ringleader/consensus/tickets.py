# cython: auto_pickle=False
"""The tickets of forwarded proposals that a leader has answered.

The network may duplicate a `Propose`, and its commands must enter the log at most once.

 1. A sender's tickets increase. Their high bits name its incarnation, which each start draws anew.
 2. A leader answers a ticket at most once in its term, and other terms never answer it.
 3. Its memory is bounded. What it may have forgotten counts as answered, so a sender then gets no
    answer, which leaves the outcome unknown.
"""

from __future__ import annotations

from ringleader.consensus.membership import NodeId

#: The low bits of a ticket, which count the proposals of one incarnation.
SEQUENCE_BITS = 31
#: Tickets of one incarnation that a leader remembers.
TICKETS_KEPT = 2**12
#: Most incarnations whose tickets a leader remembers in one term.
INCARNATIONS_MAX = 2**12


class AnsweredTickets:
    """The tickets that a leader has answered in its term, by sender and incarnation."""

    __slots__ = ("_floors", "_tickets")

    def __init__(self) -> None:
        self._tickets: dict[tuple[NodeId, int], set[int]] = {}
        #: The highest ticket that was forgotten.
        self._floors: dict[tuple[NodeId, int], int] = {}

    def is_new(self, sender: NodeId, ticket: int) -> bool:
        """Whether this ticket has certainly not been answered yet, and can be remembered."""
        incarnation = (sender, ticket >> SEQUENCE_BITS)
        tickets = self._tickets.get(incarnation)
        if tickets is None:
            return len(self._tickets) < INCARNATIONS_MAX
        return ticket > self._floors[incarnation] and ticket not in tickets

    def add(self, sender: NodeId, ticket: int) -> None:
        """Remember that this ticket is answered."""
        incarnation = (sender, ticket >> SEQUENCE_BITS)
        tickets = self._tickets.get(incarnation)
        if tickets is None:
            tickets = self._tickets[incarnation] = set()
            self._floors[incarnation] = -1
        tickets.add(ticket)
        if len(tickets) > TICKETS_KEPT:
            ordered = sorted(tickets)
            self._floors[incarnation] = ordered[TICKETS_KEPT // 2]
            tickets.difference_update(ordered[: TICKETS_KEPT // 2 + 1])
