"""Access control lists, and the identities that they name.

A znode keeps its ACL as it goes over the wire.  The usual one, which allows all, is kept as b"".
"""

from __future__ import annotations

import base64
import hashlib
import ipaddress
from collections.abc import Collection
from functools import lru_cache
from typing import Final, TypeAlias

from ringleader.errors import FormatError
from ringleader.limits import CELL_ACL_BYTES_MAX
from ringleader.locks import jute
from ringleader.locks.jute import Code, Reader
from ringleader.services.locks.commands import Identities, KeeperError

READ: Final = 1
WRITE: Final = 2
CREATE: Final = 4
DELETE: Final = 8
ADMIN: Final = 16

OPEN: Final = b""
#: The identity that no ACL restricts.
SUPER: Final = b"super:"
#: Whoever has shown the cluster's password.  No credential has this digest.
DEFAULT: Final = b"digest:default:*"
_DEFAULT_ID = DEFAULT.removeprefix(b"digest:")

#: Permissions, scheme, id.
Entry: TypeAlias = tuple[int, bytes, bytes]
_ENTRIES_MAX = CELL_ACL_BYTES_MAX // 16  # no valid entry is shorter


def digest(credential: bytes) -> bytes:
    """The identity that b"user:password" proves.  The protocol prescribes SHA-1."""
    hashed = hashlib.sha1(credential, usedforsecurity=False).digest()
    return b"digest:%b:%b" % (credential.partition(b":")[0], base64.b64encode(hashed))


@lru_cache(maxsize=1024)
def split_identities(identities: Identities) -> tuple[tuple[bytes, ...], Identities]:
    """The digests of the cluster's password, as ids in an ACL; and all other identities."""
    if DEFAULT not in identities:
        return (), identities
    secret = [
        each for each in identities if each.startswith(b"digest:default:") and each != DEFAULT
    ]
    ids = tuple(each.removeprefix(b"digest:") for each in secret)
    return ids, tuple(each for each in identities if each not in secret)


def encode(entries: Collection[Entry]) -> bytes:
    return jute.INT.pack(len(entries)) + b"".join(
        jute.INT.pack(may) + jute.buffer(scheme) + jute.buffer(id) for may, scheme, id in entries
    )


def read_from(reader: Reader) -> bytes:
    """The bytes of the ACL in a request.

    Raises:
        Refused: it is too long.  The rest of the request cannot be read.
    """
    start = reader.at
    if reader.data.startswith(jute.OPEN_ACL, start):
        reader.at += len(jute.OPEN_ACL)
        return OPEN
    for _ in range(reader.int32()):
        reader.int32(), reader.buffer(), reader.buffer()
        if reader.at - start > CELL_ACL_BYTES_MAX:
            raise KeeperError(Code.INVALID_ACL, "length of an ACL")
    return reader.data[start : reader.at]


@lru_cache(maxsize=256)
def normalize(given: bytes, identities: Identities) -> bytes | None:
    """An ACL from `read_from`, as it is kept; None if it is invalid, or becomes too long."""
    digests, public = split_identities(identities)
    own = [each.partition(b":") for each in public if each.startswith((b"digest:", b"x509:"))]
    if len(own) > 1:  # all clients know the cluster's password, so it would open the znode to all
        own = [each for each in own if b"".join(each) != DEFAULT]
    entries: list[Entry] = []
    for may, scheme, id in dict.fromkeys(_entries(given)):
        if scheme == b"auth" and own and len(entries) < _ENTRIES_MAX:  # stands for whoever asks
            entries += [(may, each[0], each[2]) for each in own]
        elif scheme == b"digest" and id in digests:
            entries.append((may, scheme, _DEFAULT_ID))
        elif _is_valid(scheme, id):
            entries.append((may, scheme, id))
        else:
            return None
    acl = encode(entries)
    return acl if entries and len(acl) <= CELL_ACL_BYTES_MAX else None


def _entries(acl: bytes) -> list[Entry]:
    """A damaged ACL grants nothing.  To raise would stop every replica at the same write."""
    reader = Reader(acl)
    try:
        return [(reader.int32(), reader.string(), reader.string()) for _ in range(reader.int32())]
    except FormatError:
        return []


def _is_valid(scheme: bytes, id: bytes) -> bool:
    match scheme:
        case b"world":
            return id == b"anyone"
        case b"digest":
            return id.rstrip(b":").count(b":") == 1
        case b"ip":
            return _network(id) is not None
        case b"x509":
            return b"=" in id
    return False


def _network(text: bytes) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text.decode(), strict=False)
    except ValueError:
        return None


@lru_cache(maxsize=1024)
def _granted(acl: bytes, identities: Identities) -> int:
    granted = 0
    addresses = [_network(each[3:]) for each in identities if each.startswith(b"ip:")]
    for may, scheme, id in _entries(acl):
        network = _network(id) if scheme == b"ip" else None
        is_inside = network and any(each and each[0] in network for each in addresses)
        if is_inside or scheme == b"world" or scheme + b":" + id in identities:
            granted |= may
    return granted


def allows(acl: bytes, identities: Identities, wanted: int) -> bool:
    """Whether the ACL grants one of the wanted permissions."""
    return not acl or SUPER in identities or bool(_granted(acl, identities) & wanted)


def require(acl: bytes, identities: Identities, wanted: int) -> None:
    if acl and not allows(acl, identities, wanted):
        raise KeeperError(Code.NO_AUTH)


def for_reply(acl: bytes, identities: Identities) -> bytes:
    """The ACL for a reply.  Only administrators see the hashes of passwords."""
    if allows(acl, identities, ADMIN):
        if (digests := split_identities(identities)[0]) and _DEFAULT_ID in acl:
            ids = {(b"digest", _DEFAULT_ID): digests[-1]}  # as the client knows it
            return encode([(may, by, ids.get((by, id), id)) for may, by, id in _entries(acl)])
        return acl or jute.OPEN_ACL
    return encode(
        [
            (may, scheme, id.partition(b":")[0] + b":x" if scheme == b"digest" else id)
            for may, scheme, id in _entries(acl)
        ]
    )
