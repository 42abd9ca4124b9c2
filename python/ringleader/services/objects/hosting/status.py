"""Describes a member's replicated objects for its status, and says why its calls cannot succeed."""

from __future__ import annotations

import re
from collections.abc import Mapping

from ringleader.runtime.config.wording import for_program
from ringleader.runtime.monitor.health import MethodStatus, ObjectShardStatus
from ringleader.runtime.monitor.verdict import describe_groups
from ringleader.services.objects.hosting.local import LocalDispatcher
from ringleader.services.objects.machine import ObjectMachine

_ERRNO = re.compile(r"\[Errno \d+\] ")


def shard_status(shard: int, machine: ObjectMachine) -> ObjectShardStatus:
    """Return the version, the sizes and the checkpoint of one local replica."""
    return ObjectShardStatus(
        id=shard,
        version=None if machine.version is None else machine.version.name,
        objects=machine.count,
        sessions=len(machine.sessions),
        checkpoint=None if machine.checkpoint is None else machine.checkpoint.index,
        diverged=machine.diverged,
        disputed=machine.disputed,
    )


def add_counters(totals: dict[str, MethodStatus], machine: ObjectMachine) -> None:
    """Add a machine's calls, errors and time to the totals by method."""
    for name, counters in machine.counters.items():
        before = totals.get(name) or MethodStatus(calls=0, errors=0, seconds=0.0)
        totals[name] = MethodStatus(
            calls=before["calls"] + counters.calls,
            errors=before["errors"] + counters.errors,
            seconds=before["seconds"] + counters.seconds,
        )


def problems(machines: Mapping[int, ObjectMachine]) -> list[str]:
    """Return what fails the health check although calls go on. The runtime reports divergence."""
    found = []
    for shard, machine in sorted(machines.items()):
        if machine.disputed is not None:
            found.append(
                f"no majority of the replicas of shard {shard} agreed at log index "
                f"{machine.disputed}: make the commands deterministic, call accept() on the member "
                "whose state is right, and refetch the others"
            )
        if machine.snapshot_problem is not None:
            found.append(
                f"shard {shard} cannot be saved, so its log grows: {machine.snapshot_problem}"
            )
    return found


def cause_of_failures(calls: LocalDispatcher) -> str:
    """Return why this member reaches no leader of some shard, with the remedy, or "" if it does."""
    runtime = calls.runtime
    shards = range(runtime.router.shard_count)
    unled = [shard for shard in shards if not calls.can_send(shard)]
    if not unled:
        return ""
    missing = []
    for peer in runtime.peers.status():
        if not peer["connected"] or runtime.peers.silent(peer["name"]):
            node = runtime.config.node(peer["name"])
            why = f" ({for_program(_ERRNO.sub('', peer['trouble']))})" if peer["trouble"] else ""
            missing.append(f"{node.name} at {node.host}:{node.peer_port}{why}")
    if missing:
        return (
            f"{runtime.name} cannot reach {' and '.join(missing)}. Start the missing members with "
            "the same `members` and `secret`, and keep them running, for example with member.wait()"
        )
    if runtime.waiting:
        return f"{runtime.name} does not vote: {runtime.waiting}"
    return f"{runtime.name} reaches all members, but knows no leader of {describe_groups(unled)}"
