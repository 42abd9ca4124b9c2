"""Keeps a founder with an empty disk from founding a second cluster beside the one that has grown.

`disks` asks the replicas that the cluster file names.  After growth they may all be gone, and a
file with one replica names none.  So a founder also heeds these signs of an earlier cluster:

  - A mark *beside* its directory, which it leaves when the cluster outgrows the file.
  - A node with a cluster map that knows another disk under its name, or says that it was removed.
    A founder that needs no peer first listens for one.

A sign is kept in `identity.json`.  A new node then takes no part.  One that has begun alone stops.
Only `--new` overrules that.  If the mark is lost too and no node calls, nothing can tell.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from ringleader.limits import PEER_RETRY_SECONDS_MAX
from ringleader.runtime.datadir import identity
from ringleader.storage import durable

#: In this time, every node that is up dials again.
LISTEN_S: Final = 1.5 * PEER_RETRY_SECONDS_MAX


def _mark(directory: Path) -> Path:
    return Path(f"{directory.absolute()}.grown")


def _content(cluster_id: bytes) -> bytes:
    return f"{cluster_id.hex()}\n".encode()


def write_marker(directory: Path, cluster_id: bytes) -> None:
    """Raises OSError."""
    if not _is_marked(directory, cluster_id):
        durable.replace(_mark(directory), _content(cluster_id))


def _is_marked(directory: Path, cluster_id: bytes) -> bool:
    try:
        with open(_mark(directory), "rb") as file:
            return file.read(64) == _content(cluster_id)
    except OSError:  # the parent need not be this user's
        return False


def evidence(directory: Path, cluster_id: bytes) -> str:
    """What is known of an earlier cluster at a start, in words, or "".  Raises as `read`."""
    fields = identity.read(directory)
    is_empty = identity.STATE in fields and identity.RESTORED not in fields
    if is_empty and _is_marked(directory, cluster_id):
        return f"{_mark(directory)} says that it has grown"
    return str(fields.get(identity.PRIOR_CLUSTER, ""))


def explain(name: str, evidence: str) -> str:
    """With what to do."""
    return (
        f"{name} began with an empty directory, but its cluster exists already: {evidence}.  "
        "Mount its "
        "disk.  If that is lost for good, start it on an empty directory while the others run; if "
        "it still says this, run `ringleader cluster replace` on another node.  To begin a new "
        "cluster instead, stop all nodes of the old one, and start with --new once"
    )
