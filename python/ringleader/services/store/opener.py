"""Asks the coordinator to create a database at its first use, and waits until it is open."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec

from ringleader.limits import DATABASE_OPEN_SECONDS
from ringleader.runtime.datadir import level
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, OpenDatabase

#: A request that has not succeeded is repeated after this many seconds. A refusal need not last:
#: the coordinator may have yet to hear from nodes that are up.
RETRY_S: Final = 0.5

#: Is called with "" if the database is open, and otherwise with the reason why it is not.
Done = Callable[[str], None]


@dataclass(slots=True)
class _FirstUse:
    """The callers that wait for one database, each with its deadline, and their shared request.

    Attributes:
        ask_s: when the request is sent next, or None while it needs no repetition.
        why: what the database waits for, as far as this node knows.
    """

    callers: deque[tuple[float, Done]] = field(default_factory=deque)
    ask_s: float | None = 0.0
    why: str = ""


class DatabaseOpener:
    """Lets a node's clients wait for a database that is not open yet, and has it created.

    Args:
        opened: the numbers of the open databases. The owner keeps it current.
        ask_coordinator: sends an encoded admin request, and passes on the encoded reply.
        check_soon: has `check` called in a later iteration of the event loop.
    """

    def __init__(
        self,
        opened: Container[int],
        cluster_level: level.Level,
        ask_coordinator: Callable[[bytes, Callable[[bytes], None]], None],
        now_s: Callable[[], float],
        check_soon: Callable[[], object],
    ) -> None:
        self._opened = opened
        self._level = cluster_level
        self._ask_coordinator = ask_coordinator
        self._now_s = now_s
        self._check_soon = check_soon
        self._uses: dict[int, _FirstUse] = {}

    @property
    def is_waiting(self) -> bool:
        """Whether a caller waits, so that `check` must be called periodically."""
        return bool(self._uses)

    def open(self, number: int, done: Done) -> None:
        """Have a database created unless it exists, and call `done` once it is open or cannot be.

        `done` is called exactly once, later, and in the order of the calls for this database. It
        waits for at most `DATABASE_OPEN_SECONDS`.
        """
        if number not in self._uses:
            self._uses[number] = _FirstUse()
            self._check_soon()
        self._uses[number].callers.append((self._now_s() + DATABASE_OPEN_SECONDS, done))

    def check(self) -> None:
        """Answer the callers whose database is open or overdue, and send due requests."""
        now_s, is_starting = self._now_s(), self._level.is_starting_at(level.DATABASES)
        for number, use in list(self._uses.items()):
            if number in self._opened:
                self._end(number, "")
            elif self._level.active < level.DATABASES and not is_starting:
                self._end(
                    number,
                    f"database {number} needs feature level {level.DATABASES}: upgrade all nodes, "
                    "and run `ringleader cluster upgrade --finish`",
                )
            else:
                self._wait(number, use, now_s)

    def _wait(self, number: int, use: _FirstUse, now_s: float) -> None:
        """Give up a database's overdue callers, and ask the coordinator for the others if due."""
        while use.callers and use.callers[0][0] <= now_s:
            _, done = use.callers.popleft()
            done(f"database {number} was not open after {DATABASE_OPEN_SECONDS:g} s: {use.why}")
        if not use.callers:
            del self._uses[number]
        elif self._level.is_starting_at(level.DATABASES):
            use.why = "a new cluster creates no database until all its nodes have been up together"
        elif use.ask_s is not None and use.ask_s <= now_s:
            use.ask_s, use.why = None, use.why or "no coordinator has answered"
            request = msgspec.msgpack.encode(AdminEnvelope(OpenDatabase(number)))
            self._ask_coordinator(request, partial(self._on_reply, use))

    def _end(self, number: int, why: str) -> None:
        """Give all callers that wait for a database the same answer."""
        for _, done in self._uses.pop(number).callers:
            done(why)

    def _on_reply(self, use: _FirstUse, data: bytes) -> None:
        """Note the coordinator's reply to the request to create a database."""
        reply = msgspec.msgpack.decode(data, type=AdminReply)
        if reply.outcome == "done":
            use.why = "too few of its replicas have started; see `ringleader cluster status`"
        else:
            use.ask_s, use.why = self._now_s() + RETRY_S, reply.reason or use.why
