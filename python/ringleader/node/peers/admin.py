"""`admin.key`, and the call with which its holder administers a cluster.

The file has all that a call needs: the key, the nodes' addresses, and the paths of the TLS files.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from ringleader.errors import RefusedError, UnreachableError
from ringleader.limits import CLUSTER_FILE_BYTES_MAX
from ringleader.node.cluster.config import Tls
from ringleader.node.peers.visit import visit
from ringleader.node.tls import peer_dial
from ringleader.storage import durable

FILE_NAME: Final = "admin.key"
PURPOSE: Final = "admin"


class _File(msgspec.Struct):
    key: bytes
    nodes: Annotated[list[tuple[str, Annotated[int, Meta(ge=1, le=65_535)]]], Meta(min_length=1)]
    tls: Tls


def write_key(directory: Path, key: bytes, addresses: Iterable[tuple[str, int]], tls: Tls) -> None:
    """Write the file, for its owner alone, unless it has this content.

    Args:
        addresses: host and peer port of the nodes, in the order in which to ask them.

    Raises:
        OSError: it cannot be written.
    """
    path = directory / FILE_NAME
    text = msgspec.json.encode(_File(key, list(addresses), tls)) + b"\n"
    if not path.exists() or path.read_bytes() != text:
        durable.replace(path, text)


def _read(path: Path) -> _File:
    try:
        with open(path, "rb") as file:
            return msgspec.json.decode(file.read(CLUSTER_FILE_BYTES_MAX), type=_File)
    except FileNotFoundError:
        raise RefusedError(
            f"{path}: not found: give a node's directory.  A new cluster has the file once all its "
            "nodes have met, an older one after `ringleader cluster upgrade --finish`"
        ) from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RefusedError(f"{path}: damaged ({error}): copy it from another node") from None


def ask(directory: str | os.PathLike[str], request: bytes, seconds: float = 10.0) -> bytes:
    """The reply of the first node that answers.  Several nodes may get the request.

    Args:
        directory: has the file.
        seconds: how long to wait for each node.

    Raises:
        RefusedError: the file is missing or damaged, or all nodes that answer refuse it.
        UnreachableError: no node answers.
        ClusterFileError: the TLS files cannot be used.
    """
    file = _read(Path(directory) / FILE_NAME)
    context = peer_dial(file.tls)
    refusals, failures = [], []
    for address in file.nodes:
        try:
            return asyncio.run(visit(address, context, PURPOSE, file.key, request, seconds))
        except RefusedError as error:  # another cluster may have this address by now
            refusals.append(error)
        except UnreachableError as error:
            failures.append(str(error))
    if refusals:
        raise refusals[0]
    raise UnreachableError(f"no node answers: {'; '.join(failures[:3])}")
