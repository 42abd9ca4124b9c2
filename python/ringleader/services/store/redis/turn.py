# cython: auto_pickle=False
"""Shares each turn of the event loop among clients.

No client can make a turn long or starve others. All clients together get a part of each turn, and
each gets a *slice* of that. Unauthenticated clients get short slices, and only a few in a turn. A
client with more work continues in the next turn.

    begin()      begins a client's slice, if this turn has time left
    is_over()    is checked between two steps of the client's work

The bytes in a turn are bounded too, because the cost of logging and applying grows with them.

Most turns end long before these limits. So no clock is read and no callback is scheduled until
clients have sent `CLIENTS_UNTIMED_BYTES`, or a command was slow.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from ringleader.limits import (
    CLIENT_PREAUTH_SLICE_SECONDS,
    CLIENT_PREAUTH_TURN_SLICES,
    CLIENT_SLICE_SECONDS,
    CLIENTS_FRESH_SECONDS,
    CLIENTS_TURN_BYTES,
    CLIENTS_TURN_SECONDS,
    CLIENTS_UNTIMED_BYTES,
)


class TurnBudget:
    """Limits the time and bytes that clients may use in one turn (iteration) of the event loop.

    Args:
        call_soon: calls a function in the next turn; None: this turn has no end.
        clock_s: the time in seconds.

    Attributes:
        untimed_bytes: how many more bytes clients may send in this turn before their time is
            measured. The receiver subtracts all received bytes, and calls `begin` below 0.
    """

    __slots__ = (
        "_call_soon",
        "_clock_s",
        "_ends_s",
        "_is_timed",
        "_preauth_slices_left",
        "_slice_ends_s",
        "untimed_bytes",
    )

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], Any] | None = None,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._call_soon = call_soon
        self._clock_s = clock_s
        self._ends_s = self._slice_ends_s = 0.0
        self._preauth_slices_left = 0
        self._next()

    def _next(self) -> None:
        """Reset the time and the bytes that Redis clients may use, at the start of a new iteration
        of the event loop."""
        self._is_timed = False
        self.untimed_bytes = CLIENTS_UNTIMED_BYTES

    def renew_untimed(self) -> None:
        """Note that a turn has ended, so that the bytes of many short turns do not add up."""
        if not self._is_timed:
            self._next()

    def begin(
        self, is_unauthenticated: bool = False, *, is_late: bool = False, is_due: bool = False
    ) -> bool:
        """Begin a Redis client's time slice, or return False if the client must wait for the next
        turn (iteration) of the event loop.

        Args:
            is_late: the client continues from the last turn, and must leave time for new input.
            is_due: the client gets a slice even if the turn's time is used up.
        """
        if self._call_soon is None:
            return True
        now_s = self._clock_s()
        if not self._is_timed:
            self._is_timed = True
            self.untimed_bytes = min(self.untimed_bytes, -1)
            self._ends_s = now_s + CLIENTS_TURN_SECONDS
            self._preauth_slices_left = CLIENT_PREAUTH_TURN_SLICES
            self._call_soon(self._next)
        may = is_due or (
            now_s < self._ends_s - CLIENTS_FRESH_SECONDS * is_late
            and self.untimed_bytes > -CLIENTS_TURN_BYTES
        )
        if is_unauthenticated:
            may = may and self._preauth_slices_left > 0
            self._preauth_slices_left -= may
        length_s = CLIENT_PREAUTH_SLICE_SECONDS if is_unauthenticated else CLIENT_SLICE_SECONDS
        self._slice_ends_s = now_s + length_s * may
        return may

    def is_over(self) -> bool:
        """Return whether the current Redis client has used its time slice, and must wait for the
        next iteration of the event loop."""
        if not self._is_timed:
            return not self.begin()
        return self._clock_s() >= self._slice_ends_s
