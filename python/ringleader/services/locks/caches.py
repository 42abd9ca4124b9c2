"""Invalidating caches: a write is answered only when no cache can give the old value any more.

C1  A session says through the log which subtrees it caches.  So every replica knows whom a write
    concerns.
C2  When a write is applied, the nodes of these sessions send them an invalidation.  Each client
    drops the paths and confirms the zxid, and its node tells all others.
C3  The writer's node holds back the reply until all have confirmed, or `cache_ms` has passed.
C4  A client trusts its cache until `cache_ms`, less a tenth, after it *sent* the last ping that was
    answered, and not while its session is in doubt.  By S3, that answer comes after the
    invalidations of all writes that were committed before the ping.
C5  Invalidations overtake replies that are held back.  So a client caches no reply whose zxid is
    below that of the last invalidation.

No rule depends on who leads.  Unlike in Chubby, others may read the new value before the writer has
its reply.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ringleader.limits import CELL_INVALIDATED_MAX
from ringleader.locks.jute import Code
from ringleader.services.locks import acl, paths
from ringleader.services.locks.commands import InvalidationAck, KeeperError
from ringleader.services.locks.group import CellSettings, ConsensusGroup
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.locks.tree import Change

#: The share of `clients_bytes_max` for the subtrees that all sessions cache.  Watches get the rest.
_MEMORY_SHARE = 1 / 4


@dataclass(slots=True)
class ReplyHold:
    """A reply that waits for the caches of `sessions`, at most until `until_s`."""

    zxid: int
    sessions: list[int]
    until_s: float


class Caches:
    """One node's part in C2 and C3."""

    def __init__(
        self, settings: CellSettings, machine: CellStateMachine, group: ConsensusGroup
    ) -> None:
        self.settings = settings
        self.machine = machine
        self.group = group
        #: Session -> the highest zxid that it has confirmed.
        self._acked: dict[int, int] = {}
        #: The same for this node's clients, until the others are told.
        self._unsent_acks: dict[int, int] = {}
        #: Whom to call when a hold is over.
        self.waiting: dict[Callable[[], None], ReplyHold] = {}

    def check_memory(self, session: int, path: bytes) -> None:
        """Refuse a new subtree before it enters the log, from where every replica must keep it."""
        machine = self.machine
        is_new = session not in machine.cached.get(path, ())
        if is_new and machine.cached_bytes > self.settings.clients_bytes_max * _MEMORY_SHARE:
            raise KeeperError(Code.BAD_ARGUMENTS, "limits.clients_bytes_max")

    def affected(self, changes: list[Change]) -> dict[int, list[Change]]:
        """The sessions that may have cached what changed, each with its changes.  Too many for one
        invalidation become one change of the empty path, which stands for all."""
        below: dict[bytes, dict[Change, None]] = {}
        for change in changes:
            for above in paths.covering(change[1], self.machine.cached):
                below.setdefault(above, {})[change] = None
        found: dict[int, list[Change]] = {}
        for above, own in below.items():
            is_few = len({path for _, path, _ in own}) <= CELL_INVALIDATED_MAX
            for session in self.machine.cached.get(above, ()):
                found.setdefault(session, []).extend(own if is_few else [(0, b"", acl.OPEN)])
        return found

    def hold(self, sessions: Iterable[int]) -> ReplyHold:
        """What the write that was just applied has to wait for."""
        machine, ids = self.machine, list(sessions)
        wait_s = max(machine.sessions[id].cache_ms for id in ids) / 1000
        return ReplyHold(machine.tree.zxid, ids, self.group.now_s() + wait_s)

    def is_over(self, hold: ReplyHold) -> bool:
        left, alive = hold.sessions, self.machine.sessions
        while left and (left[-1] not in alive or self._acked.get(left[-1], 0) >= hold.zxid):
            left.pop()
        return not left or self.group.now_s() >= hold.until_s

    def confirm(self, session: int, zxid: int) -> None:
        """A client of this node has dropped all that changed up to this zxid."""
        self._unsent_acks[session] = max(
            self._unsent_acks.get(session, 0), min(zxid, self.machine.tree.zxid)
        )

    def on_ack(self, message: InvalidationAck) -> None:
        for session, zxid in message.sessions.items():
            self._acked[session] = max(zxid, self._acked.get(session, 0))

    def turn(self) -> None:
        """Pass on confirmations, and release replies."""
        if self._unsent_acks:
            message, self._unsent_acks = InvalidationAck(self._unsent_acks), {}
            for node in self.settings.replicas:
                self.group.send(node, message)
        if self.waiting:
            for release in [each for each, hold in self.waiting.items() if self.is_over(hold)]:
                del self.waiting[release]
                release()

    def poll(self) -> None:
        """Forget sessions that have ended."""
        for session in self._acked.keys() - self.machine.sessions.keys():
            if self._acked[session] <= self.machine.tree.zxid:
                del self._acked[session]
