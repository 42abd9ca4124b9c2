"""One connection's pings, and how long it may stay open without a confirmation (S3, S5)."""

from __future__ import annotations

from ringleader.limits import CELL_HEARTBEAT_S, CELL_PENDING_MAX

#: Shares of the session's timeout, counted from its last confirmed news.  A node that cannot have
#: a client's news confirmed closes it early, which leaves it time to find another node.  A silent
#: client may stay until its session could expire by a clock that runs a tenth faster.
_UNCONFIRMED, _SILENT = 2 / 3, 9 / 10
#: The share for which news may wait for its confirmation, and a ping for earlier replies.
_WAIT = 1 / 6
_URGENT_S = 4 * CELL_HEARTBEAT_S


class Pings:
    """Counts pings, and computes `until_s`, when the connection is closed.

    Invariant: answered <= confirmed <= received.
    """

    __slots__ = ("alive_s", "answered", "confirmed", "received", "timeout_s", "until_s")

    def __init__(self, until_s: float) -> None:
        self.received = self.confirmed = self.answered = 0
        self.until_s = until_s
        self.timeout_s = 0.0
        #: The leader counts the session as alive at this time.
        self.alive_s = float("-inf")

    @property
    def wait_s(self) -> float:
        return self.timeout_s * _WAIT

    def add(self) -> None:
        self.received = min(self.received + 1, self.answered + CELL_PENDING_MAX)

    def confirm(self, sent_s: float, count: int) -> None:
        """The leader has confirmed news that left at `sent_s`, after so many pings."""
        self.confirmed = max(self.confirmed, count)
        self.alive_s = max(self.alive_s, sent_s)
        silent_s = self.timeout_s * _SILENT - 2 * CELL_HEARTBEAT_S  # a node looks only so often
        self.until_s = self.alive_s + max(silent_s, self.timeout_s * _UNCONFIRMED)

    def expect(self, now_s: float) -> bool:
        """The client has sent something that is not confirmed yet.  Returns whether the
        connection's time is too short to wait for the node's regular news."""
        early_s = self.alive_s + self.timeout_s * _UNCONFIRMED
        if early_s < self.until_s:  # usually only the first time after a confirmation
            self.until_s = min(self.until_s, max(early_s, now_s + self.wait_s))
        return self.until_s - now_s < _URGENT_S

    def take(self, most: int) -> int:
        """How many answers to send now, if only the first `most` pings may have one."""
        count = max(0, min(most, self.confirmed) - self.answered)
        self.answered += count
        return count
