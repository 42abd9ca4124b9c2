"""The replicas that run on a node: of shards, of the lock service, and of the cluster map."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from bisect import insort
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any

from ringleader.consensus.driver import Driver, StateMachine
from ringleader.consensus.message import Message
from ringleader.consensus.pacing import Pacer
from ringleader.errors import RingleaderError
from ringleader.limits import CELL_GROUP, DRAIN_SECONDS_MAX
from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.datadir.level import MAPPED
from ringleader.runtime.datadir.replica_ids import member
from ringleader.runtime.groups.election_grace import ElectionGrace
from ringleader.runtime.groups.factory import ShardTransport, make_driver
from ringleader.runtime.groups.interfaces import CommandMeter
from ringleader.runtime.groups.quiescence import NodeQuiescence
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.router import Router
from ringleader.runtime.membership.inspector import snapshot_file
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.peers.peers import Peers
from ringleader.services.locks.hosting.group import CellMachine, ignore
from ringleader.services.locks.hosting.service import LockService
from ringleader.services.store.machine.store import Store
from ringleader.services.store.split_log import SplitLog, skip_lease_wait
from ringleader.storage.snapshot import SnapshotFile
from ringleader.storage.wal import Wal


class ReplicaRegistry:
    """Begins and drops replicas, all in one log.  `part` and `agent_host` say which.

    Attributes:
        running: all of them, by number.
        serving: those that clients use: all but the map's.
        shards: those of shards, in order.
        sizes: the bytes of each serving one, as of `changed`.
    """

    def __init__(
        self,
        config: ClusterConfig,
        wal: Wal,
        clock: NodeClock,
        peers: Peers,
        router: Router,
        locks: LockService,
        pacer: Pacer,
        meter: CommandMeter,
        on_dirty: Callable[[Replica], None],
    ) -> None:
        self.config = config
        self.wal = wal
        self.clock = clock
        self.peers = peers
        self.router = router
        self.locks = locks
        self.running: dict[int, Replica] = {}
        self.serving: dict[int, Replica] = {}
        self.shards: list[Replica] = []
        self._pacer = pacer
        self._meter = meter
        self._on_dirty = on_dirty
        self._born: dict[int, SplitLog] = {}
        self.sizes: dict[int, int] = {}
        self._awake: set[int] = set()
        self.quiescence = NodeQuiescence(
            clock,
            config.election_ticks,
            config.heartbeat_ticks,
            secrets.randbits(62),
            peers.send_data,
            lambda: peers.level.active >= MAPPED and wal.failed is None,
        )
        clock.drivers += [ElectionGrace(self.running, wal, config.tick_ms), self.quiescence]

    def spec(self, number: int) -> ShardLayout:
        """Where a group is now; nowhere, if the settings do not have it."""
        shards, cell = self.config.layout.shards, self.config.cell
        if 0 <= number < len(shards):
            return shards[number]
        return cell if cell and number == CELL_GROUP else ShardLayout(number, range(0), (), {})

    def begin(
        self,
        number: int,
        members: Sequence[str],
        replica_id: int = 0,
        given: StateMachine | None = None,
    ) -> Replica:
        """Start a replica, unless it runs.  `members` is its group until the log says otherwise.
        Only the map's machine is `given`."""
        if number in self.running:
            return self.running[number]
        is_cell, is_shard = number == CELL_GROUP, number < MAP_GROUP
        born = self._born.pop(number, None)
        machine: Any = given or (
            CellMachine() if is_cell else born.store if born else self._store()
        )
        driver = make_driver(
            self.config,
            member(self.peers.name, replica_id),
            self.spec(number),
            members,
            self.wal.group(number),
            self.locks if is_cell else ShardTransport(self.peers, number),
            machine,
            self._pacer,
            born.recovered if born else None,
        )
        replica = self.running[number] = Replica(
            number,
            driver,
            machine,
            self.clock,
            on_dirty=self._on_dirty,
            on_refused=self.router.refused if is_shard else ignore,
            on_unknown=self.router.unknown if is_shard else ignore,
            meter=self._meter if is_shard else None,
            has_time=self._pacer.has_time,
        )
        if is_shard:
            self.quiescence.add(replica)
        else:
            self.clock.drivers = [*self.clock.drivers, driver]  # it may be inside the old list
        if number != MAP_GROUP:
            self.serving[number] = replica
        if is_cell:
            self.locks.begin(replica)
        elif is_shard:
            insort(self.shards, replica, key=attrgetter("number"))
            self.router.add(replica)
        if born:
            skip_lease_wait(driver)
        return replica

    def _store(self) -> Store:
        level, reply_bytes_max = self.peers.level, self.config.limits.client_output_bytes_max
        return Store(lambda: level.active, reply_bytes_max, self._pacer.has_time)

    def run(
        self,
        group: int,
        replica_id: int,
        initial_members: Sequence[str],
        machine: StateMachine | None,
    ) -> Driver:
        """As `elastic.host.LockService.begin`."""
        return self.begin(group, initial_members, replica_id, machine).driver

    def prepare_split(self, group: int) -> SplitLog:
        """As in `elastic.host.LockService`."""
        storage, consensus = self.wal.group(group), self.config.consensus
        born = self._born[group] = SplitLog(self._store(), storage, self._pacer, consensus)
        return born

    def drop(self, group: int, done: Callable[[], None]) -> None:
        """As in `elastic.host.LockService`.  Commands that wait here go to the other replicas."""
        self.serving.pop(group, None)
        self.sizes.pop(group, None)
        self._born.pop(group, None)
        if (replica := self.running.pop(group, None)) is not None:
            self.clock.drivers = [each for each in self.clock.drivers if each is not replica.driver]
            if group == CELL_GROUP:
                self.locks.end()
            elif group != MAP_GROUP:
                self.shards.remove(replica)
                self.quiescence.remove(group)
                self.router.remove(replica)
            replica.driver.close()
            replica.time_out_commands(-1.0)
        self.wal.drop(group, done)

    def drivers(self) -> dict[int, Driver]:
        """Return the driver of each replica that runs."""
        return {number: replica.driver for number, replica in self.running.items()}

    def snapshot_files(self) -> dict[int, SnapshotFile]:
        """Return the newest snapshot of each replica that has one."""
        files = (
            (number, snapshot_file(replica.driver)) for number, replica in self.running.items()
        )
        return {number: file for number, file in files if file is not None}

    def changed(self) -> dict[int, Replica]:
        """The serving replicas that may have changed since the last call: the others rest."""
        serving, before = self.serving, self._awake
        self._awake = {number for number, replica in serving.items() if not replica.is_quiesced}
        found = {it: serving[it] for it in sorted(before | self._awake) if it in serving}
        self.sizes.update((number, replica.machine.size) for number, replica in found.items())
        return found

    def receive(self, messages: Sequence[tuple[int, Message]]) -> None:
        """Hand out a peer's messages.  Those for another life of a replica belong to nobody."""
        running = self.running
        by_shard: dict[Replica, list[Message]] = {}
        for number, message in messages:
            if (replica := running.get(number)) is not None and message.to == replica.core.id:
                by_shard.setdefault(replica, []).append(message)
        for replica, together in by_shard.items():
            replica.receive(together)

    def is_up(self, node: str) -> bool:
        """Whether another node is connected, answers, and is not stopping."""
        peers = self.peers
        return peers.connected(node) and not peers.silent(node) and not peers.draining(node)

    async def hand_over(self, wake: Callable[[], None]) -> None:
        """Hand over each group that this node leads, if another node can lead it."""
        deadline_s = self.clock.now_s() + DRAIN_SECONDS_MAX
        again_s = 2 * self.config.election_ms / 1000
        due_s: dict[Replica, float] = {}
        while (now_s := self.clock.now_s()) < deadline_s:
            led = [each for each in self.running.values() if each.leads and each.failed is None]
            heirs = {replica: self._heir(replica) for replica in led}
            if not any(heirs.values()):
                return
            for replica, heir in heirs.items():
                if heir is not None and now_s >= due_s.get(replica, 0.0):
                    due_s[replica] = now_s + again_s
                    with contextlib.suppress(RingleaderError):  # no longer the leader
                        replica.transfer(heir)
            wake()
            await asyncio.sleep(self.config.tick_ms / 1000)

    def _heir(self, replica: Replica) -> str | None:
        """The next leader: preferred nodes first, then voters that only the group knows of."""
        return replica.best_transferee(
            filter(self.is_up, (*self.spec(replica.number).replicas, *replica.match_indexes()))
        )
