"""Saves the policies of the databases and the lock service, and applies them to a new cluster."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from ringleader.errors import SettingError
from ringleader.limits import CELL_GROUP, DATABASES, VOTERS_MAX
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.tables import listed
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.membership.map.bootstrap import initial_map
from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    Database,
    DatabasePolicy,
    GroupDescriptor,
    ReplicaDescriptor,
    total_replicas,
)
from ringleader.runtime.membership.map.restored import RestoredGroups
from ringleader.runtime.membership.planner import databases, goal


class LockPolicy(msgspec.Struct, frozen=True, omit_defaults=True):
    """The placement of the lock service, as far as a cluster file cannot express it.

    The fields are `cell_replicas`, `cell_leaders` and `cell_follows` of the map's `Policy`.
    """

    replicas: dict[str, int] | None = None
    leaders: tuple[str, ...] | None = None
    follows: bool = False


class Policies(msgspec.Struct, frozen=True, omit_defaults=True):
    """The policy of each database from 1 on, by its number, and any of the lock service."""

    databases: dict[int, DatabasePolicy] = {}
    locks: LockPolicy | None = None

    def check(self) -> None:
        """Raise ValueError if a number is out of range, so that no cluster can have written it."""
        if not all(0 < number < DATABASES for number in self.databases):
            raise ValueError(f"a database with a policy has a number from 1 to {DATABASES - 1}")
        for each in (*self.databases.values(), self.locks):
            if each is not None and (replicas := each.replicas) is not None:
                counts = () if isinstance(replicas, int) else replicas.values()
                if not all(0 < it <= VOTERS_MAX for it in (*counts, total_replicas(replicas))):
                    raise ValueError(f"a policy has 1 to {VOTERS_MAX} replicas")

    @classmethod
    def of(cls, map: ClusterMap) -> Policies:
        """Return the policies in a cluster map."""
        policy = map.policy
        by_dc = policy.cell_replicas if isinstance(policy.cell_replicas, dict) else None
        follows = policy.cell_follows and not policy.cell_replicas
        locks = LockPolicy(by_dc, policy.cell_leaders, follows)
        own = {n: it.database.policy for n, it in map.databases.items() if it.database}
        return cls(own, None if locks == LockPolicy() else locks)


def place(policies: Policies, config: ClusterConfig) -> RestoredGroups:
    """Choose the nodes of each database, and of a lock service with a policy, in a new cluster.

    All nodes get the same result from the same arguments.

    Raises:
        SettingError: the nodes of the cluster file cannot meet a policy.
    """
    map, observed = initial_map(config, {}, b"", NEWEST), goal.Observations()
    locks = policies.locks if config.locks else None
    if locks == LockPolicy(follows=True) and isinstance(config.replicas, int):
        locks = None  # there are no datacenters to follow, so the cluster file places it
    _check(replace(policies, locks=locks), map, config.path)
    groups, policy = [], None
    if locks and config.locks:
        policy = replace(
            map.policy,
            cell_replicas=locks.replicas or config.locks.replicas,
            cell_leaders=locks.leaders,
            cell_follows=locks.follows,
        )
        map, cell = replace(map, policy=policy), GroupDescriptor(CELL_GROUP, ())
        names = goal.service_goal(map.with_groups(cell), cell, observed)
        groups.append(replace(cell, replicas=tuple(ReplicaDescriptor(name) for name in names)))
    for number, own in sorted(policies.databases.items()):
        map = map.with_groups(*groups)
        group = GroupDescriptor(len(map.shards), (), database=Database(number, own, is_open=True))
        names = databases.placement(map.with_groups(group), group.number, observed)
        replicas = tuple(ReplicaDescriptor(name, at) for at, name in enumerate(names, 1))
        groups.append(replace(group, replicas=replicas, next_replica_id=len(replicas) + 1))
    return RestoredGroups(tuple(groups), policy)


def _check(policies: Policies, map: ClusterMap, path: str) -> None:
    """Refuse policies that the nodes of a new cluster cannot meet, and name all that is missing."""
    named: dict[str, DatabasePolicy | LockPolicy] = {
        str(number): each for number, each in sorted(policies.databases.items())
    }
    if policies.locks:
        named["locks"] = policies.locks
    lacks = {key: [*_lacks(it.replicas, it.leaders or (), map)] for key, it in named.items()}
    if unmet := [key for key in named if lacks[key]]:
        what = "; ".join(
            f"{'the lock service' if key == 'locks' else f'database {key}'} {lack}"
            for key in unmet
            for lack in lacks[key]
        )
        options = " ".join(f"--reset-placement {key}" for key in unmet)
        leave = " or ".join(sorted({"--no-locks" if it == "locks" else "--db" for it in unmet}))
        raise SettingError(
            f"{path}: {what}. Add the missing nodes to this file, or leave that data out with "
            f"{leave}. To store it wherever this file puts the shards, restore with {options}"
        )


def _lacks(
    replicas: int | Mapping[str, int] | None, leaders: Sequence[str], map: ClusterMap
) -> Iterator[str]:
    """Yield a phrase for each part of one policy that the nodes of a map cannot meet."""
    nodes = goal.eligible_nodes(map)
    short = goal.shortage(replicas or 0, nodes)
    for dc, missing in short.items():
        there = [node.name for node in nodes if dc in (None, node.dc)]
        count = len(there) + missing
        yield (
            f"needs {count} node{'s' * (count > 1)}{f' in {dc}' if dc else ''}, but "
            f"{f'only {listed(there)}' if there else 'none'} could hold it"
        )
    for dc in leaders:
        if dc not in short and all(node.dc != dc for node in map.nodes.values()):
            yield f"is led from {dc}, which has no node"
