"""What the cell's log holds, and what its nodes tell each other.  All of it is msgpack.

These are stored formats: tags and the order of fields never change.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, TypeAlias, TypeVar, final

import msgspec
from msgspec import Meta

from ringleader.errors import FormatError
from ringleader.limits import CLOCK_MS_MAX

Natural: TypeAlias = Annotated[int, Meta(ge=0, le=2**62)]
Int32: TypeAlias = Annotated[int, Meta(ge=-(2**31), lt=2**31)]
Time: TypeAlias = Annotated[int, Meta(ge=0, le=CLOCK_MS_MAX)]
#: What a connection has proven, each as b"scheme:id".
Identities: TypeAlias = tuple[bytes, ...]

#: Kinds of znodes.
PERSISTENT: Final = 0
EPHEMERAL: Final = 1
CONTAINER: Final = 2
TTL: Final = 3
PLACEHOLDER: Final = 4


class KeeperError(Exception):
    """A request is answered with a `jute.Code`.  `limit` names the limit that it met, if any."""

    def __init__(self, code: int, limit: str = "") -> None:
        self.code = code
        self.limit = limit


class ArrayStruct(msgspec.Struct, array_like=True, gc=False):
    """An array of its tag, if it has one, and its fields."""


class Bounds(ArrayStruct):
    """The settings that decide results.  They are in the log, because nodes' files may differ."""

    znodes_max: Natural = 250_000
    bytes_max: Natural = 2**27
    sessions_max: Natural = 20_000
    ephemerals_max: Natural = 20_000
    cache_ms: Int32 = 3_000


# --- what a client's write does ------------------------------------------------------------------


class Create(ArrayStruct, tag=1):
    path: bytes
    data: bytes | None
    acl: bytes
    kind: Annotated[int, Meta(ge=PERSISTENT, le=TTL)]
    is_sequential: bool
    ttl_ms: Natural
    wants_stat: bool


class Delete(ArrayStruct, tag=2):
    path: bytes
    version: Int32


class SetData(ArrayStruct, tag=3):
    path: bytes
    data: bytes | None
    version: Int32


class SetAcl(ArrayStruct, tag=4):
    path: bytes
    acl: bytes
    version: Int32


class Check(ArrayStruct, tag=5):
    path: bytes
    version: Int32


class Fail(ArrayStruct, tag=6):
    """An invalid part of a multi.  An earlier part may fail first.  With OK: an empty write."""

    code: Int32


MultiOp: TypeAlias = Create | Delete | SetData | Check | Fail


class Multi(ArrayStruct, tag=7):
    parts: list[MultiOp]


@final
class Cache(ArrayStruct, tag=8):
    """The session begins or ceases to cache a subtree."""

    path: bytes
    begins: bool


@final
class Close(ArrayStruct, tag=9):
    """The session ends, and releases its locks at once."""


Operation: TypeAlias = MultiOp | SetAcl | Multi | Cache | Close

# --- commands: all that changes the cell ---------------------------------------------------------


class Open(ArrayStruct, tag=1):
    """A new session.  `secret` is its password's hash.  `token` names the connection."""

    token: bytes
    node: str
    secret: bytes
    timeout_ms: Int32


class Attach(ArrayStruct, tag=2):
    """A new connection for a session.  Void unless the attachment `replaces` is in force."""

    token: bytes
    node: str
    secret: bytes
    session: Natural
    replaces: Natural


class Write(ArrayStruct, tag=3):
    attachment: Natural
    number: Natural
    identities: Identities
    operation: Operation


class Lead(ArrayStruct, tag=4):
    """A new leader's first command.  It voids the `Expire` commands of earlier ones."""

    term: int
    bounds: Bounds


class Expire(ArrayStruct, tag=5):
    attachment: Natural
    term: int


class Reap(ArrayStruct, tag=6):
    """Removes a container, a TTL znode or a placeholder, if it is the same one and still due."""

    path: bytes
    czxid: Natural


class Checkpoint(ArrayStruct, tag=7):
    """Changes the recorded deadlines (`services.locks.deadlines`).  Void unless its number is next,
    and its
    term is that of the newest `Lead`.  Level 5."""

    term: int
    number: Natural
    uptime_ms: Natural
    added: dict[Natural, Natural]
    removed: list[Natural]


class Prune(ArrayStruct, tag=8):
    """Removes an empty container, also before its time, if `zxid` was the last change of its data
    or its children, and its lock-delay is still `delay_ms`.  Level 5."""

    path: bytes
    zxid: Natural
    delay_ms: Natural = 0


Command: TypeAlias = Open | Attach | Write | Lead | Expire | Reap | Checkpoint | Prune

# --- messages: they may be lost, repeated or late ------------------------------------------------


class Forward(ArrayStruct, tag=1):
    """To the leader: commands to propose.  Their results come through the log."""

    commands: list[Open | Attach | Write]


class SessionHeartbeat(ArrayStruct, tag=2):
    """To the leader: these attachments are alive, and those in `closed` have lost their
    connections.  Older releases ignore `closed`."""

    round: Natural
    attachments: list[Natural]
    has_clients: bool = True
    closed: list[Natural] = msgspec.field(default_factory=list)


class HeartbeatAck(ArrayStruct, tag=3):
    """From the leader, which has reached `zxid`: the news counts, but not for `refused`."""

    round: Natural
    zxid: Natural
    refused: list[Natural]


class InvalidationAck(ArrayStruct, tag=4):
    """To all: for some sessions, the zxid up to which their caches have dropped what changed."""

    sessions: dict[Natural, Natural]


Message: TypeAlias = Forward | SessionHeartbeat | HeartbeatAck | InvalidationAck

#: A log entry: the leader's clock, and commands.
BATCH: Final = msgspec.msgpack.Decoder(tuple[Time, list[Command]])
MESSAGE: Final[msgspec.msgpack.Decoder[Message]] = msgspec.msgpack.Decoder(Message)
encode = msgspec.msgpack.Encoder().encode

_T = TypeVar("_T")


def decode(decoder: msgspec.msgpack.Decoder[_T], data: Any) -> _T:
    """The value in these bytes.

    Raises:
        FormatError: they hold something else.
    """
    try:
        return decoder.decode(data)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise FormatError(f"invalid data of the lock service: {error}") from None
