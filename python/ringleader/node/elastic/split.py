"""One shard becomes two, on the same nodes.  One split runs at a time.

1. The coordinator gives the upper half of the slots to a child, in one change of the map.  From
   then on, serving needs no coordinator.
2. The parent's leader sees that, and proposes the split.  The upper half becomes the *seed* in the
   parent's state (`store.halves`).  The lower half serves again.
3. Each replica saves the seed as the child's first snapshot, and runs the child.  When a majority
   has, the preferred leader campaigns.  After a crash, a replica begins this step anew.
4. When no live replica is still at it, the coordinator clears `Group.parent`.
5. The parent's leader releases the seed.  A replica that has missed it counts as lost, and gets the
   child by a move.

So at all times a majority holds the upper half: as the seed, or as the child.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from ringleader.errors import MembershipError, ProposalRefused
from ringleader.node.elastic import jobs
from ringleader.node.elastic.map import EMPTY, Group, Map, Replica
from ringleader.node.elastic.member import leads
from ringleader.node.elastic.messages import Report
from ringleader.node.elastic.replicas import Replicas
from ringleader.node.store import halves
from ringleader.node.store.store import Store

# --- the coordinator ----------------------------------------------------------------------------


def advance(map: Map, reports: Mapping[str, Report]) -> Map:
    """End the split under way, or begin the next.  `reports` are of the nodes that are up."""
    if splitting := map.splitting:
        child = map.groups[splitting[1]]
        born = _born(child, reports)
        if None in born or 2 * born.count(True) <= len(child.replicas):
            return map
        job = [each for each in jobs.running(map) if each.kind == "split"]
        map = map.with_jobs(*(replace(each, moves_done=each.moves_done + 1) for each in job))
        return map.with_groups(replace(child, parent=None))
    if map.policy.shards and not map.policy.paused:
        for shard in _due(map):
            if not _obstacle(shard, reports):
                return begun(map, shard)
    return map


def left(map: Map) -> int:
    """How many splits have yet to end."""
    return max(0, map.policy.shards - len(map.shards)) + bool(map.splitting)


def waits_for(map: Map, reports: Mapping[str, Report]) -> str:
    """Why the splits stand still, for the status; "" if they do not."""
    shards = [map.groups[number] for number in map.splitting[:1]] or _due(map)
    whys = [_obstacle(shard, reports) for shard in shards]
    return f"shard {shards[0].number} waits: {whys[0]}" if whys and all(whys) else ""


def begun(map: Map, shard: Group) -> Map:
    """With the upper half of a shard's slots given to a child."""
    middle, generation = (shard.start + shard.stop) // 2, shard.generation + 1
    # Not life 0, which stands for a founder: one that may begin with an empty log.
    replicas = tuple(Replica(node, life) for life, node in enumerate(shard.nodes, 1))
    child = replace(
        shard,
        number=len(map.shards),
        replicas=replicas,
        start=middle,
        generation=generation,
        next_life=len(replicas) + 1,
        debts=(),
        parent=shard.number,
    )
    return map.with_groups(replace(shard, stop=middle, generation=generation), child)


def _due(map: Map) -> list[Group]:
    """The widest shards, give or take a slot, if there are too few."""
    shards = map.shards
    if len(shards) >= map.policy.shards:
        return []
    widest = max(len(shard.slots) for shard in shards)
    return [shard for shard in shards if len(shard.slots) >= widest - 1]


def _obstacle(shard: Group, reports: Mapping[str, Report]) -> str:
    for node in shard.nodes:
        if node not in reports:
            return f"{node} is down"
        if shard.number in reports[node].lost:
            return f"{node} lacks its replica"
    if not any(shard.number in reports[node].leads for node in shard.nodes):
        return "it has no leader"
    return "it is moving" if shard.move else ""


def _born(child: Group, reports: Mapping[str, Report]) -> list[bool | None]:
    return [reports[node].born.get(child.number) for node in child.nodes if node in reports]


# --- each node ----------------------------------------------------------------------------------


class Splitter:
    """Steps 2, 3 and 5 on one node.

    Args:
        reports: returns those of the nodes that are up.
        report: sends this node's at once.
    """

    def __init__(
        self,
        replicas: Replicas,
        reports: Callable[[], Mapping[str, Report]],
        report: Callable[[], None],
    ) -> None:
        self._report = report
        self._replicas = replicas
        self._host = replicas.host
        self._reports = reports
        self._map = EMPTY
        #: The split under way, if this node has a part in it.
        self._pair: tuple[Group, Group] | None = None
        #: The parents with a proposal in flight.
        self._proposing: set[int] = set()
        self._campaigned = 0

    def use(self, map: Map) -> None:
        """Follow a newer map."""
        self._map, self._pair = map, None
        pair = [map.groups[number] for number in map.splitting]
        if pair and self._host.name in pair[1].nodes:
            self._pair = pair[0], pair[1]
        self.step()

    def born(self) -> dict[int, bool]:
        """For the report.  True: the child runs here.  False: do not wait for that."""
        if self._pair is None:
            return {}
        parent, child = self._pair
        if child.number in self._replicas.drivers:
            return {child.number: True}
        driver: Any = self._replicas.drivers.get(parent.number)
        is_able = driver is not None and driver.failed is None and not driver.core.disk_hangs
        return {} if is_able else {child.number: False}

    def step(self) -> None:
        """Go on with the split under way.  Clients wait for it, so call this at each report."""
        if self._pair is None:
            return
        parent, child = self._pair
        if (store := self._store(parent.number)) is not None:
            store.on_split = self._bear
            if store.generation + 1 == parent.generation:
                entry = halves.split_entry(store, store.generation, parent.slots, child.slots)
                self._propose(parent.number, entry)
        self._bear()
        self._campaign(child)

    def tick(self) -> None:
        """`step`, and tidy up after earlier splits."""
        self.step()
        driver: Any
        for number, driver in list(self._replicas.drivers.items()):
            store, group = self._store(number), self._map.groups.get(number)
            if store is None or group is None:
                continue
            if store.seed is not None:
                if store.generation == group.generation and number not in self._map.splitting:
                    self._propose(number, halves.head(halves.RELEASE, store.generation))
            elif not self._map.policy.shards:  # until then, children need the disk more
                saved = driver.core.snapshot
                if store.released > (saved.index if saved else 0):
                    driver.take_snapshot()  # or a move would copy the upper half too

    def _store(self, number: int) -> Store | None:
        driver = self._replicas.drivers.get(number)
        return driver.machine if driver and isinstance(driver.machine, Store) else None

    def _propose(self, number: int, entry: bytes) -> None:
        driver = self._replicas.drivers[number]
        if leads(driver) and number not in self._proposing:
            self._proposing.add(number)
            driver.propose((entry,), lambda outcome: self._proposing.discard(number))

    def _bear(self) -> None:
        if self._pair is None:
            return
        parent, child = self._pair
        store, own = self._store(parent.number), child.on(self._host.name)
        if own and store and store.seed and store.generation == child.generation:
            members = [each.member for each in child.replicas]
            write = partial(self._host.bear, child.number, members, store.seed)
            self._replicas.bear(child.number, own.life, write, self._on_born)

    def _on_born(self) -> None:
        self._report()
        self.step()

    def _campaign(self, child: Group) -> None:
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
                driver.core.campaign()
                driver.pump()
