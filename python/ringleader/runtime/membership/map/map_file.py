"""`map.json` in a node's directory: the newest map that it knows, and the lives of its replicas."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Final, Literal

import msgspec

from ringleader.errors import FormatError, IdentityError
from ringleader.runtime.membership.map.cluster_map import check
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.storage import durable

FILE_NAME: Final = "map.json"
#: An older copy would not do: it may name other lives than the log has.
REMEDY: Final = "start this node with --config and --refetch, or use `ringleader cluster replace`"


class _File(msgspec.Struct):
    """`check` is the SHA-256 of the bytes of `kept`."""

    format: Literal[1]
    check: str
    kept: msgspec.Raw


def write(directory: Path, kept: AgentState) -> None:
    """Replace the file atomically and durably.  Raises OSError."""
    text = msgspec.json.encode(kept)
    file = _File(1, hashlib.sha256(text).hexdigest(), msgspec.Raw(text))
    durable.replace(directory / FILE_NAME, msgspec.json.encode(file) + b"\n")


def read(directory: Path) -> AgentState | None:
    """What the file holds; None if there is none.

    Raises:
        IdentityError: it is damaged.
        OSError: it cannot be read.
    """
    path = directory / FILE_NAME
    if not path.exists():
        return None
    try:
        file = msgspec.json.decode(path.read_bytes(), type=_File)
        if file.check != hashlib.sha256(file.kept).hexdigest():
            raise FormatError("the checksum is wrong")
        kept = msgspec.json.decode(file.kept, type=AgentState)
        if kept.map:
            check(kept.map)
    except (msgspec.DecodeError, FormatError, ValueError, RecursionError) as error:
        raise IdentityError(f"{path}: damaged: {error}; {REMEDY}") from None
    return kept
