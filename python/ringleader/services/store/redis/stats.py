# cython: auto_pickle=False
"""Counts the commands of this node's clients, for INFO commandstats and SLOWLOG.

As in Redis, times leave out the disk and the client's network. They also leave out applying a
write, and a short read's work on another node. A command that runs in steps counts until its end.

Reading the clock for each GET would slow it down. So the commands that begin together
share their time evenly in commandstats, and plain writes and short GETs never reach SLOWLOG.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from ringleader.limits import (
    SLOWLOG_ARGUMENT_BYTES,
    SLOWLOG_ARGUMENTS,
    SLOWLOG_ENTRIES,
    SLOWLOG_SECONDS,
)
from ringleader.runtime.base.replies import Reply
from ringleader.services.store.redis.options import ClientOptions

#: The commands whose arguments may hold a password. So may unknown ones, which are never logged.
_SECRET: Final = frozenset((b"ACL", b"AUTH", b"HELLO", b"CONFIG", b"COMMAND"))


class CommandSender(Protocol):
    """The part of a `RedisSession` by which SLOWLOG identifies the sender of a command."""

    address: str
    options: ClientOptions
    is_authenticated: bool


class _Total:
    """The number of calls of one command, and the time that they took together."""

    __slots__ = ("calls", "seconds")

    def __init__(self) -> None:
        self.calls = 0
        self.seconds = 0.0


class CommandStats:
    """Keeps the calls and total time of each command, and a log of slow ones, newest first."""

    def __init__(
        self, names: Iterable[bytes], wall_s: Callable[[], float], clock_s: Callable[[], float]
    ) -> None:
        self._wall_s = wall_s
        self.clock_s = clock_s
        self.slow: deque[list[Reply]] = deque(maxlen=SLOWLOG_ENTRIES)
        self._slow_count = 0
        #: The bytes that clients have sent and received, and how often replies were sent.
        self.bytes_in = self.bytes_out = self.sends_count = 0
        self._totals = {name.upper(): _Total() for name in names}
        self._totals |= {name.lower(): total for name, total in self._totals.items()}

    def count(self, commands: list[list[bytes]], seconds: float) -> None:
        """Count commands that took `seconds` together, and share that time evenly among them."""
        each_s = seconds / max(len(commands), 1)
        name, calls = b"", 0
        for args in commands:
            if calls and args[0] != name:
                self.count_by_name(name, calls, calls * each_s)
                calls = 0
            name = args[0]
            calls += 1
        self.count_by_name(name, calls, calls * each_s)

    def count_by_name(self, name: bytes, calls: int, seconds: float) -> None:
        """Add calls and their total time to the statistics of one command name."""
        total = self._totals.get(name) or self._totals.get(name.upper())
        if total is not None:
            total.calls += calls
            total.seconds += seconds

    def ended(self, client: CommandSender, args: list[bytes], seconds: float) -> None:
        """Add the time of a command that ran in steps, and log the command if it was slow."""
        self.count_by_name(args[0], 0, seconds)
        if seconds >= SLOWLOG_SECONDS:
            self.log(client, args, seconds)

    def log(self, client: CommandSender, args: list[bytes], seconds: float) -> None:
        """Put a command into SLOWLOG, shortened as Redis does."""
        name = args[0].upper()
        if name not in self._totals or not client.is_authenticated:
            return
        shown = [_short(arg) for arg in args[:SLOWLOG_ARGUMENTS]]
        if name in _SECRET or b" ".join(shown[:2]).upper() == b"CLUSTER BACKUP":
            shown[1:] = [b"(redacted)"] * (len(shown) - 1)
        if len(args) > SLOWLOG_ARGUMENTS:
            shown[-1] = b"... (%d more arguments)" % (len(args) - SLOWLOG_ARGUMENTS + 1)
        now_s, took_us = int(self._wall_s()), int(seconds * 1e6)
        who = client.address.encode(), client.options.name
        self.slow.appendleft([self._slow_count, now_s, took_us, shown, *who])
        self._slow_count += 1

    def reset(self) -> None:
        """Set the calls and the time of every command, and the bytes, back to zero."""
        self.bytes_in = self.bytes_out = 0
        for total in self._totals.values():
            total.calls, total.seconds = 0, 0.0

    def section(self) -> dict[str, str]:
        """Return the fields of INFO commandstats, one for each command that was called."""
        return {
            f"cmdstat_{name.decode()}": f"calls={total.calls},usec={total.seconds * 1e6:.0f},"
            f"usec_per_call={total.seconds * 1e6 / total.calls:.2f}"
            for name, total in self._totals.items()
            if total.calls and name.islower()
        }


def _short(arg: bytes) -> bytes:
    """Shorten an argument for SLOWLOG, and say how many bytes are left out."""
    more = len(arg) - SLOWLOG_ARGUMENT_BYTES
    return arg if more <= 0 else b"%b... (%d more bytes)" % (arg[:SLOWLOG_ARGUMENT_BYTES], more)
