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
import time
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec

from ringleader import __version__
from ringleader.consensus.message import Message
from ringleader.errors import LogDamagedError, RingleaderError, SettingError, StorageError
from ringleader.limits import (
    ATTEND_PERIOD_S,
    CELL_GROUP,
    CLAIM_PERIOD_S,
    DISK_SILENT_S,
    DRAIN_SECONDS_MAX,
    ROUND_TRIP_PERIOD_S,
    SHARD_GATHER_S,
)
from ringleader.node import tls, views
from ringleader.node.backup.source import Source
from ringleader.node.clock import NodeClock
from ringleader.node.cluster import disks, identity, level
from ringleader.node.cluster.charter import Charter
from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.cluster.disks import Disks
from ringleader.node.cluster.layout import ShardLayout
from ringleader.node.cluster.refetch import Refetch
from ringleader.node.locks import host
from ringleader.node.locks.group import CellMachine, ignore
from ringleader.node.monitor.health import HealthServer, NodeStatus
from ringleader.node.monitor.logs import Logger
from ringleader.node.monitor.metrics import Metrics
from ringleader.node.observer import Observer
from ringleader.node.peers.codec import Request
from ringleader.node.peers.peer import Responder
from ringleader.node.peers.peers import Peers
from ringleader.node.redis.requests import RequestLimits
from ringleader.node.redis.server import ClientSettings, Server
from ringleader.node.shards import rejoin
from ringleader.node.shards.pacer import LoopPacer
from ringleader.node.shards.patience import Patience
from ringleader.node.shards.rejoin import Pair, Rejoining, Returning
from ringleader.node.shards.replica import ShardTransport, driver_of
from ringleader.node.shards.router import Router
from ringleader.node.shards.routing import Topology
from ringleader.node.shards.shard import Shard
from ringleader.node.start import listen
from ringleader.node.store import commands
from ringleader.node.store.keys import sweeping
from ringleader.node.store.store import Store
from ringleader.node.work import Work
from ringleader.storage import durable
from ringleader.storage.directory import Directory
from ringleader.storage.wal import Wal

#: A new node logs that it waits for its peers only after this time.
WAITS_QUIETLY_S = 3.0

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
        self.config = config
        self.own = config.node(name)
        self.name = name
        self.dc = self.own.dc
        self.directory = directory
        self.logger = logger
        self.layout = config.layout
        #: The consensus groups of this node, by number: its shards, and the lock service's cell.
        self.specs = {spec.number: spec for spec in config.groups_of(name)}
        alone = self._lonely() is not None
        self.clock = NodeClock(config.tick_ms / 1000, nodes=len(config.nodes), leads_alone=alone)
        self.started_s = time.time()
        self.ready = False
        self.failed: str | None = None
        self.timing_warning: str | None = None
        self.disk_warning: str | None = None
        self.sync_count = 0
        self.sync_seconds = 0.0
        self.loop = asyncio.get_running_loop()
        config.check_identity(directory, name)
        charter = Charter(directory, config.cell.replicas if config.cell else ())
        for words in durable.tighten(durable.everything(directory, directory / "log")):
            logger.warning("permissions of the data directory", advice=words)
        self.refetch = Refetch(directory, anew=refetch)
        if refetch:
            self._begin_anew(has_cell=charter.is_founded)
        charter.incarnation = self.refetch.incarnation
        if (kept := self.refetch.put_log_aside()) is not None:
            self.logger.warning("moved the old log aside", kept=str(kept))
        #: Decides which formats may be written and sent: `level.in_force`.
        self.level = identity.level(directory)
        if self.refetch.incarnation:
            # The data comes from other nodes: a new directory does not mean a new cluster.
            self.level.made_at = level.FIRST
        self.disks = Disks(
            directory,
            name,
            [spec.replicas for spec in self.layout.of(name)],
            self.refetch,
            cell=charter.replicas,
            remembers=self.level.made_at > level.FIRST,
            is_new=is_new,
            on_word=self._on_word,
        )
        #: Messages about disks that were logged already.
        self._said: set[str] = set()
        self.metrics = Metrics(self.status)
        self.metrics.know({node.name: node.dc for node in config.nodes})
        self.health = HealthServer(self.status, self.metrics.page)
        self.contexts = tls.Contexts.of(config.tls)
        self.peers = Peers(
            config,
            name,
            self.loop,
            self._on_messages,
            self._on_requests,
            on_data=self._on_data,
            on_peer=self._on_peer,
            on_call=self._schedule_turn,
            work=Work(self.loop.call_soon, self._schedule_turn),
            level=self.level,
            disks=self.disks,
            queue_bytes_max=config.limits.peer_queue_bytes_max,
            server_ssl=self.contexts.peers,
            client_ssl=self.contexts.dial,
            verify_names=config.tls.peers,
        )
        self.peers.charter = charter
        self.peers.clock = self.clock
        self.peers.on_slower = self._bear_bulk
        self.locks = host.Host(config, charter, self.peers, logger, self._schedule_turn)
        self.router = Router(
            name,
            [shard.replicas for shard in self.layout.shards],
            self.layout.shard_of_slot,
            commands,
            self.peers,
            self.clock,
            config.limits.patience_ms / 1000,
            self.peers.work,
            self.level,
        )
        self.observer = Observer(config, logger, self.router, self.peers)
        self._dirty: list[Shard] = []
        #: Shards to flush after `SHARD_GATHER_S`.
        self._late: set[Shard] = set()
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
                config.identity().of_log(name, self.refetch.incarnation),
                manual=True,
                on_failure=self._on_storage_failure,
                on_pressure=self._on_pressure,
                has_begun=begun is not None and begun >= self.refetch.incarnation,
            )
            on_step("reading and checking the log")
            try:
                self.wal.load()
            except StorageError as error:
                named = str(directory) in str(error)
                said = str(error) if named else f"{directory / 'log'}: {error}"
                if isinstance(error, LogDamagedError):
                    raise LogDamagedError(f"{said}.  {self._cure()}") from error
                if named:
                    raise
                raise StorageError(said) from error
            # Before this node votes or acknowledges anything.
            identity.note_log(directory, self.refetch.incarnation)
            self.shards: list[Shard] = []
            #: The shards and the cell, by number, as far as they have begun.
            self.groups: dict[int, Shard] = {}
            self.clock.drivers.append(Patience(self.groups, self.wal, config.tick_ms))
            self._rejoining: list[Returning] = []
            if self.wal.groups and self.disks.part == disks.NEW and not self.disks.restored:
                self.disks.join()  # meanwhile, a release without disk ids has used this directory
            on_step("loading the data into memory")
            self._take_part(self.specs.values())
            self._follow_disks()
        except BaseException:
            self.disk.close()
            raise
        self.backups = Source(self.groups, self.locks, self.disks.restored)
        bounds = config.limits
        self.server = Server(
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
                patience_s=bounds.patience_ms / 1000,
                unanswered_max=bounds.client_pending_max,
                output_bytes_max=bounds.client_output_bytes_max,
                idle_s_max=bounds.client_idle_s_max,
                requests=RequestLimits(
                    bounds.command_args_max, bounds.value_bytes_max, bounds.command_bytes_max
                ),
            ),
            self.router,
            self,
            logger=logger,
        )

    # --- assembly -------------------------------------------------------------------------------

    def _is_protected(self) -> bool:
        """Whether to serve only clients on this machine, because no password is set.  Clusters
        that are older than protected mode do not have it."""
        is_new = level.is_new_cluster(self.level, self.peers.abouts())
        return self.config.protected_mode and is_new

    def _begin_anew(self, *, has_cell: bool) -> None:
        """Fetch all groups from their other replicas.  For a later cell, `Charter` decides."""
        if (lonely := self._lonely()) is not None:
            raise SettingError(
                f"{self.name} cannot fetch {lonely}: it has no other replicas; restore the "
                "cluster from a backup"
            )
        self.refetch.begin(number for number in self.specs if has_cell or number != CELL_GROUP)
        self.logger.warning("fetching all shards from the other replicas")

    def _lonely(self) -> str | None:
        """A group without other replicas, or None."""
        for number, spec in self.specs.items():
            if len(spec.replicas) < 2:
                return "the lock service" if number == CELL_GROUP else f"shard {number}"
        return None

    def _cure(self) -> str:
        """What to do when the log is damaged."""
        if self._lonely() is not None:
            return "Restore the cluster from a backup: no other node has this node's data"
        return "Start this node with --refetch: it fetches all data from the other replicas"

    def _on_word(self) -> None:
        self.loop.call_soon(self._follow_disks)

    def _follow_disks(self) -> None:
        """Join all shards as soon as it is certain that this node lost no data, and log which nodes
        did."""
        if self._stopping:
            return
        if self.disks.part == disks.NEW and self.failed is None and not self._doubts():
            try:
                self.disks.join()
            except (OSError, RingleaderError) as error:
                self._on_storage_failure(StorageError(f"{self.directory}: {error}"))
                return
            self._take_part(self.specs.values())
            self.router.remark = ""
            self.peers.announce()
            self._schedule_turn()
        is_certain = self.disks.part == disks.LOST or time.time() > self.started_s + WAITS_QUIETLY_S
        if self.disks.part in (disks.NEW, disks.LOST) and is_certain:
            self._say("this node takes part in no shard", self.name, str(self.waiting))
            self.router.remark = f"; {self.name} itself takes part in no shard: see its status"
        elif self.disks.part == disks.MEMBER and (accusers := self.disks.accusers):
            who = " and ".join(accusers)
            why = f"{who} saw another disk under its name: data that only that disk had is lost"
            self._say("this node lost its data", self.name, why)
        for peer in self.disks.strangers:
            self._say(
                "a peer lost its disk",
                peer,
                "its votes do not count: mount its old disk, or start it with --refetch",
            )

    def _say(self, event: str, who: str, why: str) -> None:
        if (said := f"{event} {who}") not in self._said:
            self._said.add(said)
            self.logger.error(event, who=who, why=why)

    def _doubts(self) -> list[str]:
        return self.disks.doubts(self.peers.abouts(), self.peers.tried)

    @property
    def waiting(self) -> str | None:
        """Why this node does not take part in all its shards, and what to do; None if it does."""
        if self.disks.part == disks.MEMBER:
            return None
        why = self.disks.why(self._doubts(), self._cure())
        fetched = [self.specs[each.number] for each in self._rejoining]
        lacks = rejoin.lacking(self.name, fetched, self.peers.is_whole)
        return f"{why}; {rejoin.in_words(lacks)}" if lacks else why

    def _take_part(self, specs: Iterable[ShardLayout]) -> None:
        """Start these replicas, or fetch them from the others."""
        if self.disks.part in (disks.NEW, disks.LOST):
            return
        logged = set(self.wal.groups)
        for spec in specs:
            if spec.number == CELL_GROUP and not self.locks.charter.is_founded:
                continue
            if spec.number not in self.refetch.shards:
                self._begin(spec, spec.replicas)
            elif len(spec.replicas) == 2:
                self._rejoin_pair(spec, has_begun=spec.number in logged)
            elif spec.number in logged:
                self._begin(spec, ())
                self._rejoin(spec, rejoin.JOIN)
            else:
                self._rejoin(spec, rejoin.LEAVE)

    def _found_cell(self) -> None:
        try:
            is_new = self.locks.found(self.refetch)
        except (OSError, RingleaderError) as error:
            self._say("cannot record the lock service", self.name, str(error))
            return
        if is_new and self.locks.is_replica:
            self._take_part([self.specs[CELL_GROUP]])

    def _rejoin(self, spec: ShardLayout, wish: bytes) -> None:
        self._rejoining.append(
            Rejoining(
                spec.number,
                wish,
                [name for name in spec.replicas if name != self.name],
                self.peers.call,
                self.peers.connected,
                self._on_left,
                self._on_joined,
            )
        )

    def _on_left(self, number: int) -> None:
        self._begin(self.specs[number], ())
        self.logger.info("rebuilding shard from other replicas", shard=number)

    def _on_joined(self, number: int) -> None:
        try:
            self.refetch.end(number)
        except StorageError as error:  # after a restart, the shard is fetched again
            self.logger.error("cannot record that the shard was rebuilt", error=str(error))
        self._rejoining = [each for each in self._rejoining if not each.is_done]
        self.logger.info("rebuilt shard from other replicas", shard=number)

    def _rejoin_pair(self, spec: ShardLayout, *, has_begun: bool) -> None:
        def begin(number: int) -> Shard:
            return self._begin(spec, spec.replicas)

        is_whole = self.peers.is_whole
        (other,) = (name for name in spec.replicas if name != self.name)
        shard = begin(spec.number) if has_begun else None
        self._rejoining.append(
            Pair(spec.number, shard, other, self.peers.call, is_whole, begin, self._on_joined)
        )

    def _begin(self, spec: ShardLayout, members: Sequence[str]) -> Shard:
        """Start a replica.  `members` is its group until the log says otherwise."""
        number, is_cell = spec.number, spec.number == CELL_GROUP
        most = self.config.limits.client_output_bytes_max
        machine = CellMachine() if is_cell else Store(lambda: self.level.in_force, most)
        transport = self.locks if is_cell else ShardTransport(self.peers, number)
        storage = self.wal.group(number)
        driver = driver_of(
            self.config, self.name, spec, members, storage, transport, machine, self.pacer
        )
        self.clock.drivers.append(driver)
        shard = self.groups[number] = Shard(
            number,
            driver,
            machine,
            self.clock,
            on_dirty=self._on_dirty,
            on_refused=ignore if is_cell else self.router.refused,
            on_unknown=ignore if is_cell else self.router.unknown,
            meter=None if is_cell else self.metrics,
        )
        if is_cell:
            self.locks.begin(shard)
        else:
            self.shards.append(shard)
            self.shards.sort(key=attrgetter("number"))
            self.router.shards[number] = shard
        return shard

    async def start(self) -> None:
        """Listen, connect to peers, and join the shards."""
        self.loop.add_reader(self.disk.fileno(), self._on_disk)
        await listen(self.own, "peer_port", self.peers.start())
        await listen(self.own, "http_port", self.health.start(self.own.listen, self.own.http_port))
        await listen(self.own, "port", self.server.start())
        await listen(self.own, "second_port", self.server.open_second(self.own.second_port))
        await listen(self.own, "locks_port", self.locks.start(self.contexts.locks))
        self.observer.start(self.disk.path)
        self._every(self.config.tick_ms / 1000, self._tick)
        self._every(ATTEND_PERIOD_S, self._attend)
        self._every(host.PERIOD_S, self.locks.attend)
        self._every(CLAIM_PERIOD_S, self._claim)
        self._every(rejoin.PERIOD_S, self._step_rejoining)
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
        self.peers.drain()
        self.locks.port.stop()
        await self.server.drain()
        await self._hand_over()
        await self.server.stop()
        # Turns go on until no more requests can arrive, so that every accepted one is answered.
        await self.peers.stop()
        self._stopping = True
        for timer in self._timers:
            timer.cancel()
        self.observer.stop()
        await self.health.stop()
        self.pacer.close()
        self.loop.remove_reader(self.disk.fileno())
        self.disk.close()

    async def _hand_over(self) -> None:
        """Hand over each shard that this node leads, if another node can lead it."""
        deadline_s = self.loop.time() + DRAIN_SECONDS_MAX
        again_s = 2 * self.config.election_ms / 1000
        due_s: dict[Shard, float] = {}
        while (now_s := self.loop.time()) < deadline_s:
            led = [each for each in self.groups.values() if each.leads and each.failed is None]
            heirs = {shard: self._heir(shard) for shard in led}
            if not any(heirs.values()):
                return
            for shard, heir in heirs.items():
                if heir is not None and now_s >= due_s.get(shard, 0.0):
                    due_s[shard] = now_s + again_s
                    with contextlib.suppress(RingleaderError):  # no longer the leader
                        shard.transfer(heir)
            self._schedule_turn()
            await asyncio.sleep(self.config.tick_ms / 1000)

    def _heir(self, shard: Shard) -> str | None:
        """The next leader.  Nodes that are unreachable or stopping are left out."""
        peers = self.peers
        return shard.heir(
            name
            for name in self.specs[shard.number].replicas  # the most preferred comes first
            if peers.connected(name) and not peers.silent(name) and not peers.draining(name)
        )

    # --- a turn ---------------------------------------------------------------------------------

    def _on_dirty(self, shard: Shard) -> None:
        self._dirty.append(shard)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        if not self._turn_due:
            self._turn_due = True
            self.loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Propose, write and send everything that has queued up; see the module docstring."""
        if self._stopping:
            return
        if (cell := self.locks.cell) is not None:
            self._try(cell.turn)
        self._turn_due = False
        if self._dirty:
            dirty, self._dirty = self._dirty, []
            for shard in dirty:
                self._try(self._propose, shard)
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

    def _propose(self, shard: Shard) -> None:
        if shard.flush() and shard not in self._late:
            self._late.add(shard)
            self.loop.call_later(SHARD_GATHER_S, self._flush_late, shard)

    def _flush_late(self, shard: Shard) -> None:
        self._late.discard(shard)
        self._on_dirty(shard)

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
        by_shard: dict[int, list[Message]] = {}
        for number, message in messages:
            by_shard.setdefault(number, []).append(message)
        for number, together in by_shard.items():
            if (shard := self.groups.get(number)) is not None:
                shard.receive(together)
        self._schedule_turn()

    def _on_requests(self, peer: str, requests: Sequence[Request], respond: Responder) -> None:
        for request in requests:
            if request.args and request.args[0] in rejoin.REQUESTS:
                shard = self.groups.get(request.shard)
                replicas = self.specs[request.shard].replicas if shard else ()
                rejoin.serve(shard, replicas, peer, request, respond)
        self.router.serve(
            [each for each in requests if not each.args or each.args[0] not in rejoin.REQUESTS],
            respond,
        )
        self._schedule_turn()

    # --- periodic work --------------------------------------------------------------------------

    def _attend(self) -> None:
        jumped_ms = self.clock.follow()
        if jumped_ms:
            self.logger.warning("the system's clock has jumped", ms=round(jumped_ms))
        self._watch_disk()
        self.backups.attend()
        self.router.work.add(sweeping())
        used_bytes = 0
        self.router.expiry.attend(self.shards)
        for shard in self.shards:
            shard.attend(expires=False)
            shard.end_waits(self.router.patience_s)
            shard.count_reads()
            used_bytes += shard.machine.size
            shard.bound_log()
            if shard.failed is not None:
                self.router.lose(shard)
        limit_bytes = self.config.limits.memory_bytes_max
        self.router.is_full = 0 < limit_bytes <= used_bytes
        self.observer.attend(self.groups, is_ready=self.ready, hangs=bool(self.disk_warning))

    @property
    def disk_silent_s(self) -> float:
        """Seconds for which the disk has had work and completed none of it."""
        ticks = max((shard.disk_silent_ticks for shard in self.groups.values()), default=0)
        return float(ticks * self.config.tick_ms / 1000)

    def _watch_disk(self) -> None:
        silent_s = self.disk_silent_s
        if silent_s >= max(DISK_SILENT_S, self.config.election_ms / 1000):
            words = f"the disk has not answered for {silent_s:.0f} s: {self.disk.path}"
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
            return
        with contextlib.suppress(msgspec.DecodeError):
            self.router.learn_claims(peer, decode_claims(data))

    def _on_peer(self, peer: str, is_connected: bool) -> None:
        if is_connected:
            self._claim()
            self._begin_at_newest_level()
            self._learn_age()
            with contextlib.suppress(OSError, RingleaderError):  # `_found_cell` tries again
                self.locks.charter.hear(self.peers.abouts())

    def _learn_age(self) -> None:
        """Remember that the cluster is older than this directory: one day, nobody else may know."""
        if not self.level.is_old and not level.is_new_cluster(self.level, self.peers.abouts()):
            with contextlib.suppress(OSError, RingleaderError):  # then at the next connection
                identity.note_old(self.directory)
                self.level.is_old = True
                self.peers.announce()

    def _begin_at_newest_level(self) -> None:
        """In a new cluster, raise the level without an operator."""
        to = level.founding(self.level, self.peers.abouts())
        if to > self.level.in_force:
            for why in self.raise_level(to):
                self.logger.warning("the level cannot rise", to=to, why=why)

    def raise_level(self, to: int) -> list[str]:
        """Put a level in force in the whole cluster.  Returns the reasons why that is not possible
        now, or [].

        If this level or a higher one is in force already, nothing happens.
        """
        if to <= self.level.in_force:
            return []
        if reasons := level.missing(to, self.peers.abouts()):
            return reasons
        try:
            self.peers.raise_level(to)
        except (OSError, RingleaderError) as error:
            return [f"{self.name} cannot record it: {error}"]
        return []

    def _step_rejoining(self) -> None:
        self._follow_disks()
        self._found_cell()
        for each in list(self._rejoining):
            each.step()
            self._schedule_turn()

    def _follow_round_trips(self) -> None:
        """Lengthen the election timeout if the measured round trips require it."""
        config, peers = self.config, self.peers
        measured = {peer: ms for peer in peers.names if (ms := peers.rtt_ms(peer)) is not None}
        advisable_ms = config.advisable_election_ms(self.name, measured)
        slack_ticks = max(0, advisable_ms - config.election_ms) // config.tick_ms
        for shard in self.groups.values():
            shard.bear_delays(slack_ticks)
        self._bear_bulk("")
        warning = config.timing_warning(self.name, measured)
        if warning is not None and self.timing_warning is None:
            self.logger.warning(warning)
        self.timing_warning = warning
        if self.wal.idle:
            self.wal.mark()

    def _bear_bulk(self, sender: str) -> None:
        for shard in self.groups.values():
            shard.bear_bulk(sender, self.peers.bulk_ms // self.config.tick_ms)

    def _on_pressure(self, number: int) -> None:
        shard = self.groups.get(number)
        if shard is not None and shard.failed is None:
            shard.take_snapshot()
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
            level=self.level.in_force,
            ready=self.ready,
            failed=self.failed,
        )

    def status(self) -> NodeStatus:
        """The node's status, as plain values."""
        service = self.server.service
        return self.observer.status() | NodeStatus(
            name=self.name,
            dc=self.dc,
            pid=os.getpid(),
            version=__version__,
            level=self.level.in_force,
            knows=level.NEWEST,
            host=self.own.host,
            port=self.own.port,
            started=self.started_s,
            ready=self.ready,
            failed=self.failed,
            waiting=self.waiting,
            consensus=self.config.consensus,
            shards=[views.shard_status(shard) for shard in self.shards],
            locks=self.locks.status(),
            peers={peer["name"]: peer for peer in self.peers.status()},
            clients=views.clients(service),
            wal={
                "batches": self.wal.batch_count,
                "bytes": self.wal.written_bytes,
                "syncs": self.sync_count,
                "sync_seconds": self.sync_seconds,
                "segments": self.wal.segment_count,
            },
            refused={
                "client: no RESP": service.protocol_errors,
                **{f"peer: {reason}": count for reason, count in self.peers.refused.items()},
            },
            clock_ahead_s=self.clock.behind_ms / 1000,
            timing_warning=self.clock.warning or self.timing_warning,
            disk_warning=self.disk_warning,
            disk_silent_s=self.disk_silent_s,
        )
