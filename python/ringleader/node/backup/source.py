"""Serves snapshots of a node's replicas to `ringleader backup`, over the Redis port.

    CLUSTER BACKUP group [password of "super"]  ->  [cluster, restore, has a cell, index, count,
                                                     generation]
    CLUSTER BACKUP NEXT                         ->  the snapshot's next piece; empty at its end
    CLUSTER BACKUP LAYOUT                       ->  where the groups are (`config.outline`)

Any replica can serve a backup. It waits as for a linearizable read, and then takes a snapshot of
its machine. From then on it needs no leader. A thread encodes each piece when the client asks for
it.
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
    """The progress of sending one group's snapshot to one client.

    Attributes:
        waiter: receives the reply to the client's unanswered command; None if there is none.
        until_s: the time at which the transfer is given up.
        cut: the snapshot, or None until the replica is known to have all committed writes.
        rest: the bytes that are encoded but not sent.
        is_packing: True while a thread owns `cut` and `rest`.
    """

    def __init__(self, waiter: ReplyWaiter, until_s: float) -> None:
        self.waiter: ReplyWaiter | None = waiter
        self.until_s = until_s
        self.cut: Any = None
        self.rest = memoryview(b"")
        self.is_packing = False

    def answer(self, reply: Reply) -> None:
        """Send the reply to the client's waiting command, if there is one."""
        waiter, self.waiter = self.waiter, None
        if waiter is not None:
            waiter.resolve(reply)

    def pack(self, size: int) -> bytes:
        """Return the snapshot's next `size` bytes, or fewer at its end. A thread runs this."""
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
    """Answers a node's CLUSTER BACKUP commands, with one transfer per client connection.

    `restored` identifies the restore that the cluster began with, or is empty.
    """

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
        """Return the encoded placement of all groups, from which the client chooses its sources."""
        return outline.encode(self._config)

    def begin(self, origin: Origin, group: int, password: bytes, waiter: ReplyWaiter) -> Reply:
        """Start a backup of one group for a client, and return PENDING.

        `waiter` gets the reply once the replica has all committed writes, and its snapshot is
        taken. A refusal raises `CommandError`.
        """
        self.poll()
        if origin in self._transfers:
            raise CommandError("ERR this connection has not read its last backup to the end")
        if len(self._transfers) >= BACKUPS_MAX:
            raise CommandError(f"TRYAGAIN this node serves {BACKUPS_MAX} backups already")
        if (replica := self._groups.get(group)) is None:
            raise CommandError(f"TRYAGAIN this node runs no replica of {name_of(group)}")
        until_s = self._loop.time() + self._config.limits.patience_ms / 1000
        transfer = self._transfers[origin] = _Transfer(waiter, until_s)
        # Ask in the next turn, because a waiter must not be resolved before PENDING is returned.
        cut = partial(self._cut, origin, transfer, replica, password)
        self._loop.call_soon(self._ask, transfer, replica, cut)
        return PENDING

    def _ask(self, transfer: _Transfer, replica: Replica, cut: partial[None]) -> None:
        """Call `cut` once the leader confirms that the replica has all committed writes, as for a
        linearizable read. Ask again until the snapshot is taken.

        A request is lost if the leader changes.
        """
        if transfer.waiter is not None and not transfer.is_packing and replica.failed is None:
            replica.when_current(cut)
            self._locks.wake()
            self._loop.call_later(
                self._config.election_ms / 1000, self._ask, transfer, replica, cut
            )

    def _cut(self, origin: Origin, transfer: _Transfer, replica: Replica, password: bytes) -> None:
        """Take the snapshot of a replica that is current, and describe it to the client."""
        if transfer.waiter is None or transfer.is_packing:
            return  # given up, or an earlier question was answered
        machine: Any = replica.machine
        cell = self._locks.cell
        if replica.number == CELL_GROUP and not (cell and _may_back_up(cell, password)):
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
        """Encode the next piece of a client's snapshot in a thread, and return PENDING.

        A refusal raises `CommandError`.
        """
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
        """Send the client the piece of its snapshot that a thread has encoded. End the transfer
        after the last piece, or after an error."""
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
        """End the transfers whose clients have left, or that waited too long for a read or leader.

        This frees the memory that their snapshots hold.
        """
        now_s = self._loop.time()
        for origin, transfer in list(self._transfers.items()):
            if not transfer.is_packing and (origin.is_closed or now_s > transfer.until_s):
                self._end(origin, ReplyError("TRYAGAIN no leader confirms that it is current"))

    def _end(self, origin: Origin, reply: Reply) -> None:
        """Release a transfer's snapshot, and send a last reply if a command is waiting."""
        transfer = self._transfers.pop(origin)
        if transfer.cut is not None:
            transfer.cut.close()
        transfer.answer(reply)


def _may_back_up(cell: Cell, password: bytes) -> bool:
    """Return whether a client with this password may back up the lock service.

    A snapshot shows all znodes regardless of ACLs, so only the user "super" may take one. If that
    user is not configured, any client may, but only while no znode has an ACL.
    """
    settings = cell.shared.settings
    if not settings.super_password:
        return not any(
            node.acl and path != CONFIG for path, node in cell.machine.tree.nodes.items()
        )
    given = hashlib.sha256(password).digest()
    known = filter(None, (settings.super_password, settings.second_super_password))
    return sum(hmac.compare_digest(given, hashlib.sha256(each).digest()) for each in known) > 0
