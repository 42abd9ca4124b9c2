"""Tells a node's Redis clients which databases exist, even if the node's cluster map is old."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from ringleader.limits import DATABASE_OPEN_SECONDS
from ringleader.runtime.datadir import level
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, OpenDatabase
from ringleader.runtime.service import ServiceContext
from ringleader.services.store.opener import DatabaseOpener

#: This request changes nothing. Its reply has the epoch of a map that a quorum has just confirmed.
_ASK_EPOCH: Final = msgspec.msgpack.encode(AdminEnvelope(OpenDatabase(0), dry_run=True))
_SILENT: Final = "no coordinator has answered"


class DatabaseCatalog:
    """Has databases created, and lets callers wait until this node knows all that are open.

    One request to the coordinator is in flight at a time. It serves the callers that came before it
    was sent. Call `check` periodically, and after each new cluster map.
    """

    def __init__(self, runtime: ServiceContext) -> None:
        self._runtime = runtime
        self._opener = DatabaseOpener(
            runtime.router.shard_of_database,
            runtime.level,
            runtime.ask_coordinator,
            runtime.clock.now_s,
            lambda: runtime.loop.call_soon(self._continue_opening),
        )
        #: The callers of `refresh` with their deadlines, oldest first.
        self._callers: deque[tuple[float, Callable[[str], None]]] = deque()
        #: How many of the first callers the last request serves, and the epoch in its reply.
        self._served_count = 0
        self._epoch = 0
        self._is_asking = False
        self._why = _SILENT

    @property
    def may_exist(self) -> bool:
        """Return whether the cluster is able to have other databases than 0.

        That holds even while this node has no map, as after a restore or with --refetch.
        """
        return self._runtime.level.active >= level.DATABASES

    def open(self, database: int, done: Callable[[str], None]) -> None:
        """See `Databases.open`."""
        self._opener.open(database, done)

    def _continue_opening(self) -> None:
        """Continue the first uses of databases, and keep the node from idling while one waits."""
        if self._opener.is_waiting:
            self._runtime.note_work()
            self._opener.check()
            self._runtime.wake()

    def refresh(self, done: Callable[[str], None]) -> None:
        """See `Databases.refresh`."""
        if not self._callers:
            self._runtime.loop.call_soon(self.check)
        self._callers.append((self._runtime.loop.time() + DATABASE_OPEN_SECONDS, done))

    def check(self) -> None:
        """Answer the callers whose map has arrived or who are overdue, and ask for the others."""
        callers, runtime = self._callers, self._runtime
        if self._opener.is_waiting:  # callers must not run while a map is half applied
            runtime.loop.call_soon(self._continue_opening)
        if self._epoch and self._has_map():
            while self._served_count:
                self._answer("")
        while callers and callers[0][0] <= runtime.loop.time():
            self._answer(
                f"this node could not find out in {DATABASE_OPEN_SECONDS:g} s which databases "
                f"exist: {self._why}; see `ringleader cluster status`"
            )
        if callers and not self._served_count and not self._is_asking:
            self._is_asking, self._served_count, self._epoch = True, len(callers), 0
            runtime.ask_coordinator(_ASK_EPOCH, self._on_reply)
            runtime.wake()

    def _has_map(self) -> bool:
        """Return whether commands are routed to all databases that the coordinator's map has."""
        config, routed = self._runtime.config, self._runtime.router.shard_of_database
        return config.epoch >= self._epoch and all(
            number in routed for number, shard in config.layout.databases.items() if shard.is_open
        )

    def _answer(self, why: str) -> None:
        """Answer the oldest caller."""
        self._served_count = max(0, self._served_count - 1)
        self._callers.popleft()[1](why)

    def _on_reply(self, data: bytes) -> None:
        """Note the epoch of the coordinator's map. Without one, the next `check` asks again."""
        reply = msgspec.msgpack.decode(data, type=AdminReply)
        self._is_asking = False
        if reply.outcome == "done":
            self._epoch, self._why = reply.epoch, _SILENT
            self._runtime.loop.call_soon(self.check)
        else:
            self._served_count, self._why = 0, reply.reason or _SILENT
