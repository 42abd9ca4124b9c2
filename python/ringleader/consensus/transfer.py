# cython: auto_pickle=False
"""A leader's transfer of leadership (D§3.10), and its wait before it yields to a higher priority.

1. There is at most one transfer at a time. It is aborted at its deadline.
2. A leader yields to a voter of higher priority once that voter has been the best successor for a
   whole wait, which is `Config.priority_ticks` at first.
3. If leadership comes back soon after that, the preferred voter has a flaky disk or network. So
   the wait doubles each time, up to a bound, and starts over after a long time without yielding.
"""

from __future__ import annotations

from ringleader.consensus.constants import NEVER
from ringleader.consensus.membership import NodeId

#: After yielding to a higher priority, a node keeps its backoff for this many times its wait. The
#: wait is capped at this many times `Config.priority_ticks`.
PRIORITY_MEMORY = 16


class LeaderTransfer:
    """The state of a transfer, and of the backoff between those that priorities cause.

    transferee  the node that is to lead next (etcd's `leadTransferee`), or None.
    preferred   the best successor of a higher priority at the last heartbeat, or None.

    Args:
        priority_ticks, election_ticks: as in `Config`.
    """

    __slots__ = (
        "_deadline",
        "_election_ticks",
        "_preferred_since",
        "_priority_ticks",
        "_wait_ticks",
        "_yielded_at",
        "preferred",
        "transferee",
    )

    def __init__(self, priority_ticks: int, election_ticks: int) -> None:
        self.transferee: NodeId | None = None
        self._deadline = NEVER
        self.preferred: NodeId | None = None
        self._preferred_since = 0
        self._priority_ticks = self._wait_ticks = priority_ticks
        self._election_ticks = election_ticks
        self._yielded_at = -NEVER

    def begin(self, to: NodeId, deadline: int) -> None:
        """Begin a transfer, in place of any other."""
        self.transferee = to
        self._deadline = deadline

    def is_overdue(self, now: int) -> bool:
        """Whether a transfer has reached its deadline."""
        return now >= self._deadline

    def abort(self) -> None:
        """End the transfer, if there is one."""
        self.transferee = None
        self._deadline = NEVER

    def end_term(self) -> None:
        """Forget all but the backoff, for a leader that steps down."""
        self.abort()
        self.prefer_nobody()

    def forget_backoff(self) -> None:
        """Start the wait over, because the priorities have changed."""
        self._yielded_at = -NEVER

    def prefer_nobody(self) -> None:
        """Note that no voter of a higher priority could succeed this leader."""
        self.preferred = None

    def yields_to(self, best: NodeId, is_active: bool, now: int) -> bool:
        """Note the best successor at a heartbeat, and return whether to transfer to it now."""
        if best != self.preferred:
            self.preferred = best
            self._preferred_since = now
            return False
        if now - self._yielded_at >= PRIORITY_MEMORY * self._wait_ticks:
            self._wait_ticks = self._priority_ticks
        if not is_active or now - self._preferred_since < self._wait_ticks:
            return False
        self._preferred_since = self._yielded_at = now
        self._wait_ticks = min(
            2 * max(self._wait_ticks, self._election_ticks),
            PRIORITY_MEMORY * max(self._priority_ticks, self._election_ticks),
        )
        return True
