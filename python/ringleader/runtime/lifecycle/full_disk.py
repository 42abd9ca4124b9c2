"""Lets a node return whose own log has filled its disk.

Such a node cannot catch up, because it keeps its log until it has received a newer snapshot. So it
deletes the log, and refetches. That gives up an intact replica, and therefore needs more than the
refetch after a loss:

1. The log takes over half of the disk. Otherwise there is other space to free.
2. The data fits on this disk, with the reserve. Otherwise the refetch would fail. The largest node
   with which this one shares a group shows how much that is now.
3. Every group has an up-to-date majority without this node, as a safe stop requires. Otherwise
   this log may be one of too few copies of an acknowledged write. The coordinator judges that by
   the newest cluster map, which a full disk may have failed to save.
4. The other replicas can do without this one, as for any refetch (`refetch_wait`), and none of
   them is short of room. So if all nodes fill alike, none deletes anything.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import Final

import msgspec

from ringleader.errors import RingleaderError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.host import Host
from ringleader.runtime.membership.agent import REPORT_PERIOD_S
from ringleader.runtime.membership.report import ClusterStatus
from ringleader.runtime.monitor import space
from ringleader.runtime.monitor.state import BEHIND_S
from ringleader.runtime.peers import admin
from ringleader.storage import durable

#: How long another node has to send the cluster's status, which may need an election.
_STATUS_S: Final = 5.0
#: After this time, the status shows a replica that lacks the last write which this node has saved.
_LAG_SHOWN_S: Final = BEHIND_S + 3 * REPORT_PERIOD_S
OTHERS_UNFIT: Final = (
    "its own log fills its disk, and the other replicas are down, lag or have no room either: "
    "enlarge this disk, or let them all catch up and run with free space"
)


async def obstacle(config: ClusterConfig, name: str, directory: Path, host: Host) -> str | None:
    """Return what helps a node with a full disk if rule 1, 2 or 3 does not hold, or else None."""
    log_bytes, free, total = host.log_usage(directory / "log")
    if 2 * log_bytes <= total:
        return "other files take much of its disk: free some space there, or enlarge the disk"
    groups = [it for it in config.groups_of(name) if it.is_open]
    if not config.epoch or any(len(it.replicas) < 3 for it in groups):
        return "its own log fills its disk, and has too few other copies: enlarge the disk"
    others = sorted({each for it in groups for each in it.replicas} - {name})
    await asyncio.sleep(_LAG_SHOWN_S)
    if (status := await _coordinators_status(config, others, directory)) is None:
        return OTHERS_UNFIT
    size = max((it.bytes for it in status.nodes if it.name in others), default=0)
    if (needed := size + space.reserve_bytes(total, [size])) > log_bytes + free:
        return (
            f"its own log fills its disk, and its data needs {needed >> 20} MiB with the reserve, "
            f"but has {(log_bytes + free) >> 20} MiB: enlarge the disk, or delete keys"
        )
    may_stop = any(it.name == name and not it.stop_risks for it in status.nodes)
    return None if may_stop and status.unchecked == () else OTHERS_UNFIT


async def _coordinators_status(
    config: ClusterConfig, names: list[str], directory: Path
) -> ClusterStatus | None:
    """Ask these nodes for the cluster's status. Return None if no coordinator answers."""
    for node in map(config.node, names):
        address = node.host, node.peer_port
        with contextlib.suppress(RingleaderError, OSError, msgspec.DecodeError):
            reply = await admin.ask_node(directory, address, admin.WATCH, b"", _STATUS_S)
            status = msgspec.msgpack.decode(reply, type=ClusterStatus)
            if status.coordinator:
                return status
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
