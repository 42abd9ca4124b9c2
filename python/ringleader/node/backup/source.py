"""A node's side of `ringleader backup`.

    CLUSTER BACKUP group [password of "super"]  ->  [cluster, restore, has a cell, index, count,
                                                     generation]
    CLUSTER BACKUP NEXT                         ->  the snapshot's next piece; empty at its end
    CLUSTER BACKUP LAYOUT                       ->  where the groups are (`cluster.outline`)

Any replica serves it.  It waits as for a linearizable read, and then cuts its machine.  From then
on it needs no leader.  A thread packs each piece when the client asks for it.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from collections.abc import Mapping
from functools import partial
from typing import Any

from ringleader.limits import BACKUP_IDLE_S, BACKUP_PIECE_BYTES, BACKUPS_MAX, CELL_GROUP
from ringleader.node.backup.file import name_of
from ringleader.runtime.base.replies import CommandError, Reply, ReplyError
from ringleader.runtime.config import outline
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.routing import PENDING, Origin, ReplyWaiter
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.hosting.service import LockService
from ringleader.services.locks.tree import CONFIG


class _Transfer:
    """One group on its way to one client.

    waiter      of the command that is not answered yet.
    until_s     when the transfer is given up.
    rest        packed, but not sent.
    is_packing  whether a thread owns `cut` and `rest`.
    """

    def __init__(self, waiter: ReplyWaiter, until_s: float) -> None:
        self.waiter: ReplyWaiter | None = waiter
        self.until_s = until_s
        self.cut: Any = None
        self.rest = memoryview(b"")
        self.is_packing = False

    def answer(self, reply: Reply) -> None:
        waiter, self.waiter = self.waiter, None
        if waiter is not None:
            waiter.resolve(reply)

    def pack(self, size: int) -> bytes:
        piece = bytearray()
        while room := size - len(piece):
            if not self.rest:
                self.rest = memoryview(self.cut.read())
            if not self.rest:
                break
            piece += self.rest[:room]
            self.rest = self.rest[room:]
        return bytes(piece)


class BackupSource:
    """The transfers of a node.  `restored` is that of `disks.Disks`."""

    def __init__(self, groups: Mapping[int, Replica], locks: LockService, restored: bytes) -> None:
        self._groups = groups
        self._locks = locks
        self._restored = restored
        self._loop = asyncio.get_running_loop()
        self._transfers: dict[Origin, _Transfer] = {}

    @property
    def _config(self) -> ClusterConfig:
        return self._locks.config

    def layout(self) -> bytes:
        return outline.encode(self._config)

    def begin(self, origin: Origin, group: int, password: bytes, waiter: ReplyWaiter) -> Reply:
        """Cut a group for this client.  Raises `CommandError` to refuse."""
        self.poll()
        if origin in self._transfers:
            raise CommandError("ERR this connection has not read its last backup to the end")
        if len(self._transfers) >= BACKUPS_MAX:
            raise CommandError(f"TRYAGAIN this node serves {BACKUPS_MAX} backups already")
        if (replica := self._groups.get(group)) is None:
            raise CommandError(f"TRYAGAIN this node runs no replica of {name_of(group)}")
        until_s = self._loop.time() + self._config.limits.patience_ms / 1000
        transfer = self._transfers[origin] = _Transfer(waiter, until_s)
        # Not within this call: a waiter must not be resolved before PENDING is returned.
        cut = partial(self._cut, origin, transfer, replica, password)
        self._loop.call_soon(self._ask, transfer, replica, cut)
        return PENDING

    def _ask(self, transfer: _Transfer, replica: Replica, cut: partial[None]) -> None:
        """Ask until the replica is current: a question is lost if the leader changes."""
        if transfer.waiter is not None and not transfer.is_packing and replica.failed is None:
            replica.when_current(cut)
            self._locks.wake()
            self._loop.call_later(
                self._config.election_ms / 1000, self._ask, transfer, replica, cut
            )

    def _cut(self, origin: Origin, transfer: _Transfer, replica: Replica, password: bytes) -> None:
        if transfer.waiter is None or transfer.is_packing:
            return  # given up, or an earlier question was answered
        machine: Any = replica.machine
        cell = self._locks.cell
        if replica.number == CELL_GROUP and not (cell and _may_copy(cell, password)):
            why = "NOPERM a backup of the lock service needs the password in locks.super_file"
            self._end(origin, ReplyError(why))
            return
        try:
            transfer.cut = machine.cut()
        except Exception as error:  # the driver calls this, and would stop the replica
            self._end(origin, ReplyError(f"TRYAGAIN the snapshot failed: {error!r}"))
            return
        transfer.until_s = self._loop.time() + BACKUP_IDLE_S
        cluster, has_cell = (
            self._config.identity().cluster_id,
            int(self._locks.lock_membership.is_bootstrapped),
        )
        index = replica.status().applied
        self._locks.logger.info("serving a backup", of=name_of(replica.number), index=index)
        generation = 0 if replica.number == CELL_GROUP else machine.generation
        transfer.answer([cluster, self._restored, has_cell, index, machine.count, generation])

    def next(self, origin: Origin, waiter: ReplyWaiter) -> Reply:
        """Pack this client's next piece.  Raises `CommandError` to refuse."""
        if (transfer := self._transfers.get(origin)) is None:
            raise CommandError("TRYAGAIN this connection has no backup, or it was idle too long")
        if transfer.waiter is not None:
            raise CommandError("ERR CLUSTER BACKUP cannot be pipelined")
        transfer.waiter, transfer.is_packing = waiter, True
        size = min(BACKUP_PIECE_BYTES, self._config.limits.client_output_bytes_max // 2)
        packing = self._loop.run_in_executor(None, transfer.pack, size)
        packing.add_done_callback(partial(self._packed, origin))
        return PENDING

    def _packed(self, origin: Origin, packing: asyncio.Future[bytes]) -> None:
        transfer = self._transfers[origin]
        transfer.is_packing, transfer.until_s = False, self._loop.time() + BACKUP_IDLE_S
        if error := packing.exception():
            self._end(origin, ReplyError(f"TRYAGAIN the snapshot failed: {error!r}"))
        elif piece := packing.result():
            transfer.answer(piece)
        else:
            self._end(origin, b"")
        self._locks.wake()

    def poll(self) -> None:
        """End the transfers that nobody reads, since a cut holds memory, and waits for a leader."""
        now_s = self._loop.time()
        for origin, transfer in list(self._transfers.items()):
            if not transfer.is_packing and (origin.is_closed or now_s > transfer.until_s):
                self._end(origin, ReplyError("TRYAGAIN no leader confirms that it is current"))

    def _end(self, origin: Origin, reply: Reply) -> None:
        transfer = self._transfers.pop(origin)
        if transfer.cut is not None:
            transfer.cut.close()
        transfer.answer(reply)


def _may_copy(cell: Cell, password: bytes) -> bool:
    """A snapshot ignores ACLs.  So it is for "super"; without that user, only if no ACL is set."""
    settings = cell.shared.settings
    if not settings.super_password:
        return not any(
            node.acl and path != CONFIG for path, node in cell.machine.tree.nodes.items()
        )
    given = hashlib.sha256(password).digest()
    known = filter(None, (settings.super_password, settings.second_super_password))
    return sum(hmac.compare_digest(given, hashlib.sha256(each).digest()) for each in known) > 0
