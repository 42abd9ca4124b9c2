"""Before `--refetch` gives up a log, the node waits until the others can do without it.

Meanwhile it takes part in no group, and tells its peers so.  Of two nodes that are started with
--refetch, the one that stopped later therefore cannot count on the other.  It shows no disk id, so
that its peers keep the old one: a start without --refetch, on the old disk, undoes everything.

A node with a log waits for all its groups.  One without has nothing to give up: it begins as soon
as it can fetch one group, so that a group that is lost for good does not keep it from the others.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from ringleader import __version__
from ringleader.limits import CELL_GROUP
from ringleader.node.node import decode_claims, encode_claims
from ringleader.runtime.admission import WAITS_QUIETLY_S
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.datadir import disks, identity, level
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.groups import rejoin
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.map.effective import config_at_start, layout_of, stored_map
from ringleader.runtime.monitor.health import LocalNodeStatus, LocksStatus
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.net import tls
from ringleader.runtime.peers.auth import Credentials
from ringleader.runtime.peers.codec import PeerRequest
from ringleader.runtime.peers.peer import Peer, Responder
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.start import listen
from ringleader.services.locks.hosting.membership import LockMembership
from ringleader.storage.directory import locked


class _Onlooker(Peers):
    """The connections of a node that takes no part."""

    def _about(self, peer: Peer) -> About:
        return msgspec.structs.replace(
            super()._about(peer), state=disks.LOST, refetched=True, made_at=level.FIRST
        )


class RefetchWaiter:
    """A node that only listens to its peers.  Arguments and errors are those of `Node`."""

    def __init__(self, written: ClusterConfig, name: str, directory: Path) -> None:
        self.config = config = config_at_start(written, name, directory, refetch=True)
        self.own = config.node(name)
        self.started_s = time.time()
        config.check_identity(directory, name)
        self.lock_membership = LockMembership.of(written, directory)
        map = stored_map(directory, refetch=True)
        has_cell = map or self.lock_membership.is_bootstrapped
        self.groups = config.groups_of(name) if has_cell else config.layout.of(name)
        #: It gives out the new lives.
        self._map_group = [layout_of(map.groups[MAP_GROUP])] if map else []
        self.has_log = any((directory / "log").glob("*.log"))
        self._has_begun = bool(Refetch(directory, starts_over=True).shards)
        #: The shards that each connected peer leads.
        self._led: dict[str, list[int]] = {}
        self.peers = _Onlooker(
            config,
            name,
            asyncio.get_running_loop(),
            lambda peer, messages: None,
            self._on_requests,
            on_data=self._on_data,
            on_peer=self._on_peer,
            level=identity.level(directory),
            credentials=Credentials.of(config, directory, refetches=True),
            server_ssl=tls.peer_port(config.tls),
            client_ssl=tls.peer_dial(config.tls),
            verify_names=config.tls.peers,
        )
        self.peers.auth.credentials.set_key(map.head.key if map else b"")
        self.peers.dials_back = True
        self.peers.lock_membership = self.lock_membership
        self.peers.restored = identity.restored(directory)

    def _on_requests(self, peer: str, requests: Sequence[PeerRequest], respond: Responder) -> None:
        for request in requests:
            respond.refuse(request.id, request.shard, request.epoch)
        self.peers.flush()

    def _on_data(self, peer: str, data: bytes) -> None:
        with contextlib.suppress(msgspec.DecodeError):
            self._led[peer] = [number for number, _ in decode_claims(data)]

    def _on_peer(self, peer: str, is_connected: bool) -> None:
        if is_connected:
            self.peers.send_data(peer, encode_claims([]))
            self.peers.flush()
        else:
            self._led.pop(peer, None)

    def _stays(self, name: str) -> bool:
        """A peer that is stopping may be the next to come back with --refetch."""
        return self.peers.has_data(name) and not self.peers.draining(name)

    @property
    def waiting(self) -> str | None:
        """Why the node cannot begin to fetch, or None."""
        lacks = rejoin.groups_without_quorum(self.own.name, self.groups, self._stays)
        # A peer also calls itself whole if its disk has failed, or its release cannot say
        # otherwise.  A leader shows that a quorum works.  Pairs have none; the cell's is not told.
        led = {number for numbers in self._led.values() for number in numbers}
        full = {name for name, about in self.peers.abouts().items() if about and about.no_room}
        sound = {name for name in self.peers.names if self._stays(name)} - full
        for group in self.groups:
            if len(group.replicas) == 2 or group.number == CELL_GROUP:
                if self.has_log:
                    lacks |= rejoin.groups_without_quorum(
                        self.own.name, [group], sound.__contains__
                    )
                continue
            if group.number not in led:
                lacks.setdefault(group.number, [])
            elif not self.has_log:
                return None
        if self.has_log and not lacks:
            lacks = rejoin.groups_without_quorum(self.own.name, self._map_group, sound.__contains__)
        if not lacks or (not self.has_log and len(lacks) < len(self.groups)):
            return None
        why = rejoin.describe(lacks)
        if full:
            why += f"; disk full or failed: {', '.join(sorted(full))}"
        if self._has_begun:
            return f"{why}.  An earlier --refetch is unfinished: a start without it continues that"
        return (
            f"--refetch has changed nothing yet: {why}.  To go back, start it on its old "
            "directory without --refetch"
        )

    def status(self) -> LocalNodeStatus:
        own, waiting = self.own, self.waiting or "it begins to fetch its shards"
        locks = LocksStatus(port=own.locks_port, waiting="its replica has not begun")
        return LocalNodeStatus(
            name=own.name,
            dc=own.dc,
            pid=os.getpid(),
            version=__version__,
            level=self.peers.level.active,
            knows=level.NEWEST,
            host=own.host,
            port=own.port,
            started=self.started_s,
            ready=False,
            failed=None,
            waiting=waiting,
            consensus=self.config.consensus,
            shards=[],
            locks=locks if own.name in self.lock_membership.replicas else None,
            peers={peer["name"]: peer for peer in self.peers.status()},
        )


async def wait(
    config: ClusterConfig, name: str, directory: Path, logger: Logger, stop: asyncio.Event
) -> bool:
    """Wait until the node may refetch.  Returns False if `stop` came first.  Raises as `Node`."""
    groups = config_at_start(config, name, directory, refetch=True).groups_of(name)
    if any(len(group.replicas) < 2 for group in groups):
        return True  # `Node` refuses, and says why
    waiter = RefetchWaiter(config, name, directory)
    health = HealthServer(waiter.status, Metrics(waiter.status).page)
    async with contextlib.AsyncExitStack() as stack:
        if waiter.has_log:
            stack.enter_context(locked(directory / "log"))
        stack.push_async_callback(health.stop)
        stack.push_async_callback(waiter.peers.stop)
        own = waiter.own
        await listen(own, "peer_port", waiter.peers.start())
        await listen(own, "http_port", health.start(own.listen, own.http_port))
        said, quiet_until_s = "", time.monotonic() + WAITS_QUIETLY_S
        while not stop.is_set() and (why := waiter.waiting):
            if why != said and time.monotonic() > quiet_until_s:
                logger.warning("this node takes part in no shard", who=name, why=why)
                said = why
            await asyncio.sleep(rejoin.PERIOD_S)
    if not stop.is_set() and (mark := waiter.peers.restored):
        identity.update(directory, {identity.RESTORED: mark.hex()})
    return not stop.is_set()
