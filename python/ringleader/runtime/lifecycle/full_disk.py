"""Lets a node return whose own log has filled its disk.

Such a node cannot catch up, because it keeps its log until it has received a newer snapshot. So it
deletes the log, and refetches. That gives up an intact replica, and therefore needs more than the
refetch after a loss:

1. The log takes over half of the disk. Otherwise there is other space to free.
2. The data fits on this disk, with the reserve. Otherwise the refetch would fail. The largest node
   with which this one shares a group shows how much that is now.
3. The other replicas can do without this one, as for any refetch (`refetch_wait`), and none of
   them is short of room. So if all nodes fill alike, none deletes anything.
"""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path
from typing import Final

import msgspec

from ringleader.errors import RingleaderError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.host import Host
from ringleader.runtime.membership.report import ClusterStatus
from ringleader.runtime.monitor import space
from ringleader.runtime.peers import admin
from ringleader.storage import durable

#: How long another node has to send the cluster's status, which may need an election.
_STATUS_S: Final = 5.0
OTHERS_UNFIT: Final = (
    "its own log fills its disk, and the other replicas are down or have no room either: enlarge "
    "this disk, or let them all run with free space"
)


async def obstacle(config: ClusterConfig, name: str, directory: Path, host: Host) -> str | None:
    """Return what helps a node with a full disk if rule 1 or 2 does not hold, or else None."""
    log_bytes, free, total = host.log_usage(directory / "log")
    if 2 * log_bytes <= total:
        return "other files take much of its disk: free some space there, or enlarge the disk"
    groups = [it for it in config.groups_of(name) if it.is_open]
    if not config.epoch or any(len(it.replicas) < 2 for it in groups):
        return "its own log fills its disk, and it cannot fetch that again: enlarge the disk"
    others = sorted({each for it in groups for each in it.replicas} - {name})
    if (size := await _largest_bytes(config, others, directory)) is None:
        return OTHERS_UNFIT
    if (needed := size + space.reserve_bytes(total, [size])) > log_bytes + free:
        return (
            f"its own log fills its disk, and its data needs {needed >> 20} MiB with the reserve, "
            f"but has {(log_bytes + free) >> 20} MiB: enlarge the disk, or delete keys"
        )
    return None


async def _largest_bytes(config: ClusterConfig, names: list[str], directory: Path) -> int | None:
    """Return the most data that one of these nodes has, or None if no coordinator knows that."""
    for node in map(config.node, names):
        address = node.host, node.peer_port
        with contextlib.suppress(RingleaderError, OSError, msgspec.DecodeError):
            reply = await admin.ask_node(directory, address, admin.WATCH, b"", _STATUS_S)
            status = msgspec.msgpack.decode(reply, type=ClusterStatus)
            if status.coordinator:
                return max((it.bytes for it in status.nodes if it.name in names), default=None)
    return None


def delete_log(directory: Path, host: Host) -> None:
    """Delete a node's log, to make room for the record of its refetch.

    The log vanishes as a whole. After a crash, the node therefore finds it lost, and refetches.

    Raises:
        OSError: another process uses the log, or the disk fails.
    """
    log, aside = directory / "log", directory / "log.replaced-full"
    shutil.rmtree(aside, ignore_errors=True)
    with host.lock_log(log):
        log.rename(aside)
    durable.sync_names(directory)
    shutil.rmtree(aside)
