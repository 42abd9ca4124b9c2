"""`admin.key`, and the call with which its holder administers a cluster.

The file has all that a call needs: the key, the nodes' addresses, and the paths of the TLS files.
A running node rewrites it when the key changes.  A copy elsewhere is out of date from then on.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from ringleader.errors import RefusedError, UnreachableError
from ringleader.limits import CLUSTER_FILE_BYTES_MAX
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.datadir import identity
from ringleader.runtime.net.tls import peer_dial
from ringleader.runtime.peers.rpc import rpc_call
from ringleader.storage import durable

FILE_NAME: Final = "admin.key"
PURPOSE: Final = "admin"
#: A visit that only gets the status.  A key that has just been replaced is still good for it.
WATCH: Final = "watch"
#: A node refuses a former key a moment before it has written the new one.
_REWRITE_S: Final = 2.0
_POLL_S: Final = 0.05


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


def is_copy(directory: Path) -> bool:
    """Return whether the file in this directory is a copy, which no node keeps up to date."""
    return not (directory / identity.FILE_NAME).exists()


def replace_key(directory: Path, key: bytes) -> None:
    """Put a new key into a copy of the file.  Raises RefusedError or OSError."""
    file = _read(directory / FILE_NAME)
    write_key(directory, key, file.nodes, file.tls)


def ask(
    directory: str | os.PathLike[str],
    request: bytes,
    seconds: float = 10.0,
    *,
    new_key: bytes = b"",
    purposes: Sequence[str] = (PURPOSE,),
) -> bytes:
    """The reply of the first node that answers.  Several nodes may get the request.

    Args:
        directory: has the file.
        seconds: how long to wait for each node.
        new_key: is tried if the file's key is refused, because the caller is rotating the key.
        purposes: are tried in this order.  Add `WATCH` to follow work that changes the key.

    Raises:
        RefusedError: the file is missing or damaged, or all nodes that answer refuse it.
        UnreachableError: no node answers.
        ClusterFileError: the TLS files cannot be used.
    """
    folder = Path(directory)
    file = _read(folder / FILE_NAME)
    refusals = []
    for purpose in purposes:
        try:
            return _ask(file, purpose, file.key, request, seconds)
        except RefusedError as error:
            refusals.append(error)
    if key := _rewritten_key(folder, file.key) or new_key:
        return _ask(file, PURPOSE, key, request, seconds)
    raise refusals[0]


def _rewritten_key(directory: Path, refused: bytes) -> bytes:
    """Return the next key that a node writes into its directory, or b"" if none comes soon."""
    end_s = time.monotonic() + _REWRITE_S
    while not is_copy(directory) and time.monotonic() < end_s:
        if (key := _read(directory / FILE_NAME).key) != refused:
            return key
        time.sleep(_POLL_S)
    return b""


def _ask(file: _File, purpose: str, key: bytes, request: bytes, seconds: float) -> bytes:
    context = peer_dial(file.tls)
    refusals, failures = [], []
    for address in file.nodes:
        try:
            return asyncio.run(rpc_call(address, context, purpose, key, request, seconds))
        except RefusedError as error:  # another cluster may have this address by now
            refusals.append(error)
        except UnreachableError as error:
            failures.append(str(error))
    if refusals:
        raise refusals[0]
    raise UnreachableError(f"no node answers: {'; '.join(failures[:3])}")
