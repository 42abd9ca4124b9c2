"""How a machine joins: the messages, and the newcomer's side.  `door` is the cluster's side.

    1  A first visit fetches the `JoinTerms`.  The node checks its ports and certificate by them.
    2  It writes a random token to its directory.  Its disk id is the token's hash.
    3  A second visit brings the `JoinApplication`.  The map binds the secret to that disk.
    4  From the `JoinAccepted`, the caller writes the directory.

After a crash, the same command goes on with the same token.  Disk ids are public and tokens are
not, so a used secret is of no use to anybody else.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import socket
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from msgspec import Struct

from ringleader.errors import FormatError, RefusedError, SettingError, UnreachableError
from ringleader.limits import DISK_ID_BYTES
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.datadir import checksummed, level
from ringleader.runtime.net.tls import peer_dial
from ringleader.runtime.peers.rpc import rpc_call
from ringleader.storage import durable

PURPOSE: Final = "join"
FILE_NAME: Final = "joining.json"
#: How long a newcomer waits for the cluster to get a coordinator.
TIMEOUT_S: Final = 30.0
_AGAIN_S = 0.2
_T = TypeVar("_T")


class JoinTerms(Struct, tag="Terms"):
    """The answer to an empty request.

    Attributes:
        name: that the secret is for.
        host: the address from which the visit came.
        ports: of the node that answers, by their names in the cluster file; only those in use.
        tls_clients: whether clients use TLS.
    """

    name: str
    host: str
    ports: dict[str, int]
    tls_clients: bool


class JoinApplication(Struct):
    """Uses the secret up.  `knows`: the highest level of the newcomer's release."""

    token: bytes
    host: str
    ports: dict[str, int]
    knows: int


class JoinAccepted(Struct, tag="Welcome"):
    """An encoded map that has the newcomer, and what a node needs besides."""

    map: bytes
    settings: bytes


class JoinDenied(Struct, tag="Denial"):
    """In place of any answer.  `is_transient`: ask again."""

    why: str
    is_transient: bool = msgspec.field(name="may_pass", default=False)


def disk_of(token: bytes, key: bytes) -> bytes:
    """The disk id of the newcomer with this token and secret."""
    return hashlib.sha256(key + token).digest()[:DISK_ID_BYTES]


def decoded(data: bytes, kind: type[_T]) -> _T:
    """Raises FormatError."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise FormatError(f"a message of a visit is malformed: {error}") from None


def ports_for(terms: JoinTerms, given: Mapping[str, int]) -> dict[str, int]:
    """The newcomer's ports.  Those not given are as far from `port` as on the node that answered.

    Raises:
        SettingError: such a port does not exist.
    """
    shift = given.get("port", terms.ports["port"]) - terms.ports["port"]
    ports = {kind: port + shift for kind, port in terms.ports.items()} | dict(given)
    for kind, port in ports.items():
        if not 0 < port < 2**16:
            raise SettingError(f"give {_option(kind)}: its default, {port}, is not a valid port")
    return ports


def check_ports(listen: str, ports: Mapping[str, int]) -> None:
    """Raises SettingError if this machine cannot listen on all of them."""
    for kind, port in ports.items():
        try:
            family, *_, address = socket.getaddrinfo(listen, port, type=socket.SOCK_STREAM)[0]
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(address)
        except (OSError, UnicodeError) as error:
            raise SettingError(
                f"cannot listen on {listen} port {port}: {getattr(error, 'strerror', error)}: "
                f"give another {_option(kind)}, --host or --bind"
            ) from error


def _option(kind: str) -> str:
    return "--" + kind.replace("_", "-")


class JoinClient:
    """Visits one node of a cluster.  Its methods raise as `rpc_call`."""

    def __init__(self, address: tuple[str, int], key: bytes, tls: Tls) -> None:
        self._address = address
        self._key = key
        self._context = peer_dial(tls)

    def terms(self) -> JoinTerms:
        """Changes nothing."""
        return self._ask(b"", JoinTerms)

    def apply(self, directory: Path, host: str, ports: dict[str, int]) -> JoinAccepted:
        """Become a node of the map.  Delete `FILE_NAME` once the directory is written.

        A new token that the cluster has certainly not accepted is deleted again.
        """
        path = directory / FILE_NAME
        fields = checksummed.read(path) if path.exists() else None
        on_refusal = path.unlink if fields is None else None
        if fields is None:
            fields = {"token": os.urandom(32).hex()}
            durable.make_directory(directory)
            checksummed.write(path, fields)
        application = JoinApplication(bytes.fromhex(fields["token"]), host, ports, level.NEWEST)
        return self._ask(msgspec.msgpack.encode(application), JoinAccepted, on_refusal)

    def _ask(
        self, request: bytes, kind: type[_T], on_refusal: Callable[[], None] | None = None
    ) -> _T:
        end_s = time.monotonic() + TIMEOUT_S
        while True:
            reply = asyncio.run(rpc_call(self._address, self._context, PURPOSE, self._key, request))
            answer: _T | JoinDenied = decoded(reply, kind | JoinDenied)  # type: ignore[arg-type]
            if not isinstance(answer, JoinDenied):
                return answer
            if not answer.is_transient:
                if on_refusal is not None:
                    on_refusal()
                raise RefusedError(answer.why)
            on_refusal = None  # this request may still take effect
            if time.monotonic() > end_s:
                raise UnreachableError(answer.why)
            time.sleep(_AGAIN_S)
