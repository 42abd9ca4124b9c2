"""Begins and drops the replicas of one node, and keeps the record of them.

1. A replica runs only after its life is on disk.  So a log always belongs to one known life.
2. An empty replica begins only on the word of another node, addressed to this start of the
   process.  The map alone is not enough: an earlier disk may have voted under the life it names.
3. A replica is dropped only when the map has no place for it, and its group's leader has confirmed
   with a quorum that it is no member.  That is recorded first, so a crash cannot bring it back.
4. A life that was reported as lost never begins, because its group may have written it off.  Only
   a group's single replica begins again, empty: see `agent_host`.
5. A shard that was split off may begin empty, without that word, beside the replica that it came
   from.  Only this disk can have run it.  So to miss a split is to lag, not to lose a replica.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from ringleader.consensus.driver import Driver
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    MoveStep,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.interfaces import AgentEnvironment, AgentState, LocalReplica
from ringleader.runtime.membership.map.machine import MapMachine
from ringleader.runtime.membership.moves.messages import (
    CreateReplica,
    RemovalConfirmed,
    RemovalQuery,
    ReplicaLost,
    Send,
)


def placed(group: GroupDescriptor) -> list[ReplicaDescriptor]:
    """The replicas of a group, and the target of its move."""
    target = group.move.target if group.move else None
    return [*group.replicas, target] if target else [*group.replicas]


class LocalReplicas:
    """See the module's docstring.

    Attributes:
        held: the replicas on this disk, by group.  It may be ahead of `saved`.
        drivers: those that run.
    """

    def __init__(
        self,
        host: AgentEnvironment,
        kept: AgentState,
        boot: int,
        send: Send,
        on_change: Callable[[], None],
    ) -> None:
        self.host = host
        self.saved = kept
        self.held = dict(kept.held)
        self.drivers: dict[int, Driver] = {}
        self._map = kept.map
        self._boot = boot
        self._send = send
        self._on_change = on_change
        self._is_saving = False
        self._after_save: list[Callable[[], None]] = []

    def start(self) -> None:
        """Run what is on the disk, and finish the drops that a crash interrupted."""
        for number, held in sorted(self.held.items()):
            if held.is_discarded:
                self._drop(number)
            else:
                self._begin(number)

    def use(self, map: ClusterMap) -> None:
        """Keep a newer map."""
        old, self._map = self._map, map
        if old and len(map.groups) > len(old.groups):
            self._note_children(old, map)
        self._begin_children()
        self._save(self._on_change)

    def hold(
        self,
        number: int,
        replica_id: int,
        initial_members: Sequence[str] = (),
        done: Callable[[], None] = lambda: None,
    ) -> None:
        """Record a replica, then run it.  If this node has one of that group, it stays as it is."""
        if number not in self.held:
            self.held[number] = LocalReplica(replica_id, tuple(initial_members))
            self._save(partial(self._begin, number))
        self._save(done)

    def reserve(self, number: int, done: Callable[[], None]) -> None:
        """Make room for a log that is not held.  A crash before `keep` leaves nothing of it."""
        self.held[number] = LocalReplica(0, is_discarded=True)
        self._save(done)

    def keep(self, number: int, replica_id: int, done: Callable[[], None]) -> None:
        """`hold` a reserved log, which is now whole."""
        del self.held[number]
        self.hold(number, replica_id, (), done)

    def discard(self, number: int) -> None:
        """Delete a reserved log."""
        self._save(partial(self._drop, number))

    def create(self, make: CreateReplica) -> None:
        """Begin an empty replica; see rule 2."""
        group = self._map.groups.get(make.group) if self._map else None
        if make.boot != self._boot or group is None or make.group in self.held:
            return
        move = group.move
        if (
            move
            and move.step == MoveStep.MAKE
            and move.target == ReplicaDescriptor(self.host.name, make.replica_id)
        ):
            self.hold(make.group, make.replica_id)

    def remove(self, out: RemovalConfirmed) -> None:
        """Drop a replica; see rule 3."""
        held = self.held.get(out.group)
        if held and held.replica_id == out.replica_id and self._is_unplaced(out.group):
            self.held[out.group] = replace(held, is_discarded=True)
            self._save(partial(self._drop, out.group))

    def send_notices(self) -> None:
        """Ask about the replicas that should go, and report lost ones that may be one of two."""
        for number, held in self.held.items():
            if self._is_unplaced(number):
                self._tell(RemovalQuery(number, held.replica_id))
        # Rule 4 must outlast a crash.  And a founder may get the map before it lists its replicas.
        map, lists = self.saved.map, (self.saved.held, self.held)
        for number, group in map.groups.items() if map else ():
            for replica_id in self._begun(group) if len(group.replicas) < 3 or group.move else ():
                # A later life takes the place of a lost one before the group has replaced that.
                if all(
                    number not in each or each[number].replica_id > replica_id for each in lists
                ):
                    self._tell(ReplicaLost(number, replica_id))

    def lost(self) -> dict[int, int]:
        """By group: the life that should have begun here, and is not on this disk."""
        groups = self._map.groups.items() if self._map else ()
        return {
            n: replica_id
            for n, group in groups
            if n not in self.held
            for replica_id in self._begun(group)
        }

    def moving(self) -> dict[int, int]:
        """For each group with a move: the life that runs here."""
        moves = self._map.moves() if self._map else ()
        numbers = [group.number for group, _ in moves if group.number in self.drivers]
        return {number: self.held[number].replica_id for number in numbers}

    def deleted(self) -> list[tuple[int, int]]:
        """The debts of this node that are paid: group and life."""
        map, held = self.saved.map, self.saved.held
        return [
            (number, former.replica_id)
            for number, group in (map.groups.items() if map else ())
            for former in group.pending_deletes
            if former.node == self.host.name
            and (number not in held or held[number].replica_id != former.replica_id)
        ]

    def _tell(self, message: RemovalQuery | ReplicaLost) -> None:
        assert self._map is not None
        number = MAP_GROUP if isinstance(message, ReplicaLost) else message.group
        nodes = {each.node for each in placed(self._map.groups[number])}
        # This node needs `ReplicaLost` too: it may be the coordinator, or run the successor.
        for node in sorted(nodes if isinstance(message, ReplicaLost) else nodes - {self.host.name}):
            self._send(node, message)

    def _begun(self, group: GroupDescriptor) -> list[int]:
        """The lives of a group that should have begun here."""
        if group.parent is not None:
            return []  # a split brings it
        replicas = (
            placed(group) if group.move and group.move.step > MoveStep.MAKE else group.replicas
        )
        return [each.replica_id for each in replicas if each.node == self.host.name]

    def _note_children(self, old: ClusterMap, new: ClusterMap) -> None:
        children = [new.groups[number] for number in new.groups.keys() - old.groups.keys()]
        for number, held in self.held.items():
            parent = old.groups.get(number)
            if parent and ReplicaDescriptor(self.host.name, held.replica_id) in parent.replicas:
                own = sorted(it.number for it in children if it.slots and it.start in parent.slots)
                if own:
                    self.held[number] = replace(held, children=(*held.children, *own))

    def _begin_children(self) -> None:
        """See rule 5."""
        groups = self._map.groups if self._map else {}
        for number in [n for held in self.held.values() for n in held.children]:
            if number not in self.held and groups[number].parent is None:
                for each in groups[number].replicas:
                    if each.node == self.host.name:
                        self.held[number] = LocalReplica(each.replica_id)
                        self._after_save.append(partial(self._begin, number))

    def _is_unplaced(self, number: int) -> bool:
        group = self._map.groups.get(number) if self._map else None
        held = self.held[number]
        if group is None or held.is_discarded:
            return False
        return ReplicaDescriptor(self.host.name, held.replica_id) not in placed(group)

    def _begin(self, number: int) -> None:
        held = self.held[number]
        machine = MapMachine() if number == MAP_GROUP else None
        self.drivers[number] = self.host.start_replica(
            number, held.replica_id, held.initial_members, machine
        )
        self._on_change()

    def _drop(self, number: int) -> None:
        def dropped() -> None:
            del self.held[number]
            self._begin_children()
            self._save(self._on_change)

        self.drivers.pop(number, None)
        self.host.drop_replica(number, dropped)

    def _save(self, then: Callable[[], None]) -> None:
        self._after_save.append(then)
        self._write()

    def _write(self) -> None:
        if self._is_saving or not self._after_save:
            return
        kept = AgentState(self._map, dict(self.held))
        waiting, self._after_save = self._after_save, []

        def done() -> None:
            self.saved = kept
            for call in waiting:
                call()
            self._is_saving = False
            self._write()

        self._is_saving = True
        if kept.map is self.saved.map and kept.held == self.saved.held:
            done()
        else:
            self.host.save(kept, done)
