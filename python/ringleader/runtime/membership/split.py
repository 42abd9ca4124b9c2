"""One shard becomes two, on the same nodes.  One split runs at a time.

1. The coordinator marks the shard as the next.  While it serves on, each replica divides its keys
   and writes the upper half to disk.  That only shortens the pause: it decides nothing.
2. The coordinator gives the upper half of the slots to a child, in one change of the map.  Here the
   pause begins.  From now on, serving needs no coordinator.
3. The parent's leader sees that, and proposes the split.  The upper half becomes the *seed* in the
   parent's state (`store.halves`).  The lower half serves again.
4. Each replica saves what it lacks of the seed, and runs the child.  When a majority has, the
   preferred leader campaigns.  After a crash, a replica saves the whole seed anew.
5. When no live replica is still at it, the coordinator clears `GroupDescriptor.parent`.
6. The parent's leader releases the seed.  A replica that has missed it begins the child empty,
   and catches up (`replicas`, rule 5).

So at all times a majority holds the upper half: as the seed, or as the child.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from ringleader.consensus.driver import Outcome
from ringleader.errors import MembershipError, ProposalRefused
from ringleader.runtime.membership.map.cluster_map import (
    EMPTY,
    ClusterMap,
    GroupDescriptor,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.moves.leader import leads
from ringleader.runtime.membership.moves.local_replicas import LocalReplicas
from ringleader.runtime.membership.moves.messages import NodeReport
from ringleader.runtime.membership.planner import jobs
from ringleader.services.store.machine import split_entries
from ringleader.services.store.machine.store import Store
from ringleader.services.store.split_log import SplitLog

#: A replica that has waited this long for the others frees what it has prepared.
PREPARED_S: Final = 60.0
_UNLED: Final = "it has no leader"

# --- the coordinator ----------------------------------------------------------------------------


def advance(map: ClusterMap, reports: Mapping[str, NodeReport]) -> ClusterMap:
    """End the split under way, or begin the next.  `reports` are of the nodes that are up."""
    if splitting := map.splitting:
        child = map.groups[splitting[1]]
        if len(child.replicas) == 2:  # the survivor of two is a quorum
            lost = {name for name, report in reports.items() if child.parent in report.lost}
            lost.update(name for name in child.nodes if map.nodes[name].is_gone)
            child = replace(child, replicas=tuple(r for r in child.replicas if r.node not in lost))
        born = _born(child, reports)
        if None in born or 2 * born.count(True) <= len(child.replicas):
            return map
        job = [each for each in jobs.running(map) if each.kind == "split"]
        map = map.with_jobs(*(replace(each, moves_done=each.moves_done + 1) for each in job))
        map = map.with_groups(replace(map.groups[child.number], parent=None))
    due = _due(map) if map.policy.shards and not map.policy.paused else []
    if (shard := _next(map)) is None:
        shard = next((each for each in due if not _obstacle(each, reports)), None)
        return map.with_groups(replace(shard, is_next=True)) if shard else map
    why = _obstacle(shard, reports)
    if not due or why not in ("", _UNLED):
        return map.with_groups(replace(shard, is_next=False))
    return map if why or _unprepared(map, shard, reports) else begun(map, shard)


def left(map: ClusterMap) -> int:
    """How many splits have yet to end."""
    return max(0, map.policy.shards - len(map.shards)) + bool(map.splitting)


def waits_for(map: ClusterMap, reports: Mapping[str, NodeReport]) -> str:
    """Why the splits stand still, for the status; "" if they do not."""
    shards = [map.groups[number] for number in map.splitting[:1]] or _due(map)
    if (shard := _next(map)) and (nodes := _unprepared(map, shard, reports)):
        return f"shard {shard.number} is being prepared on {', '.join(nodes)}"
    whys = [_obstacle(shard, reports) for shard in shards]
    return f"shard {shards[0].number} waits: {whys[0]}" if whys and all(whys) else ""


def begun(map: ClusterMap, shard: GroupDescriptor) -> ClusterMap:
    """With the upper half of a shard's slots given to a child."""
    shard, middle, generation = replace(shard, is_next=False), _middle(shard), shard.generation + 1
    # Not life 0, which stands for a founder: one that may begin with an empty log.
    replicas = tuple(
        ReplicaDescriptor(node, replica_id) for replica_id, node in enumerate(shard.nodes, 1)
    )
    child = replace(
        shard,
        number=len(map.shards),
        replicas=replicas,
        start=middle,
        generation=generation,
        next_replica_id=len(replicas) + 1,
        pending_deletes=(),
        parent=shard.number,
    )
    return map.with_groups(replace(shard, stop=middle, generation=generation), child)


def _middle(shard: GroupDescriptor) -> int:
    return (shard.start + shard.stop) // 2


def _next(map: ClusterMap) -> GroupDescriptor | None:
    return next((group for group in map.groups.values() if group.is_next), None)


def _unprepared(
    map: ClusterMap, shard: GroupDescriptor, reports: Mapping[str, NodeReport]
) -> list[str]:
    pair = shard.number, len(map.shards)
    return [node for node in shard.nodes if node not in reports or reports[node].prepared != pair]


def _due(map: ClusterMap) -> list[GroupDescriptor]:
    """The widest shards, give or take a slot, if there are too few."""
    shards = map.shards
    if len(shards) >= map.policy.shards:
        return []
    widest = max(len(shard.slots) for shard in shards)
    return [shard for shard in shards if len(shard.slots) >= widest - 1]


def _obstacle(shard: GroupDescriptor, reports: Mapping[str, NodeReport]) -> str:
    for node in shard.nodes:
        if node not in reports:
            return f"{node} is down"
        if shard.number in reports[node].lost:
            return f"{node} lacks its replica"
    if shard.move:
        return "it is moving"
    return "" if any(shard.number in reports[node].leads for node in shard.nodes) else _UNLED


def _born(child: GroupDescriptor, reports: Mapping[str, NodeReport]) -> list[bool | None]:
    return [reports[node].born.get(child.number) for node in child.nodes if node in reports]


# --- each node ----------------------------------------------------------------------------------


@dataclass(slots=True)
class _Draft:
    """A child's log that has no seed yet.  `split_log` comes once its room is on record."""

    parent: int
    child: int
    split_log: SplitLog | None = None
    until_s: float = float("inf")


class Splitter:
    """Steps 1, 3, 4 and 6 on one node.

    Attributes:
        prepared: for the report, the parent and child whose split need not wait for this node.

    Args:
        reports: returns those of the nodes that are up.
        report: sends this node's at once.
    """

    def __init__(
        self,
        replicas: LocalReplicas,
        reports: Callable[[], Mapping[str, NodeReport]],
        report: Callable[[], None],
    ) -> None:
        self._report = report
        self._replicas = replicas
        self._host = replicas.host
        self._reports = reports
        self._map = EMPTY
        #: The split under way, if this node has a part in it.
        self._pair: tuple[GroupDescriptor, GroupDescriptor] | None = None
        #: The parents with a proposal in flight.
        self._proposing: set[int] = set()
        self._campaigned = 0
        #: The shard to prepare, and the number that its child will get.
        self._next: tuple[GroupDescriptor, int] | None = None
        self._draft: _Draft | None = None
        self.prepared: tuple[int, int] | None = None

    def use(self, map: ClusterMap) -> None:
        """Follow a newer map."""
        self._map, self._pair, self._next = map, None, None
        if (shard := _next(map)) and self._host.name in shard.nodes:
            self._next = shard, len(map.shards)
        pair = [map.groups[number] for number in map.splitting]
        if pair and self._host.name in pair[1].nodes:
            self._pair = pair[0], pair[1]
        numbers = (self._next[0].number, self._next[1]) if self._next else map.splitting
        if self.prepared != numbers:
            self.prepared = None
        if self._draft and (self._draft.parent, self._draft.child) != numbers:
            self._abandon()
        self.step()

    def born(self) -> dict[int, bool]:
        """For the report.  True: the child runs here.  False: do not wait for that."""
        if self._pair is None:
            return {}
        parent, child = self._pair
        if child.number in self._replicas.drivers:
            return {child.number: True}
        return {} if self._is_able(parent.number) else {child.number: False}

    def step(self) -> None:
        """Go on with the split under way.  Clients wait for it, so call this at each report."""
        if self._pair is None:
            return
        parent, child = self._pair
        if (store := self._store(parent.number)) is not None:
            store.on_split = self._bear
            if store.generation + 1 == parent.generation:
                entry = split_entries.split_entry(
                    store, store.generation, parent.slots, child.slots
                )
                self._propose(parent.number, entry)
        self._bear()
        self._campaign(child)

    def tick(self) -> None:
        """`step`, prepare the next split, and tidy up after earlier ones."""
        self.step()
        if self._draft and self._draft.until_s < self._host.now_s():
            self._abandon()
        if self._next:
            self._prepare(*self._next)
        driver: Any
        for number, driver in list(self._replicas.drivers.items()):
            store, group = self._store(number), self._map.groups.get(number)
            if store is None or group is None:
                continue
            if store.child_state is not None:
                if store.generation == group.generation and number not in self._map.splitting:
                    self._propose(
                        number, split_entries.head(split_entries.RELEASE, store.generation)
                    )
            elif not self._map.policy.shards:  # until then, children need the disk more
                saved = driver.core.snapshot
                if store.released > (saved.index if saved else 0):
                    driver.take_snapshot()  # or a move would copy the upper half too

    def _store(self, number: int) -> Store | None:
        driver = self._replicas.drivers.get(number)
        return driver.machine if driver and isinstance(driver.machine, Store) else None

    def _is_able(self, number: int) -> bool:
        driver: Any = self._replicas.drivers.get(number)
        return driver is not None and driver.failed is None and not driver.core.disk_hangs

    def _propose(self, number: int, entry: bytes) -> None:
        def done(outcome: Outcome) -> None:
            self._proposing.discard(number)
            if outcome.kind == "applied" and (store := self._store(number)) and store.child_state:
                # Followers learn of a commit from the next entry, or else only from a heartbeat.
                driver.propose((store.encode(0, []),), lambda outcome: None)

        driver = self._replicas.drivers[number]
        if leads(driver) and number not in self._proposing:
            self._proposing.add(number)
            driver.propose((entry,), done)

    def _prepare(self, shard: GroupDescriptor, child: int) -> None:
        store, is_ready = self._store(shard.number), not self._is_able(shard.number)
        if store and store.generation == shard.generation and (self._draft or not self.prepared):
            draft = self._drafted(shard.number, child)
            if draft and draft.split_log:
                draft.split_log.follow(store, _middle(shard))
                if draft.split_log.is_ready:
                    is_ready = True
                    draft.until_s = min(draft.until_s, self._host.now_s() + PREPARED_S)
        if is_ready and not self.prepared:
            self.prepared = shard.number, child
            self._report()

    def _drafted(self, parent: int, child: int) -> _Draft | None:
        """None if the child has a log already: a whole one, or one that is being deleted."""

        def begin(draft: _Draft) -> None:
            if draft is self._draft:
                draft.split_log = self._host.prepare_split(child)
                self._bear()

        if self._draft is None and child not in self._replicas.held:
            self._draft = _Draft(parent, child)
            self._replicas.reserve(child, partial(begin, self._draft))
        return self._draft

    def _abandon(self) -> None:
        draft, self._draft = self._draft, None
        assert draft is not None
        if store := self._store(draft.parent):
            store.prepared_split = None
        if draft.split_log:
            draft.split_log.abandon()
        self._replicas.discard(draft.child)

    def _bear(self) -> None:
        if self._pair is None:
            return
        parent, child = self._pair
        store, own = self._store(parent.number), child.on(self._host.name)
        if own and store and store.child_state and store.generation == child.generation:
            draft = self._drafted(parent.number, child.number)
            if draft and draft.split_log:
                self._draft = None  # it goes on whatever the map says next
                keep = partial(self._replicas.keep, child.number, own.replica_id, self._on_born)
                draft.split_log.finish(
                    store.child_state, [each.member for each in child.replicas], keep
                )

    def _on_born(self) -> None:
        self._report()
        self.step()

    def _campaign(self, child: GroupDescriptor) -> None:
        """Once.  If that fails, the election timeout will do."""
        driver: Any = self._replicas.drivers.get(child.number)
        if (
            driver is not None
            and self._campaigned != child.number
            and self._map.preferred(child.number)[0].node == self._host.name
            and 2 * _born(child, self._reports()).count(True) > len(child.replicas)
        ):
            self._campaigned = child.number
            with contextlib.suppress(MembershipError, ProposalRefused):
                driver.wake()  # the clock of a resting core stands still
                driver.core.campaign()
                driver.pump()
