"""A node's part in the lock service: founding the cell, running a replica, and reporting on it.

With a cluster map, the cell moves as a shard does.  Sessions and locks are in its log, so they move
with it.  A node that gives up its replica closes its port, and its clients go on at another one.
From the first move on, /zookeeper/config names the cell's nodes, and one that is about to join.
"""

from __future__ import annotations

import asyncio
import os
import resource
import ssl
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from ringleader.consensus.message import Message
from ringleader.consensus.paxos.messages import Accept
from ringleader.consensus.raft.messages import AppendEntries
from ringleader.errors import FormatError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config.cluster import ClusterConfig, Locks, NodeConfig
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.monitor.health import LocksStatus
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.monitor.state import describe_error
from ringleader.runtime.peers.peers import Peers
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.commands import Bounds
from ringleader.services.locks.group import CellSettings
from ringleader.services.locks.hosting.group import CellGroup
from ringleader.services.locks.hosting.membership import LockMembership
from ringleader.services.locks.hosting.port import LockListener

#: Begins the node data of the cell.  No msgpack value does, so older releases drop it.
MARK: Final = b"\xc1"
#: `poll` is called this often.
PERIOD_S: Final = 1.0


def _is_notice(message: Message) -> bool:
    """Whether it only announces a commit."""
    if not isinstance(message, (AppendEntries, Accept)):
        return False
    return message.block is None and not message.round


def _listed(nodes: Sequence[NodeConfig]) -> bytes:
    """As in ZooKeeper's /zookeeper/config.  There is no port for elections."""
    hosts = [f"[{node.host}]" if ":" in node.host else node.host for node in nodes]
    return "".join(
        f"server.{id}={host}:{node.peer_port}:0:participant;{host}:{node.locks_port}\n"
        for id, (node, host) in enumerate(zip(nodes, hosts, strict=True), 1)
    ).encode()


class LockService:
    """See the module docstring.  Without a `[locks]` table, it does nothing.

    `shard` and `cell` are None while this node runs no replica.
    """

    def __init__(
        self,
        config: ClusterConfig,
        lock_membership: LockMembership,
        peers: Peers,
        logger: Logger,
        wake: Callable[[], None],
    ) -> None:
        self.config = self._secrets = config
        self.locks = config.locks or Locks()
        self.lock_membership = lock_membership
        self.peers = peers
        self.logger = logger
        self.wake = wake
        self.is_replica = peers.name in lock_membership.replicas
        self.port = LockListener(config, self.locks.clients_max)
        self.replica: Replica | None = None
        self.cell: Cell | None = None
        self._group: CellGroup | None = None
        self._said: str | None = None
        self._logged: Counter[str] = Counter()
        self._own = config.node(peers.name)
        self._coming = ""
        self._has_moved = False
        self._context: ssl.SSLContext | None = None
        self._is_started = False
        self._opening: asyncio.Task[None] | None = None
        #: The commit index at the last two calls of `poll`.  Followers with the older are synced.
        self._commits = 0, 0
        #: Why the port is not open.
        self._deaf: str | None = None

    def use(self, config: ClusterConfig, coming: str = "", *, has_moved: bool = False) -> None:
        """Follow the cluster map.

        Args:
            coming: the node that a replica is moving to, if any.
            has_moved: whether one ever began to.
        """
        self.config, self.locks = config, config.locks or self.locks
        self.port.clients_max = self.locks.clients_max
        self._coming, self._has_moved = coming, has_moved
        if config.epoch and config.cell:
            self.lock_membership.replicas, self.lock_membership.is_bootstrapped = (
                sorted(config.cell.replicas),
                True,
            )
            self.is_replica = self.peers.name in config.cell.replicas
        self._follow()

    def _follow(self) -> None:
        """Tell the replica where the cell is, and let clients in once it has the data."""
        if self.replica is None or self.cell is None or self.replica.failed is not None:
            return
        names = tuple(sorted({*self.lock_membership.replicas, self._coming} - {""}))
        nodes = [self.config.node(name) for name in names if self._has_moved]
        self.cell.reconfigure(names, _listed(nodes), self.config.epoch)
        # The cell's own log comes first: the map may stand still in the middle of a move.
        is_whole = self._coming != self.peers.name or self.replica.is_voter
        self.port.cell = self.cell if is_whole else self.port.cell
        if self._is_started and not self.port.is_open and self._opening is None:
            self._opening = asyncio.create_task(self._open())

    async def _open(self) -> None:
        self._own = self.config.node(self.peers.name)  # a port that was taken may have been changed
        try:
            await self.port.start(self._own.listen, self._own.locks_port, self._context)
            self._deaf = None
        except OSError as error:  # `poll` tries again
            why = f"cannot listen at locks_port {self._own.locks_port}: {error.strerror}"
            if why != self._deaf:
                self.logger.error("the lock service takes no clients here", why=why)
            self._deaf = why
        self._opening = None
        if self.cell is None or not self._is_started:
            self.port.stop()

    @property
    def waiting(self) -> str | None:
        """Why the cell is not founded yet."""
        if self.lock_membership.is_bootstrapped or not self.lock_membership.replicas:
            return None
        doubts = self.lock_membership.obstacles(self.peers.level.active, self.peers.abouts())
        return "; ".join(doubts) or None

    def bootstrap(self, refetch: Refetch) -> bool:
        """Found the cell, if that has just become possible.  Raises as `LockMembership.found`."""
        if self.lock_membership.is_bootstrapped:
            return False
        self.lock_membership.observe_peers(self.peers.abouts())
        if not self.lock_membership.replicas or self.waiting:
            return False
        if self.lock_membership.may_have_voted and self.is_replica:
            refetch.add(CELL_GROUP)
        self.lock_membership.bootstrap()
        self.peers.announce()
        self.logger.info("the lock service begins", nodes=",".join(self.lock_membership.replicas))
        return True

    def begin(self, replica: Replica) -> None:
        locks = self.locks
        settings = CellSettings(
            name=self.peers.name,
            replicas=tuple(self.lock_membership.replicas),
            bounds=Bounds(*(getattr(locks, name) for name in Bounds.__struct_fields__)),
            election_s=self.config.election_ms / 1000,
            request_timeout_s=self.config.limits.patience_ms / 1000,
            timeout_ms_min=locks.timeout_ms_min,
            timeout_ms_max=locks.timeout_ms_max,
            watches_max=locks.watches_max,
            clients_bytes_max=self.config.limits.clients_bytes_max,
            all_words=locks.words == "all",
            level=lambda: self.peers.level.active,
            measure=self._measure,
        )
        self.replica = replica
        self._group = CellGroup(settings, replica, self._send, self.wake)
        self.cell = self._group.cell
        self.set_passwords(self._secrets)
        self._follow()

    def _measure(self) -> dict[str, int]:
        """The values of `mntr` that the cell does not know, by ZooKeeper's names."""
        values = {"max_file_descriptor_count": resource.getrlimit(resource.RLIMIT_NOFILE)[0]}
        with suppress(OSError):
            values["open_file_descriptor_count"] = len(os.listdir("/dev/fd")) - 1
        if (
            (replica := self.replica) is not None
            and replica.leads
            and len(self.lock_membership.replicas) > 1
        ):
            held = [
                at for name, at in replica.match_indexes().items() if self.peers.connected(name)
            ]
            values["learners"] = values["followers"] = len(held)
            values["synced_followers"] = sum(at >= self._commits[0] for at in held)
        return values

    def end(self) -> None:
        """This node gives up its replica."""
        self.port.stop("replica has moved")
        self.replica = self.cell = self._group = self._deaf = None
        self._logged = self.port.refused.copy()

    def set_passwords(self, config: ClusterConfig) -> None:
        """Accept those of `config` from now on, or once the replica has begun."""
        self._secrets = config
        if self.cell is not None:
            self.cell.shared.settings = replace(
                self.cell.shared.settings,
                password=config.password.encode(errors="surrogateescape"),
                second_password=config.second_password.encode(errors="surrogateescape"),
                super_password=config.super_password.encode(),
                second_super_password=config.second_super_password.encode(),
            )

    async def start(self, context: ssl.SSLContext | None) -> None:
        if self.is_replica:
            await self.port.start(self._own.listen, self._own.locks_port, context)
        self._context, self._is_started = context, True

    def stop(self) -> None:
        """Close the port for good."""
        self._is_started = False
        self.port.stop()

    def send(self, messages: Sequence[Message]) -> None:
        """The cell's `Transport`.  A node without clients learns of a commit from the next batch or
        heartbeat, so it gets no message that says nothing else."""
        if self.cell is not None and (unused := self.cell.nodes_without_clients):
            messages = [it for it in messages if not (_is_notice(it) and node_of(it.to) in unused)]
        self.peers.send(CELL_GROUP, messages)

    def _send(self, peer: str, data: bytes) -> None:
        self.peers.send_data(peer, MARK + data)

    def receive(self, peer: str, data: bytes) -> None:
        """Node data that begins with `MARK`."""
        # A new replica may lead before this node's map names it.
        if self._group is not None and (self.config.epoch or peer in self.lock_membership.replicas):
            try:
                self._group.receive(peer, memoryview(data)[len(MARK) :])
            except FormatError:
                self._group.cell.shared.refused["invalid message of a peer"] += 1

    def poll(self) -> None:
        if (waiting := self.waiting) and waiting != self._said:
            self.logger.warning("the lock service cannot begin yet", why=waiting)
        self._said = waiting
        if self.replica is None or self.cell is None:
            return
        if self.replica.failed is not None:
            self.port.stop()
        self._follow()
        self._commits = self._commits[1], self.replica.status().commit
        self.replica.bound_log()
        self.port.bound_memory()
        refused = self.cell.shared.refused + self.port.refused
        for why, count in (refused - self._logged).items():
            self.logger.warning("the lock service refused clients", why=why, count=count)
        self._logged = refused

    def status(self) -> LocksStatus | None:
        if not self.is_replica:
            return None
        port = self._own.locks_port
        if self.replica is None or self.cell is None:
            return LocksStatus(port=port, waiting=self.waiting or "its replica has not begun")
        replica, machine, shared = self.replica, self.cell.machine, self.cell.shared
        return LocksStatus(
            port=port,
            waiting=self._deaf,
            failed=None if replica.failed is None else describe_error(replica.failed),
            leader=self.cell.group.leadership()[0],
            term=replica.term,
            zxid=machine.tree.zxid,
            znodes=len(machine.tree.nodes),
            bytes=machine.tree.size,
            sessions=len(machine.sessions),
            connections=len(shared.connections),
            watches=self.cell.watches.count,
            requests=shared.requests,
            closed=dict(shared.closed),
            refused=dict(shared.refused + self.port.refused),
        )
