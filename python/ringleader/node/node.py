"""A node: its shards on one disk, its peers, its clients, and the turn that connects them.

Everything runs on one event loop.  One iteration of the loop first takes in all commands, messages
and finished disk writes.  Then one *turn* does the work that follows from them:

    1  each shard with new commands proposes them, as one batch
    2  each peer gets one frame: the way to a follower's disk is longer than the way to the own disk
    3  the write-ahead log writes the records of all shards: one append, one sync
    4  each client gets one write with all its replies

Time is counted in ticks of a clock that also runs while the process is stopped.  Before a node
relies on a lease, it counts all ticks that have passed.  So a node that was stopped for a while
knows that its lease has expired.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from ringleader import __version__
from ringleader.consensus.message import Message
from ringleader.errors import FormatError, LogDamagedError, RingleaderError, StorageError
from ringleader.limits import (
    CELL_GROUP,
    CLAIM_PERIOD_S,
    DISK_SILENT_S,
    POLL_PERIOD_S,
    ROUND_TRIP_PERIOD_S,
    SHARD_GATHER_S,
)
from ringleader.node import views
from ringleader.node.backup.source import BackupSource
from ringleader.node.console import locks as console_locks
from ringleader.node.console.site import Console
from ringleader.runtime import agent_host
from ringleader.runtime.admission import Admission
from ringleader.runtime.agent_host import AgentHost
from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.base.pacer import LoopPacer
from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.config import outline
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.datadir import identity, level
from ringleader.runtime.groups import quiescence, rejoin
from ringleader.runtime.groups.repair import RepairMonitor
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.router import Router
from ringleader.runtime.groups.routing import Topology
from ringleader.runtime.membership import agent, standalone
from ringleader.runtime.membership.admin_server import AdminServer
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.moves.throttle import ThrottledSender
from ringleader.runtime.monitor import verdict
from ringleader.runtime.monitor.health import LocalNodeStatus, ShardStatus, node_state
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.monitor.leaders import group_label
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.monitor.scrub import Scrubber
from ringleader.runtime.monitor.state import NodeState, ReplicaStates
from ringleader.runtime.net import tls
from ringleader.runtime.observer import NodeObserver
from ringleader.runtime.peers.auth import Credentials
from ringleader.runtime.peers.codec import PeerRequest
from ringleader.runtime.peers.peer import Responder
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.registry import ReplicaRegistry
from ringleader.runtime.start import listen
from ringleader.services.locks.hosting import service as host
from ringleader.services.store.machine import commands
from ringleader.services.store.machine.keys import sweeping
from ringleader.services.store.redis.requests import RequestLimits
from ringleader.services.store.redis.server import ClientSettings, RedisServer
from ringleader.storage.directory import Directory
from ringleader.storage.wal import Wal

encode_claims = msgspec.msgpack.Encoder().encode
decode_claims = msgspec.msgpack.Decoder(list[tuple[int, int]]).decode


class Node:
    """See the module docstring.

    Args:
        config: the cluster.
        name: this node's name in the cluster.
        directory: the data directory; created if missing.
        logger: the node's log.
        refetch: move the log aside, and fetch all data from the other replicas (`rejoin`).
        is_new: the operator asserts that this node never held data (`disks`).
        on_step: is told each step that may take long.

    Raises:
        SettingError: `refetch` is set, but there are no other replicas to fetch from.
        ConfigError: the cluster has no node of this name.
        StorageError: the directory is in use by another process, belongs to another node or
            cluster, is damaged, or is missing.
    """

    def __init__(
        self,
        config: ClusterConfig,
        name: str,
        directory: Path,
        logger: Logger,
        *,
        refetch: bool = False,
        is_new: bool = False,
        on_step: Callable[[str], None] = lambda step: None,
    ) -> None:
        self.admission = admission = Admission(
            config, name, directory, logger, refetch=refetch, is_new=is_new
        )
        #: The settings as they were last read.  Their certificates and passwords are in use.
        self.loaded = config
        #: The settings in force: those given, with the newest cluster map.
        self.config = config = admission.config
        self.own = config.node(name)
        self.name = name
        self.dc = self.own.dc
        self.directory = directory
        self.logger = logger
        alone = admission.lonely() is not None
        self.clock = NodeClock(config.tick_ms / 1000, nodes=len(config.nodes), leads_alone=alone)
        self.ready = False
        self.failed: str | None = None
        self.timing_warning: str | None = None
        self.disk_warning: str | None = None
        self.sync_count = 0
        self.sync_seconds = 0.0
        self.loop = asyncio.get_running_loop()
        #: Decides which formats may be written and sent: `level.active`.
        self.level = admission.level
        lock_membership, incarnation = admission.lock_membership, admission.refetch.incarnation
        self.metrics = Metrics(self.status)
        self.metrics.set_datacenters({node.name: node.dc for node in config.nodes})
        self.health = HealthServer(
            self.status, self.metrics.page, layout=lambda: outline.encode(self.config)
        )
        self.contexts = tls.TlsContexts.of(config.tls)
        self.peers = Peers(
            config,
            name,
            self.loop,
            self._on_messages,
            self._on_requests,
            on_data=self._on_data,
            on_peer=self._on_peer,
            on_call=self._schedule_turn,
            scheduler=Scheduler(self.loop.call_soon, self._schedule_turn),
            level=self.level,
            disks=admission.disks,
            credentials=Credentials.of(config, directory, refetches=bool(incarnation)),
            queue_bytes_max=config.limits.peer_queue_bytes_max,
            server_ssl=self.contexts.peers,
            client_ssl=self.contexts.dial,
            verify_names=config.tls.peers,
        )
        self.peers.dials_back = True
        self.peers.lock_membership = lock_membership
        self.peers.clock = self.clock
        self.peers.on_bulk_frame = self._bear_bulk
        self.locks = host.LockService(
            config, lock_membership, self.peers, logger, self._schedule_turn
        )
        self.router = Router(
            name,
            [shard.replicas for shard in config.layout.shards],
            config.layout.shard_of_slot,
            commands,
            self.peers,
            self.clock,
            config.limits.patience_ms / 1000,
            self.peers.scheduler,
            self.level,
        )
        self.observer = NodeObserver(config, logger, self.router, self.peers)
        self._dirty: list[Replica] = []
        #: Shards to flush after `SHARD_GATHER_S`.
        self._late: set[Replica] = set()
        #: Shards that hold old log segments and cannot take snapshots; each is logged once.
        self._stuck: set[int] = set()
        self._turn_due = False
        self._timers: list[asyncio.TimerHandle] = []
        self._stopping = False
        self.pacer = LoopPacer(self.loop, self._try, self._schedule_turn)
        begun = identity.log_incarnation(directory)
        self.disk = Directory(directory / "log")
        self.disk.observe = self._on_sync
        try:
            self.wal = Wal(
                self.disk,
                config.identity().log_identity(name, incarnation),
                manual=True,
                on_failure=self._on_storage_failure,
                on_pressure=self._on_pressure,
                has_begun=begun is not None and begun >= incarnation,
            )
            on_step("reading and checking the log")
            try:
                self.wal.load()
            except StorageError as error:
                named = str(directory) in str(error)
                said = str(error) if named else f"{directory / 'log'}: {error}"
                if isinstance(error, LogDamagedError):
                    raise LogDamagedError(f"{said}.  {admission.cure()}") from error
                if named:
                    raise
                raise StorageError(said) from error
            # Before this node votes or acknowledges anything.
            identity.record_log(directory, incarnation)
            self.groups = ReplicaRegistry(
                config,
                self.wal,
                self.clock,
                self.peers,
                self.router,
                self.locks,
                self.pacer,
                self.metrics,
                self._on_dirty,
            )
            repairs = RepairMonitor(
                self.groups.running, self.peers.level, logger, group_label, config.tick_ms
            )
            self.clock.drivers.append(repairs)
            self.shards = self.groups.shards
            self.scrubber = Scrubber(self.disk, self.wal.identity.tag)
            self.backups = BackupSource(self.groups.serving, self.locks, admission.disks.restored)
            self.server = self._server()
            self.agent_host = AgentHost(
                admission, self.groups, self._use, self._schedule_turn, self._state
            )
            self.admin_server = AdminServer(
                self.peers,
                self.agent_host.agent,
                self.contexts.dial,
                lambda: standalone.settings(self.loaded, directory),
                self.agent_host.enter,
            )
            self.snapshot_sender = ThrottledSender(self.peers, self.metrics.write_counts)
            self.console = Console(self)
            self.health.console = self.console.route
            on_step("loading the data into memory")
            admission.start(self.groups, self._on_storage_failure)
            self.agent_host.start()
        except BaseException:
            self.disk.close()
            raise

    # --- assembly -------------------------------------------------------------------------------

    def _server(self) -> RedisServer:
        config, bounds = self.config, self.config.limits
        return RedisServer(
            ClientSettings(
                host=self.own.listen,
                port=self.own.port,
                password=config.password,
                second_password=config.second_password,
                is_protected=self._is_protected,
                tls=self.contexts.clients,
                readonly_lag_s=config.readonly_bound_ms / 1000,
                clients_max=bounds.clients_max,
                clients_bytes_max=bounds.clients_bytes_max,
                command_timeout_s=bounds.patience_ms / 1000,
                unanswered_max=bounds.client_pending_max,
                output_bytes_max=bounds.client_output_bytes_max,
                idle_s_max=bounds.client_idle_s_max,
                requests=RequestLimits(
                    bounds.command_args_max, bounds.value_bytes_max, bounds.command_bytes_max
                ),
            ),
            self.router,
            self,
            logger=self.logger,
        )

    def _is_protected(self) -> bool:
        """Whether to serve only clients on this machine, because no password is set.  Clusters
        that are older than protected mode do not have it."""
        is_new = level.is_new_cluster(self.level, self.peers.abouts())
        return self.config.protected_mode and is_new

    def _use(self, map: ClusterMap, config: ClusterConfig) -> None:
        """Hand a cluster map to all parts of the node."""
        self.config = self.groups.config = config
        self.dc = config.node(self.name).dc
        self.admission.use(map, config)
        ids = {name: node.disk_id for name, node in map.nodes.items()}
        self.peers.use(
            config, epoch=map.epoch, disks=ids, removed=map.removed, admin_key=map.head.admin_key
        )
        self.peers.auth.credentials.set_key(map.head.key)
        shards, table = config.layout.shards, config.layout.shard_of_slot
        self.router.use_map([it.replicas for it in shards], table, [it.generation for it in shards])
        self.clock.set_nodes(map.nodes, leads_alone=self.admission.lonely() is not None)
        cell = map.groups.get(CELL_GROUP)
        coming = cell.move.target.node if cell and cell.move and cell.move.target else ""
        founded = map.head.cell_initial_members
        has_moved = cell is not None and (
            cell.next_replica_id > 1 or len(cell.replicas) < len(founded)
        )
        self.locks.use(config, coming, has_moved=has_moved)
        self.observer.use(config)
        self.metrics.set_datacenters({node.name: node.dc for node in config.nodes})
        self.server.state.redirects.use(config)
        self.snapshot_sender.use(map)
        if self.admission.has_adopted_map:
            self.admin_server.use(map, config)

    @property
    def waiting(self) -> str | None:
        """As `Admission.waiting`."""
        return self.admission.waiting

    async def start(self) -> None:
        """Listen, connect to peers, and join the shards."""
        self.loop.add_reader(self.disk.fileno(), self._on_disk)
        await listen(self.own, "peer_port", self.peers.start())
        await listen(self.own, "http_port", self.health.start(self.own.listen, self.own.http_port))
        await listen(self.own, "port", self.server.start())
        await listen(
            self.own, "second_port", self.server.listen_on_second_port(self.own.second_port)
        )
        await listen(self.own, "locks_port", self.locks.start(self.contexts.locks))
        self.observer.start(self.disk.path)
        self.scrubber.start()
        self._every(self.config.tick_ms / 1000, self._tick)
        self._every(POLL_PERIOD_S, self._poll)
        self._every(host.PERIOD_S, self.locks.poll)
        self._every(CLAIM_PERIOD_S, self._claim)
        self._every(rejoin.PERIOD_S, self.admission.step)
        self._every(agent.PERIOD_S, self.agent_host.tick)
        self._every(agent.REPORT_PERIOD_S, self._inspect)
        self._every(ROUND_TRIP_PERIOD_S, self._follow_round_trips)
        self._begin_at_newest_level()
        self.ready = True

    def _every(self, period_s: float, call: Callable[[], None]) -> None:
        place = len(self._timers)

        def run() -> None:
            if not self._stopping:
                self._timers[place] = self.loop.call_later(period_s, run)
                call()

        self._timers.append(self.loop.call_later(period_s, run))

    async def stop(self) -> None:
        """Hand over leadership, answer pending commands, and close everything."""
        self.ready = False
        self.router.is_removed = self.agent_host.removed.is_set()
        self.peers.drain()
        self.locks.stop()
        await self.server.drain()
        await self.groups.hand_over(self._schedule_turn)
        await self.server.stop()
        # Turns go on until no more requests can arrive, so that every accepted one is answered.
        await self.peers.stop()
        self._stopping = self.admission.is_over = True
        self.admin_server.close()
        await self.agent_host.close()
        for timer in self._timers:
            timer.cancel()
        self.observer.stop()
        self.scrubber.stop()
        await self.health.stop()
        self.console.close()
        self.pacer.close()
        self.loop.remove_reader(self.disk.fileno())
        self.disk.close()

    # --- a turn ---------------------------------------------------------------------------------

    def _on_dirty(self, replica: Replica) -> None:
        self._dirty.append(replica)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        if not self._turn_due:
            self._turn_due = True
            self.loop.call_soon(self._turn)

    wake = _schedule_turn

    def _turn(self) -> None:
        """Propose, write and send everything that has queued up; see the module docstring."""
        if self._stopping:
            return
        if (cell := self.locks.cell) is not None:
            self._try(cell.turn)
        self._turn_due = False
        if self._dirty:
            dirty, self._dirty = self._dirty, []
            for replica in dirty:
                self._try(self._propose, replica)
        self._try(self.peers.flush)
        self._try(self.wal.flush)
        self._try(self.peers.flush)  # messages that waited only for earlier writes
        self._try(self.server.flush)
        if cell is not None:
            self._try(cell.flush)

    def _try(self, step: Callable[..., object], *args: object) -> None:
        """Run one step of a turn.  An error in it must not prevent the other steps.  If the log
        failed, it has reported that already."""
        try:
            step(*args)
        except Exception as error:
            self.loop.call_exception_handler(
                {"message": f"a step of a turn failed: {error!r}", "exception": error}
            )

    def _propose(self, replica: Replica) -> None:
        if replica.flush() and replica not in self._late:
            self._late.add(replica)
            self.loop.call_later(SHARD_GATHER_S, self._flush_late, replica)

    def _flush_late(self, replica: Replica) -> None:
        self._late.discard(replica)
        self._on_dirty(replica)

    def _tick(self) -> None:
        self.observer.turns.beat()
        self.clock.catch_up()
        self.router.tick()
        self._schedule_turn()

    def _on_disk(self) -> None:
        self._turn_due = True  # it follows at once
        self._try(self.disk.poll)
        self._turn()

    def _on_messages(self, peer: str, messages: Sequence[tuple[int, Message]]) -> None:
        if not self.clock.is_set:
            return  # a message could make it a leader
        self.clock.catch_up()
        self.groups.receive(messages)
        self._schedule_turn()

    def _on_requests(self, peer: str, requests: Sequence[PeerRequest], respond: Responder) -> None:
        for request in requests:
            if request.args and request.args[0] in rejoin.REQUESTS:
                replica = self.groups.serving.get(request.shard)
                replicas = self.groups.spec(request.shard).replicas
                rejoin.serve(replica, replicas, peer, request, respond)
        self.router.serve(
            [each for each in requests if not each.args or each.args[0] not in rejoin.REQUESTS],
            respond,
        )
        self._schedule_turn()

    # --- periodic work --------------------------------------------------------------------------

    def _poll(self) -> None:
        jumped_ms = self.clock.slew()
        if jumped_ms:
            self.logger.warning("the system's clock has jumped", ms=round(jumped_ms))
        self._watch_disk()
        self.backups.poll()
        self.snapshot_sender.poll()
        self.server.state.redirects.poll()
        self.router.scheduler.add(sweeping())
        self.router.expiry.poll(self.shards)
        changed, sizes = self.groups.changed(), self.groups.sizes
        for replica in changed.values():
            if replica.number == CELL_GROUP or replica.is_quiesced:
                continue
            replica.poll(expires=False)
            replica.time_out_commands(self.router.timeout_s)
            replica.report_reads()
            replica.bound_log()
            if replica.failed is not None:
                self.router.remove(replica)
        self.router.is_full = 0 < self.config.limits.memory_bytes_max <= self._data_bytes()
        self.observer.poll(
            changed, sizes.values(), is_ready=self.ready, hangs=bool(self.disk_warning)
        )

    def _data_bytes(self) -> int:
        """Return the size of the data that counts towards `memory_bytes_max`."""
        return sum(self.groups.sizes.values()) - self.groups.sizes.get(CELL_GROUP, 0)

    def _inspect(self) -> None:
        """Log the faults of replicas, and replace damaged snapshots by the state in memory."""
        # Lag is measured between looks, so there must be one even while the agent reports nothing.
        state = NodeState(replicas=self._replica_states())
        self.observer.log_faults(verdict.own_faults(state, self._lagging()))
        self.scrubber.files = self.groups.snapshot_files()
        for number, file in self.scrubber.files.items():
            if file.damage:
                self.groups.running[number].take_snapshot()
        self._schedule_turn()

    def _replica_states(self) -> ReplicaStates:
        return self.agent_host.agent.replica_states(self.groups.drivers())

    def _lagging(self) -> list[int]:
        return verdict.lagging(self.name, self.agent_host.agent.liveness.states().values())

    @property
    def disk_silent_s(self) -> float:
        """Seconds for which the disk has had work and completed none of it."""
        # The writes of a failed replica never end, whatever the disk does.
        working = (replica for replica in self.groups.running.values() if replica.failed is None)
        ticks = max((replica.disk_silent_ticks for replica in working), default=0)
        return max(ticks * self.config.tick_ms / 1000, self.observer.space.silent_s)

    def _watch_disk(self) -> None:
        silent_s = self.disk_silent_s
        if silent_s >= max(DISK_SILENT_S, self.config.election_ms / 1000):
            words = f"the disk has not answered for {silent_s:.0f} s: {self.disk.path}"
            if error := self.observer.space.probe_error:
                words = f"the disk has failed to write for {silent_s:.0f} s: {self.disk.path}"
                words += f": {error}"
            if self.disk_warning is None:
                self.logger.warning(words)
            self.disk_warning = words
        elif self.disk_warning is not None:
            self.disk_warning = None
            self.logger.warning(f"the disk answers again: {self.disk.path}")

    def _claim(self) -> None:
        """Tell all nodes which shards this node leads."""
        claims = encode_claims(self.router.claims())
        for peer in self.peers.names:
            if self.peers.connected(peer):
                self.peers.send_data(peer, claims)
        self._schedule_turn()

    def _on_data(self, peer: str, data: bytes) -> None:
        if data.startswith(host.MARK):
            self.locks.receive(peer, data)
        elif data.startswith(quiescence.MARK):
            with contextlib.suppress(FormatError):
                self.groups.quiescence.receive(peer, data)
            self._schedule_turn()
        elif data.startswith(agent_host.MARK):
            self.agent_host.receive(peer, data)
        elif data.startswith(console_locks.PREFIX):
            self.console.locks.receive(peer, data)
        else:
            with contextlib.suppress(msgspec.DecodeError):
                self.router.learn_claims(peer, decode_claims(data))

    def _on_peer(self, peer: str, is_connected: bool) -> None:
        if is_connected:
            self._claim()
            self._begin_at_newest_level()
            self._learn_age()
            with contextlib.suppress(OSError, RingleaderError):  # `Admission.step` tries again
                self.locks.lock_membership.observe_peers(self.peers.abouts())

    def _learn_age(self) -> None:
        """Remember that the cluster is older than this directory: one day, nobody else may know."""
        if not self.level.is_old and not level.is_new_cluster(self.level, self.peers.abouts()):
            with contextlib.suppress(OSError, RingleaderError):  # then at the next connection
                identity.record_old_cluster(self.directory)
                self.level.is_old = True
                self.peers.announce()

    def _begin_at_newest_level(self) -> None:
        """In a new cluster, raise the level without an operator."""
        to = level.bootstrap_level(self.level, self.peers.abouts())
        if to > self.level.active:
            for why in self.raise_level(to):
                self.logger.warning("the level cannot rise", to=to, why=why)

    def raise_level(self, to: int) -> list[str]:
        """Put a level in force in the whole cluster.  Returns the reasons why that is not possible
        now, or [].

        If this level or a higher one is in force already, nothing happens.
        """
        if to <= self.level.active:
            return []
        if reasons := level.blockers(to, self.peers.abouts()) or self.peers.auth.level_blockers(to):
            return reasons
        try:
            self.peers.raise_level(to)
        except (OSError, RingleaderError) as error:
            return [f"{self.name} cannot record it: {error}"]
        return []

    def _follow_round_trips(self) -> None:
        """Lengthen the election timeout if the measured round trips require it."""
        config, peers = self.config, self.peers
        measured = {peer: ms for peer in peers.names if (ms := peers.rtt_ms(peer)) is not None}
        advisable_ms = config.advisable_election_ms(self.name, measured)
        slack_ticks = max(0, advisable_ms - config.election_ms) // config.tick_ms
        for replica in self.groups.running.values():
            replica.set_election_slack(slack_ticks)
        self._bear_bulk("")
        warning = config.timing_warning(self.name, measured)
        if warning is not None and self.timing_warning is None:
            self.logger.warning(warning)
        self.timing_warning = warning
        if self.wal.idle:
            self.wal.mark()

    def _bear_bulk(self, sender: str) -> None:
        ticks = self.peers.bulk_ms // self.config.tick_ms
        self.groups.quiescence.quiescer.extend_timeout(sender, ticks)
        for replica in self.groups.running.values():
            replica.allow_for_large_frame(sender, ticks)

    def _on_pressure(self, number: int) -> None:
        replica = self.groups.running.get(number)
        if replica is not None and replica.failed is None:
            replica.take_snapshot()
        elif number not in self._stuck:
            self._stuck.add(number)
            self.logger.warning("the log cannot shrink: a shard takes no snapshots", shard=number)

    def _on_storage_failure(self, error: StorageError) -> None:
        if self.failed is None:
            self.failed = str(error)
            self.logger.error(
                "the disk failed: this node acknowledges nothing until it is restarted",
                error=str(error),
            )

    def _on_sync(self, count: int, seconds: float) -> None:
        self.observer.space.note_sync()
        self.sync_count += 1
        self.sync_seconds += seconds
        self.metrics.synced(seconds)

    # --- status ---------------------------------------------------------------------------------

    def topology(self) -> Topology:
        """The cluster, as this node sees it."""
        return views.topology(self.config, self.router, self.peers)

    def info(self) -> dict[str, dict[str, Any]]:
        """The node's sections of INFO."""
        return views.info(
            self.config,
            self.router,
            self.shards,
            self.wal,
            level=self.level.active,
            ready=self.ready,
            failed=self.failed,
        )

    def status(self) -> LocalNodeStatus:
        """The node's status, as plain values."""
        return self.own_status() | LocalNodeStatus(shards=list(self.shard_statuses()))

    def shard_statuses(self) -> Iterator[ShardStatus]:
        """Of each replica.  Turns may pass between two of them."""
        for replica in self.shards.copy():
            if self.groups.running.get(replica.number) is replica:
                yield views.shard_status(
                    replica, self.name, self.groups.spec(replica.number).replicas
                )

    def ask_coordinator(self, request: bytes, respond: Callable[[bytes], None]) -> None:
        """As `Agent.admin`."""
        self.agent_host.enter()
        self.agent_host.agent.admin(request, respond)

    def own_status(self) -> LocalNodeStatus:
        """`status` without the shards."""
        return self._status_with(self._replica_states()) | LocalNodeStatus(lagging=self._lagging())

    def _state(self) -> NodeState:
        """Return the state of the node without its replicas, which the agent adds."""
        return node_state(self._status_with(ReplicaStates()))

    def _status_with(self, replicas: ReplicaStates) -> LocalNodeStatus:
        clients, map = self.server.state, self.agent_host.agent.map
        return self.observer.status() | LocalNodeStatus(
            name=self.name,
            dc=self.dc,
            pid=os.getpid(),
            version=__version__,
            level=self.level.active,
            epoch=self.config.epoch,
            moves=len(list(map.moves())) if map else 0,
            knows=level.NEWEST,
            host=self.own.host,
            port=self.own.port,
            started=self.admission.started_s,
            ready=self.ready,
            failed=self.failed,
            waiting=self.waiting,
            consensus=self.config.consensus,
            data_bytes=self._data_bytes(),
            memory_bytes_max=self.config.limits.memory_bytes_max,
            replica_states=replicas,
            locks=self.locks.status(),
            peers={peer["name"]: peer for peer in self.peers.status()},
            clients=views.clients(clients),
            wal={
                "batches": self.wal.batch_count,
                "bytes": self.wal.written_bytes,
                "syncs": self.sync_count,
                "sync_seconds": self.sync_seconds,
                "segments": self.wal.segment_count,
            },
            refused={
                "client: no RESP": clients.protocol_errors,
                **{f"peer: {reason}": count for reason, count in self.peers.refused.items()},
            },
            clock_ahead_s=self.clock.behind_ms / 1000,
            timing_warning=self.clock.warning or self.timing_warning,
            disk_warning=self.disk_warning,
            disk_silent_s=self.disk_silent_s,
        )
