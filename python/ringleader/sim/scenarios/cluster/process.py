"""Simulates a running node on a simulated computer, with its real replicas, log, command router and
membership agent (which keeps the cluster map and carries out replica moves)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Any, Final

import msgspec

from ringleader.consensus.driver import Done, Driver, StateMachine
from ringleader.consensus.membership import ConfChange, Membership, NodeId
from ringleader.consensus.message import SnapshotChunk
from ringleader.consensus.pacing import Cut
from ringleader.errors import StorageError
from ringleader.limits import DISK_SILENT_S
from ringleader.runtime.datadir.level import NEWEST, Level
from ringleader.runtime.datadir.replica_ids import member, node_of
from ringleader.runtime.groups import quiescence
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.membership.agent import PERIOD_S, Agent
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, ClusterMap, MoveStep
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.moves.local_replicas import skip_lease_wait
from ringleader.runtime.membership.moves.throttle import SnapshotThrottle
from ringleader.runtime.monitor.state import NodeState
from ringleader.runtime.routing.router import Router
from ringleader.services.store.machine import commands
from ringleader.services.store.machine.store import Store
from ringleader.services.store.opener import DatabaseOpener
from ringleader.services.store.split_log import SplitLog
from ringleader.services.store.splitter import StoreSplitter
from ringleader.sim.paced import SimPacer
from ringleader.sim.processes import EPOCH_MS
from ringleader.sim.scenarios.cluster.checker import ClusterChecker
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.wire import Frame, Wire
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

COMMAND_TIMEOUT_S: Final = 3.0
_CLAIM_US: Final = 500_000
_node_of: Final = lru_cache(maxsize=1024)(node_of)


class _Driver(Driver):
    """A driver that tells the checker about changes of the map, of members and of the leader."""

    checker: ClusterChecker
    number: int
    note_suspects: Callable[[], None]

    def propose(self, commands: Sequence[bytes], done: Done) -> None:
        """Propose commands, and tell the checker of those that change the cluster map."""
        if self.number == MAP_GROUP:
            self.note_suspects()
            for command in commands:
                self.checker.planned(command)
        super().propose(commands, done)

    def change_config(self, change: ConfChange) -> int:
        """Propose a membership change, and let the checker verify that it is safe."""
        core: Any = self.core
        old = core.membership
        index = super().change_config(change)
        self.checker.proposed(self.number, core, old, change)
        return index

    def transfer(self, to: NodeId) -> None:
        """Start a leadership transfer, and tell the checker, because the transfer may be the step
        of a replica move in which the source gives up its leadership."""
        super().transfer(to)
        self.checker.reach(self.number, MoveStep.LEAD, self.core.id)


class _Transport:
    """Sends the consensus messages of one group through the simulated network."""

    def __init__(self, process: Process, number: int) -> None:
        self.process = process
        self.number = number

    def send(self, messages: Sequence[Any]) -> None:
        """Queue consensus messages for their peers. Snapshot chunks that must wait for the rate
        limit of replica moves are sent later."""
        process, number = self.process, self.number
        frame = process.wire.frame
        for each in messages:
            if isinstance(each, SnapshotChunk) and process.throttle.holds(
                number, each, process.now_s()
            ):
                continue
            frame(_node_of(each.to)).messages.append((number, each))


class _Pacer:
    """Schedules the steps of a driver's long work, such as saving a snapshot, in the simulator. It
    implements `consensus.pacing.Pacer`.

    With the fault set `pieces`, an event-loop turn often has no time left for another step.
    """

    costly = SimPacer.costly

    def __init__(self, computer: Computer) -> None:
        self.computer = computer
        self.is_tight = computer.site.faults.pieces.paced

    def has_time(self) -> bool:
        """Return whether this event-loop turn has time for another step of long work. With the
        fault set `pieces` the answer is random, and otherwise it is True."""
        return not self.is_tight or self.computer.random.random() < 0.5

    def soon(self, call: Callable[[], None]) -> None:
        """Call a function in a later event-loop turn, after a short random delay."""
        computer = self.computer
        most_us = computer.site.tick_us if self.is_tight else 500
        computer.later(computer.random.randrange(most_us), call)

    def read(self, cut: Cut, done: Callable[[list[bytes] | Exception], None]) -> None:
        """Read the next piece of a snapshot in a later event-loop turn, and pass it to `done` in a
        list, which is empty at the snapshot's end."""
        self.soon(lambda: done([piece] if (piece := cut.read()) else []))


@lru_cache(maxsize=16)
def _table(slots: tuple[range, ...]) -> list[int]:
    """Return the number of the shard of each slot, given each shard's range of slots."""
    by_start = sorted(range(len(slots)), key=lambda number: slots[number].start)
    return [number for number in by_start for _ in slots[number]]


class Process:
    """One run of a simulated node, from its start to its crash.

    It is the `AgentEnvironment` of its membership agent, and the clock of its replicas.

    Raises:
        StorageError: the log is damaged.
    """

    def __init__(self, computer: Computer) -> None:
        self.computer = computer
        self.site = site = computer.site
        self.checker = site.checker
        self.name = computer.id
        self.wal = Wal(
            computer.disk,
            LogIdentity(cluster="simulated", node=self.name),
            segment_bytes=site.segment_bytes,
            manual=True,
            on_failure=self._fail,
            on_pressure=self.take_snapshot,
        )
        self.wal.load()
        self.wire = Wire(computer)
        self.throttle = SnapshotThrottle(lambda *member: self.agent.executor.is_voter(*member))
        self.pacer = _Pacer(computer)
        #: The map in use. Until there is one, it is the map that the cluster file describes.
        self.map = site.draft
        shards = self.map.shards
        nodes, table = [each.nodes for each in shards], _table(tuple(each.slots for each in shards))
        self.router = Router(
            self.name,
            nodes,
            table,
            commands,
            self.wire,
            self,
            COMMAND_TIMEOUT_S,
            level=Level(NEWEST),
        )
        self.drivers: dict[int, Any] = {}
        self.shards: dict[int, Replica] = {}
        self._split_logs: dict[int, SplitLog] = {}
        self._dirty: dict[Replica, None] = {}
        self._late: set[Replica] = set()
        self._ticks = 0
        self._ticked = computer.clock.now_us // site.tick_us
        self._agent_ticks = round(PERIOD_S * 1e6 / site.tick_us)
        self._claim_ticks = _CLAIM_US // site.tick_us
        self._is_ending = False
        self.quiescence = quiescence.NodeQuiescence(
            self,
            site.config.election_ticks,
            site.config.heartbeat_ticks,
            computer.random.getrandbits(62),
            self.wire.send_data,
            lambda: self.wal.failed is None,
        )
        boot = computer.random.getrandbits(62)
        self._reported_us = self.checker.reported_us[boot] = []
        self.agent = Agent(
            self,
            msgspec.json.decode(msgspec.json.encode(computer.saved_state), type=AgentState),
            boot=boot,
            node_state=self._state,
            make_splitter=partial(
                StoreSplitter, prepare_split=self.prepare_split, router=self.router
            ),
            election_s=site.election_us / 1e6,
        )
        self.databases = DatabaseOpener(
            self.router.shard_of_database,
            Level(NEWEST),
            self.agent.admin,
            self.now_s,
            self._check_databases_soon,
        )

    def start(self) -> None:
        """Start the saved replicas, and tell the peers which shards this node leads."""
        self.agent.start()
        self._claim()

    # --- events ---------------------------------------------------------------------------------

    def _note_suspects(self) -> None:
        """Tell the checker which nodes this node regards as down, if it is the coordinator."""
        if self.agent.coordinator is not None and self.agent.map is not None:
            for name in self.agent.liveness.down(self.map):
                self.checker.suspected_us[name] = self.site.clock.now_us

    def tick(self, _: int) -> None:
        """Do the node's periodic work: tick the command router and the membership agent, send the
        snapshot chunks that the rate limit allows, and time out requests to peers."""
        self.router.tick()
        for number, chunk in self.throttle.release(self.now_s()):
            self.wire.frame(node_of(chunk.to)).messages.append((number, chunk))
        self._ticks += 1
        if self._ticks % self._agent_ticks == 0:
            if self.agent.map is None:
                self.agent.bootstrap(self.site.draft)
            if self.databases.is_waiting:
                self.databases.check()
            self.agent.tick()
            self._note_suspects()
        if self._ticks % self._claim_ticks == 0:
            self._claim()
            self.wire.give_up()
            self.wal.mark()
            for replica in [*self.shards.values()]:
                if replica.is_quiesced:
                    self.checker.coverage["replicas seen at rest"] += 1
                else:
                    replica.poll()
                replica.time_out_commands(COMMAND_TIMEOUT_S)
                if replica.failed is not None:
                    self.router.remove(replica)

    def _check_databases_soon(self) -> None:
        """Continue the first uses of databases in a later event-loop turn."""
        if self.databases.is_waiting:
            self.computer.later(0, self.databases.check)

    def _claim(self) -> None:
        """Tell every peer which shards this node leads."""
        claims = self.router.leaders.claims()
        for name in self.map.nodes:
            if name != self.name:
                self.wire.frame(name).claims = claims

    def receive(self, frame: Frame) -> None:
        """Hand the messages of a peer's frame to the replicas, the membership agent and the command
        router."""
        sender = frame.sender
        if sender not in self.map.nodes:
            self._exchange_maps(self.site.nodes[sender])
            return
        now_us = self.wire.heard_us[sender] = self.site.clock.now_us
        for number, message in frame.messages:
            driver = self.drivers.get(number)
            if driver is not None and (core := driver.core).id == message.to:
                record = self.checker.groups[number]
                record.heard_us[core.id, sender] = now_us
                driver.receive(message)
                if isinstance(message, SnapshotChunk):
                    self.checker.reach(number, MoveStep.COPY, core.id)
                elif record.membership.learners and core.last_applied:
                    self.checker.reach(number, MoveStep.CATCH_UP, core.id)
        for data in frame.data:
            if not data.startswith(quiescence.MARK):
                self.agent.receive(sender, data)
                continue
            for number, replica in self.shards.items():
                if replica.is_quiesced:
                    self.checker.groups[number].heard_us[replica.core.id, sender] = now_us
            self.quiescence.receive(sender, data)
        if frame.claims is not None:
            self.router.leaders.learn_claims(sender, frame.claims)

    def _exchange_maps(self, other: Computer) -> None:
        """Copy the newer cluster map between this node and a node that its map does not list, as
        the real `AdminServer` does."""
        if other.up and not self.site.network.link(self.name, other.id).cut:
            for giver, taker in ((other, self.computer), (self.computer, other)):
                if giver.process.map.epoch > taker.process.map.epoch:
                    taker.later(self.site.election_us, taker.process.agent.adopt, giver.process.map)

    def turn(self) -> None:
        """End an event-loop turn as a real node does: propose the queued commands, send messages,
        write the log, and send again.

        A planned crash may strike before the first send or before the write.
        """
        computer, wire = self.computer, self.wire
        while self._dirty:
            replica, _ = self._dirty.popitem()
            is_left = replica.flush()
            if replica.chain.rewriting is not None:  # it continues in a later turn
                self._dirty.pop(replica, None)
                is_left = True
            if is_left and replica not in self._late:
                self._late.add(replica)
                computer.later(self.site.tick_us // 2, self._flush_late, replica)
        self.checker.after(self.drivers)
        if wire.frames:
            if computer.crash_countdown >= 0 and computer.counts_down_to_crash():
                return
            wire.flush()
        if not self.wal.idle:
            if computer.crash_countdown >= 0 and computer.counts_down_to_crash():
                return
            self.wal.flush()
            wire.flush()
        if self._is_ending:
            computer.power = False
            computer.crash(self.site.election_us)

    def has_time(self) -> bool:
        """Return whether a replica may go on with costly work in this turn, which it always may."""
        return True

    def _flush_late(self, replica: Replica) -> None:
        """Let the next event-loop turn propose the commands that a replica has held back."""
        self._late.remove(replica)
        self._dirty[replica] = None

    def _state(self) -> NodeState:
        """Return the node's health, which says whether its disk hangs. The membership agent asks
        once for each status report that it sends."""
        self._reported_us.append(self.site.clock.now_us)
        working = [it for it in self.drivers.values() if it.failed is None and not it.restoring]
        silent = max((it.core.disk_silent_ticks for it in working), default=0)
        hangs = silent * self.site.tick_us >= max(DISK_SILENT_S * 1e6, self.site.election_us)
        return NodeState(disk_hangs="the disk has not answered" if hangs else "")

    def take_snapshot(self, number: int) -> None:
        """Take a snapshot of a group, if this node runs a replica of it."""
        if number in self.drivers:
            self.drivers[number].take_snapshot()

    def _fail(self, _: StorageError) -> None:
        """Stop the process at the end of this event-loop turn, because its disk has failed."""
        self.checker.coverage["nodes stopped by their disk"] += 1
        self._is_ending = True

    # --- the clock ------------------------------------------------------------------------------

    def now_s(self) -> float:
        """Return the seconds of this computer's monotonic clock, which may drift."""
        return self.computer.clock.now_us / 1e6

    def make_admin_key(self) -> bytes:
        """Return a new admin key, derived from the node and the time so that a run repeats."""
        return f"{self.name} {self.computer.clock.now_us}".encode()

    def active_level(self) -> int:
        """Return the active feature level, which is always the newest in the simulator."""
        return NEWEST

    def wall_ms(self) -> int:
        """Return this computer's wall-clock time in milliseconds, which has a random offset."""
        return EPOCH_MS + self.computer.clock.now_us // 1000 + self.computer.wall_offset_ms

    def catch_up(self) -> float:
        """Give the replicas all ticks that have elapsed, and return the time in seconds."""
        now_us = self.computer.clock.now_us
        if count := now_us // self.site.tick_us - self._ticked:
            self._ticked += count
            self.quiescence.tick(count)
            if driver := self.drivers.get(MAP_GROUP):
                driver.tick(count)
        return now_us / 1e6

    # --- the host -------------------------------------------------------------------------------

    def send(self, node: str, data: bytes) -> None:
        """Send a message of the membership agent to a node. Record it if it confirms a replica's
        removal, for the checker, or orders a replica move, so that a fault can repeat it."""
        if b"Out" in data and type(out := messages.decode(data)) is messages.RemovalConfirmed:
            self.checker.groups[out.group].confirmed_out.add(member(node, out.replica_id))
        if b"Order" in data[:12] and node in self.site.nodes:
            self.site.nodes[node].orders[data] = self.name
        self.wire.send_data(node, data)

    def is_up(self, node: str) -> bool:
        """Return whether a frame has recently arrived from this node."""
        return not self.wire.silent(node)

    def save(self, saved_state: AgentState, done: Callable[[], None]) -> None:
        """Write the membership agent's state, such as its cluster map, and call `done` once the
        simulated disk has synced it."""

        def synced(error: StorageError | None) -> None:
            if error is not None:
                self._fail(error)
            else:
                self.computer.saved_state = saved_state
                done()

        self.computer.saving_state = saved_state
        self.computer.disk.sync_names(synced)

    def use_map(self, map: ClusterMap) -> None:
        """Check a new cluster map, and route by it. Stop for good if it removes this node."""
        self.checker.used(self.name, map)
        if map.epoch < self.map.epoch:
            self.checker.violate(3, f"{self.name} goes back to epoch {map.epoch}")
        self.map, shards = map, map.shards
        table = _table(tuple(each.slots for each in shards))
        opened = {n: it.number for n, it in map.databases.items() if not it.is_opening}
        nodes, generations = [it.nodes for it in shards], [it.generation for it in shards]
        self.router.use_map(nodes, table, generations, opened)
        self._check_databases_soon()
        self.throttle.use(map)
        if self.name in map.removed:
            self.checker.coverage["nodes that learn of their removal"] += 1
            self._is_ending = self.computer.lost = True

    def start_replica(
        self,
        group: int,
        replica_id: int,
        initial_members: Sequence[str],
        machine: StateMachine | None,
    ) -> Driver:
        """Start a replica of a group from its log, or return the driver that is running already."""
        if group in self.drivers:
            running: Driver = self.drivers[group]
            return running
        site, storage = self.site, self.wal.group(group)
        id, seed = member(self.name, replica_id), self.computer.random.getrandbits(56)
        split_log = self._split_logs.pop(group, None)
        recovered = split_log.recovered if split_log else storage.load()
        core = site.family.core(id, Membership(initial_members), recovered, site.config, seed)
        core.announces_loss = True
        self.checker.started(group, core, self.computer.disk_id)
        state = (
            self._watched(machine) if machine else split_log.store if split_log else self._store()
        )
        driver = self.drivers[group] = _Driver(
            core,
            storage,
            _Transport(self, group),
            state,
            forward=False,
            snapshot_bytes=site.snapshot_bytes,
            keep_entries=site.keep_entries,
            patience_ticks=round(COMMAND_TIMEOUT_S * 1e6 / self.site.tick_us),
            pacer=self.pacer,
        )
        driver.checker, driver.number = self.checker, group
        driver.note_suspects = self._note_suspects
        if machine is None:
            self.shards[group] = Replica(
                group,
                driver,
                state,
                self,
                on_dirty=self._dirty.setdefault,
                on_refused=self.router.refused,
                on_unknown=self.router.unknown,
                has_time=self.has_time,
            )
            self.router.add(self.shards[group])
            self.quiescence.add(self.shards[group])
        if split_log:
            skip_lease_wait(driver)
        return driver

    def prepare_split(self, group: int) -> SplitLog:
        """Create the initial log of a shard that is being split off."""
        storage, consensus = self.wal.group(group), self.site.family.name
        split_log = self._split_logs[group] = SplitLog(
            self._store(), storage, self.pacer, consensus
        )
        return split_log

    def _store(self) -> Store:
        """Return an empty key-value store that uses the feature level of this node's cluster
        map."""
        return Store(lambda: self.map.head.level)

    def _watched(self, machine: Any) -> Any:
        """Make the state machine of the cluster map show its map to the checker after each command,
        and return that machine."""
        execute = machine.execute

        def watched(command: bytes) -> Any:
            result = execute(command)
            self.checker.applied(self.name, machine.map, command)
            return result

        machine.execute = watched
        return machine

    def drop_replica(self, group: int, done: Callable[[], None]) -> None:
        """Stop a group's replica, delete its log, and then call `done`."""
        self._split_logs.pop(group, None)
        if replica := self.shards.pop(group, None):
            self.quiescence.remove(group)
            self.router.remove(replica)
        if driver := self.drivers.pop(group, None):
            self.checker.dropped(group, driver.core.id)
            driver.close()
        if replica:
            replica.time_out_commands(-1.0)
        self.wal.drop(group, done)

    def size(self, group: int) -> int:
        """Return the approximate size of a shard's data in bytes."""
        return self.shards[group].machine.size

    memory = size

    def log(self, event: str, **fields: object) -> None:
        """Add a log event of the membership agent to the trace that is printed if the run fails."""
        self.checker.note(self.name, event, fields)
