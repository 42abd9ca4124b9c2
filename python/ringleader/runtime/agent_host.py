"""Runs a node's `Agent` on real sockets, files and time, from level 4 on.

A node first runs the replicas that its cluster file gives it (`part`).  Then it *enrols*: it writes
them into `map.json`, and from then on the agent begins and drops replicas.  A node that lost its
disk only keeps the map, and routes by it.  It reports nothing, so it counts as down and gets no
replica.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import threading
from collections.abc import Callable
from functools import partial
from typing import Final

from ringleader import __version__
from ringleader.errors import FormatError, RingleaderError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.admission import Admission
from ringleader.runtime.config.cluster import ClusterConfig, Tls
from ringleader.runtime.datadir import addresses, disks, identity, level, prior_cluster
from ringleader.runtime.membership.agent import Agent
from ringleader.runtime.membership.map import bootstrap, map_file, relocation
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.effective import (
    ADDRESS,
    differs_from_file,
    effective,
    ignored_settings,
)
from ringleader.runtime.membership.map.interfaces import AgentState, LocalReplica
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner import admin_key
from ringleader.runtime.membership.planner.requests import AdminReply, Describe, SetNode
from ringleader.runtime.monitor.state import NodeState
from ringleader.runtime.peers import admin
from ringleader.runtime.registry import ReplicaRegistry
from ringleader.services.store.machine.snapshots import StoreState
from ringleader.services.store.machine.store import Store

#: Begins the node data of agents.
MARK: Final = b"m"
#: A write or a wish that failed is repeated after this time.
AGAIN_S: Final = 0.5


class AgentHost:
    """The `elastic.host.AgentEnvironment` of a node.

    Args:
        on_map: is called with each map that has this node, and the settings that follow from it.
        wake: asks for a turn.
        node_state: as for `Agent`.

    `removed` is set once the directory has a map without this node.
    """

    def __init__(
        self,
        part: Admission,
        groups: ReplicaRegistry,
        on_map: Callable[[ClusterMap, ClusterConfig], None],
        wake: Callable[[], None],
        node_state: Callable[[], NodeState],
    ) -> None:
        self.name = part.name
        self.now_s, self.wall_ms = groups.clock.now_s, groups.clock.wall_ms
        self.start_replica, self.drop_replica = groups.run, groups.drop
        self.prepare_split = groups.prepare_split
        self.is_up = groups.is_up
        self.removed = asyncio.Event()
        self._part = part
        self._disk = part.disks.id.hex()
        self._groups = groups
        self._peers = groups.peers
        self._on_map = on_map
        self._wake = wake
        self._born = groups.config.identity()
        self._initial_members = bootstrap.initial_members(self._born)
        self._boot = secrets.randbits(63)
        self._saving: asyncio.Task[None] | None = None
        self._is_closed = self._is_work_due = self._has_drafted = self._has_advised = False
        self._is_outgrown = False
        self._describe_due_s = 0.0
        #: The groups that have caught up since --refetch.
        self._fetched: set[int] = set()
        self._overrides = addresses.read(part.directory).overrides
        found = map_file.read(part.directory)
        part.has_adopted_map = found is not None
        #: If all nodes have new addresses at this start: those that the map had for them.
        self._former = relocation.former_addresses(
            groups.config.nodes, found.map if found else None
        )
        election_s = groups.config.election_ms / 1000
        own = groups.config.node(self.name)
        address = {key: getattr(own, key) for key in ADDRESS}
        setup = messages.NodeSetup(address, groups.config.limits.patience_ms)
        self._tls = groups.config.tls
        self._key_lock = threading.Lock()
        self.agent = Agent(
            self,
            found or AgentState(),
            boot=self._boot,
            election_s=election_s,
            version=__version__,
            setup=setup,
            node_state=node_state,
        )

    def start(self) -> None:
        """Run the replicas in `map.json`."""
        self.agent.start()
        if self._part.has_adopted_map:
            identity.update(self._part.directory, {identity.MAPPED: True})
            self._write_key(self.agent.map)
            self._leave_mark(self.agent.map)

    async def close(self) -> None:
        """Wait for the last write: another process may use the directory next."""
        self._is_closed = True
        if self._saving is not None:
            await self._saving

    # --- calls of the agent ---------------------------------------------------------------------

    def enter(self) -> None:
        """Call it before each call of the agent."""
        self._groups.clock.catch_up()
        if not self._is_work_due:
            self._is_work_due = True
            self._peers.loop.call_soon(self._work)
        self._wake()

    def _work(self) -> None:
        self._is_work_due = False
        if self.agent.has_work and not self._is_closed:
            self.enter()
            self.agent.work()

    def tick(self) -> None:
        """Call it every `agent.PERIOD_S`.  A node whose disk has failed falls silent."""
        if self._peers.level.active < level.MAPPED or self._groups.wal.failed is not None:
            return
        self.enter()
        if not (self._part.has_adopted_map or self._adopt_map()) or not self._takes_part:
            return
        if (map := self.agent.map) is None:
            self._found()
        elif map.has(self.name, self._disk):
            self._describe(map)
            self._follow_refetch(map)
            self._resume(map)
        self.agent.tick()

    def receive(self, peer: str, data: bytes) -> None:
        """Node data that begins with `MARK`."""
        self.enter()
        data = data[len(MARK) :]
        try:
            self.agent.receive(peer, data)
        except FormatError:
            self._peers.refused["format"] += 1

    # --- from the cluster file to the map -------------------------------------------------------

    def advise(self, written: ClusterConfig) -> None:
        """Log what a cluster file says in vain."""
        for words in ignored_settings(written, self.agent.map) if self.agent.map else ():
            self._part.logger.warning("the cluster map overrules the cluster file", advice=words)

    @property
    def _takes_part(self) -> bool:
        return self._part.disks.state in (disks.MEMBER, disks.REFETCHING)

    def _adopt_map(self) -> bool:
        part, map = self._part, self.agent.map
        # Before a disk votes in the map group, those who would know an earlier one have their say.
        heard = sum(
            name == self.name or self._peers.connected(name) for name in self._initial_members
        )
        is_heard = map or (part.has_tried_all and 2 * heard > len(self._initial_members))
        # A lost node keeps the map for --refetch: its cluster file may know no other replicas.
        is_lost = part.disks.state == disks.LOST and map and map.has(self.name, self._disk)
        if (
            not (is_lost or part.disks.state == disks.MEMBER)
            or not is_heard
            or part.fenced.is_set()
        ):
            return False
        part.step()  # the cell need not wait for the map
        held = {
            number: LocalReplica(0, part.specs[number].replicas) for number in self._groups.running
        }
        if not part.has_lost and self.name in self._initial_members:
            held[MAP_GROUP] = LocalReplica(0, self._initial_members)
        try:
            map_file.write(part.directory, AgentState(map, held))
        except OSError as error:
            part.say("cannot save the cluster map", self.name, str(error))
            return False
        part.has_adopted_map = True
        self.agent.replicas.held.update(held)
        self.start()
        return True

    def _resume(self, map: ClusterMap) -> None:
        """After a lost disk, the groups that have no other replica begin empty.

        Only a map with the new disk tells which: an older one may lack replicas that came since.
        The node stays lost on disk until then, so that no crash lets its cluster file decide.
        """
        if not self._part.disks.is_resuming or map.nodes[self.name].disk != self._disk:
            return
        replicas, is_saved = self.agent.replicas, True
        for number, group in map.groups.items():
            if group.nodes == (self.name,) and number != MAP_GROUP and not group.move:
                if number not in replicas.held:
                    self._begin_empty(group)
                is_saved &= number in replicas.drivers
        if is_saved:
            self._part.join()

    def _begin_empty(self, group: GroupDescriptor) -> None:
        replicas, number, (only,) = self.agent.replicas, group.number, group.replicas

        def bear() -> None:
            state = StoreState(generation=group.generation, slots=group.slots)
            keep = partial(replicas.keep, number, only.replica_id, self._wake)
            self.prepare_split(number).finish(state, [only.member], keep)

        if group.generation:  # an empty log would begin with the slots from before the split
            replicas.reserve(number, bear)
        else:
            replicas.hold(number, only.replica_id, (only.member,))

    def _found(self) -> None:
        own = self._part.disks
        if not self._has_drafted:
            self._has_drafted = True
            seen = {name: id for name, id in own.seen.items() if id != disks.UNKNOWN}
            key = self.make_admin_key()
            ids = seen | {self.name: own.id}
            self.agent.bootstrap(
                bootstrap.initial_map(self._part.written, ids, key, self.active_level())
            )
        if len(self._initial_members) == 2 and MAP_GROUP not in self.agent.replicas.held:
            # If one of two founders lost its disk this early, the other founds the map alone.
            for name in set(self._initial_members) - {self.name}:
                self.send(name, messages.encode(messages.ReplicaLost(MAP_GROUP, 0)))

    def _describe(self, map: ClusterMap) -> None:
        """Tell the coordinator where the map differs from this node."""
        part, node, own = self._part, map.nodes[self.name], self._groups.config.node(self.name)
        edits = {
            k: getattr(own, k) for k in node.file_fields if getattr(own, k) != getattr(node, k)
        }
        moved = relocation.new_values(self._overrides, map, self.name)
        edits = {key: value for key, value in edits.items() if key not in moved}
        cell = None if CELL_GROUP in map.groups else part.wanted_cell()
        disk = self._disk
        differs = (
            edits or moved or cell is not None or (node.disk, node.knows) != (disk, level.NEWEST)
        )
        absent = self._absent_at_former_addresses(map)
        if (differs or absent) and self.now_s() >= self._describe_due_s:
            self._describe_due_s = self.now_s() + AGAIN_S
            for each in absent:
                self.agent.submit(each, self._described)
            count = part.written.locks.replicas if part.written.locks else 0
            request = Describe(self.name, disk, level.NEWEST, edits, cell, count)
            self.agent.submit(request, self._described)
            if moved:
                self.agent.submit(SetNode(self.name, **moved), self._described)

    def _absent_at_former_addresses(self, map: ClusterMap) -> list[Describe]:
        """Describe the nodes that have moved with all others, but are not there to say so.

        This may be a copy of a cluster, and then its map must not keep an address of the original.
        """
        self._former = {
            name: address
            for name, address in self._former.items()
            if (it := map.nodes.get(name)) and (it.host, it.peer_port) == address
        }
        liveness, wishes = self.agent.liveness, list[Describe]()
        report = liveness.reports.get(liveness.coordinator() or "") if self._former else None
        if report is None or report.epoch > map.epoch:
            return wishes  # an older map may have other disk ids
        for name in sorted(self._former.keys() - {self.name}):
            node, now = map.nodes[name], self._groups.config.node(name)
            edits = {
                k: getattr(now, k) for k in node.file_fields if getattr(now, k) != getattr(node, k)
            }
            if edits and name not in self._overrides and not self._peers.connected(name):
                wishes.append(Describe(name, node.disk, node.knows, edits))
        return wishes

    def _described(self, reply: AdminReply) -> None:
        if reply.outcome == "refused":
            self._part.say("the cluster map refuses this node's settings", self.name, reply.reason)

    def _join_cell(self, map: ClusterMap) -> None:
        """Begin this node's replica of a new cell.  One that it may have had before is lost."""
        lock_membership, initial_members = self._part.lock_membership, map.head.cell_initial_members
        if not lock_membership.is_bootstrapped and lock_membership.replicas == sorted(
            initial_members
        ):
            with contextlib.suppress(OSError, RingleaderError):  # the map is a record, too
                lock_membership.bootstrap()
                self._peers.announce()
                self.log("the lock service begins", nodes=",".join(lock_membership.replicas))
        is_initial_member = ReplicaDescriptor(self.name) in map.groups[CELL_GROUP].replicas
        may_have_voted = lock_membership.may_have_voted or self._part.has_lost
        if is_initial_member and self._part.has_adopted_map and not may_have_voted:
            self.agent.replicas.hold(CELL_GROUP, 0, initial_members)

    def _follow_refetch(self, map: ClusterMap) -> None:
        """A replica is back when the map names its life, and it has all that was committed."""
        if not self._part.refetch.shards:
            return
        left = {n for n, group in map.groups.items() if self.name in group.nodes} - self._fetched
        for number in left & self._groups.running.keys():
            replica_id = self.agent.replicas.held[number].replica_id
            if ReplicaDescriptor(self.name, replica_id) in map.groups[number].replicas:
                self._groups.running[number].when_current(partial(self._fetched.add, number))
        self._part.still_fetches(left, is_paused=map.policy.paused)

    # --- what the agent calls -------------------------------------------------------------------

    def make_admin_key(self) -> bytes:
        return secrets.token_bytes(admin_key.KEY_BYTES)

    def active_level(self) -> int:
        return self._peers.level.active

    def use_map(self, map: ClusterMap) -> None:
        if not map.has(self.name, self._disk):
            return  # it stops as soon as that is saved
        part = self._part
        has_grown = not self._is_outgrown and differs_from_file(part.written, map)
        if has_grown or not self._has_advised:
            self._has_advised = True
            self._is_outgrown |= has_grown
            self.advise(part.written)
        if CELL_GROUP in map.groups and CELL_GROUP not in self.agent.replicas.held:
            self._join_cell(map)
        cell = part.cell if part.lock_membership.is_bootstrapped else None
        readdressed = relocation.overridden(map, self._overrides)
        self._on_map(map, effective(part.written, readdressed, self._born, cell))

    def send(self, node: str, data: bytes) -> None:
        if self._peers.connected(node):
            self._peers.send_data(node, MARK + data)
            self._wake()

    def size(self, group: int) -> int:
        machine = self._groups.running[group].machine
        return machine.snapshot_size if isinstance(machine, Store) else machine.size

    def memory(self, group: int) -> int:
        return self._groups.running[group].machine.size

    def log(self, event: str, **fields: object) -> None:
        self._part.logger.info(event, **fields)

    def save(self, kept: AgentState, done: Callable[[], None]) -> None:
        if self._part.has_adopted_map:
            self._saving = self._peers.loop.create_task(self._save(kept, done))
        else:
            self._saved(kept, done)

    async def _save(self, state: AgentState, done: Callable[[], None]) -> None:
        while not self._is_closed:
            try:
                await asyncio.to_thread(self._write, state)
            except OSError as error:
                self._part.say("cannot save the cluster map", self.name, str(error))
                await asyncio.sleep(AGAIN_S)
            else:
                self._peers.loop.call_soon(self._saved, state, done)
                return

    def _saved(self, state: AgentState, done: Callable[[], None]) -> None:
        if not self._is_closed:
            self.enter()
            done()
            if state.map and not state.map.has(self.name, self._disk):
                self.removed.set()

    def _write(self, state: AgentState) -> None:
        self._leave_mark(state.map)
        map_file.write(self._part.directory, state)
        if state.map and self._overrides:
            self._overrides = relocation.active_overrides(self._overrides, state.map)
            addresses.update(self._part.directory, overrides=self._overrides)
        self._write_key(state.map)

    def _leave_mark(self, map: ClusterMap | None) -> None:
        if map is not None and differs_from_file(self._part.written, map):
            with contextlib.suppress(OSError):  # the directory may be all that it can write to
                prior_cluster.write_marker(self._part.directory, self._born.cluster_id)

    def use_tls(self, tls: Tls) -> None:
        """Name these files in `admin.key`.  Any thread may call it.  Raises OSError."""
        self._tls = tls
        if self._part.has_adopted_map:
            self._write_key(self.agent.map)

    def _write_key(self, map: ClusterMap | None) -> None:
        if map is not None and admin_key.has_secrets(map):
            config = self._groups.config
            nodes = sorted(config.nodes, key=lambda node: node.name != self.name)
            addresses = [(node.host, node.peer_port) for node in nodes if node.name in map.nodes]
            with self._key_lock:
                admin.write_key(self._part.directory, map.head.key, addresses, self._tls)
