"""Decides how much log a node keeps, on its disk and in its memory.

**On the disk**, all groups share one log, so a quiet group's entries pin all later segments until
it takes a snapshot. That writes the whole group. So it waits until the log is as long as all the
node's data, and these snapshots together write no more than the log does. A small group need not
wait that long, and none waits if the disk lacks the room.

**In memory**, a leader keeps the entries that follow a snapshot while a replica fetches that. They
get what the data leaves of the node's memory. Beyond that, the replica needs a newer snapshot.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ringleader.limits import CATCH_UP_BYTES, MEMORY_WITH_LOGS_FACTOR, WAL_GROUP_FACTOR
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.monitor import space


def pinned_bytes_max(number: int, sizes: Mapping[int, int], usage: tuple[int, int] | None) -> int:
    """Return how much of the log a group may pin, given the disk's free and total bytes."""
    free, total = usage or (0, 0)
    if free <= space.ample_bytes(total, space.reserve_bytes(total, sizes.values())):
        return 0
    return min(sum(sizes.values()), WAL_GROUP_FACTOR * sizes.get(number, 0))


def share_memory(replicas: Collection[Replica], data_bytes: int, memory_bytes_max: int) -> None:
    """Let each replica keep as much log for lagging members as the others' logs leave room for."""
    room = max(CATCH_UP_BYTES, int(MEMORY_WITH_LOGS_FACTOR * memory_bytes_max) - data_bytes)
    unused = room - sum(replica.log_bytes for replica in replicas)
    for replica in replicas:
        # Many busy shards use up the room with their ordinary logs, so each has a least share.
        replica.limit_retention(max(room // len(replicas), unused + replica.log_bytes))
