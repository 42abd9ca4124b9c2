"""ZooKeeper's requests as bytes, each without its length and xid; and random ones."""

from collections.abc import Sequence
from random import Random

from ringleader.locks import jute
from ringleader.locks.jute import INT, LONG, Op
from ringleader.services.locks.acl import digest

#: The modes of `create`.
EPHEMERAL, SEQUENTIAL, CLAIM, CONTAINER, TTL = 1, 2, 3, 4, 5
ANN = digest(b"ann:secret").decode()


def pack(*fields: bool | int | str | bytes | None) -> bytes:
    packed = []
    for each in fields:
        if isinstance(each, int):
            packed.append((jute.BOOL if isinstance(each, bool) else INT).pack(each))
        else:
            packed.append(jute.buffer(each.encode() if isinstance(each, str) else each))
    return b"".join(packed)


def connect(
    session: int = 0,
    password: bytes = bytes(16),
    *,
    timeout_ms: int = 30_000,
    seen: int = 0,
    read_only: bool | None = False,
) -> bytes:
    """Return the whole frame of a connect request."""
    flag = b"" if read_only is None else pack(read_only)
    return jute.buffer(jute.CONNECT.pack(0, seen, timeout_ms, session) + pack(password) + flag)


def acl(*entries: tuple[int, str]) -> bytes:
    """Each entry is permissions, and "scheme:id"."""
    return pack(len(entries)) + b"".join(pack(may, *who.split(":", 1)) for may, who in entries)


def create(
    path: str | bytes,
    data: bytes | None = b"",
    mode: int = 0,
    acl: bytes = jute.OPEN_ACL,
    ttl_ms: int | None = None,
) -> bytes:
    if ttl_ms is not None:
        return pack(Op.CREATE_TTL, path, data) + acl + pack(mode) + LONG.pack(ttl_ms)
    op = Op.CREATE_CONTAINER if mode == CONTAINER else Op.CREATE
    return pack(op, path, data) + acl + pack(mode)


def delete(path: str, version: int = -1) -> bytes:
    return pack(Op.DELETE, path, version)


def put(path: str, data: bytes | None = b"", version: int = -1) -> bytes:
    return pack(Op.SET_DATA, path, data, version)


def check(path: str, version: int = -1) -> bytes:
    return pack(Op.CHECK, path, version)


def set_acl(path: str, acl: bytes, version: int = -1) -> bytes:
    return pack(Op.SET_ACL, path) + acl + pack(version)


def exists(path: str, watch: bool = False) -> bytes:
    return pack(Op.EXISTS, path, watch)


def get(path: str, watch: bool = False) -> bytes:
    return pack(Op.GET_DATA, path, watch)


def ls(path: str, watch: bool = False) -> bytes:
    return pack(Op.GET_CHILDREN, path, watch)


def auth(credential: str, scheme: str = "digest") -> bytes:
    return pack(Op.AUTH, 0, scheme, credential)


def multi(*parts: bytes, op: int = Op.MULTI) -> bytes:
    between = pack(False, -1)
    return pack(op) + b"".join(part[:4] + between + part[4:] for part in parts) + jute.END


def set_watches(seen: int, *lists: Sequence[str]) -> bytes:
    """Of data, of missing znodes, of children; maybe also persistent and recursive ones."""
    op = Op.SET_WATCHES if len(lists) == 3 else Op.SET_WATCHES2
    return pack(op) + LONG.pack(seen) + b"".join(pack(len(each), *each) for each in lists)


_ACLS = [
    *[jute.OPEN_ACL] * 20,
    *(acl((may, "world:anyone"), (31, ANN)) for may in (0, 1, 2, 4, 8, 16, 15)),
    *(acl((31, ANN), (31, who)) for who in (ANN, "auth:", "ip:127.0.0.0/8", "ip:10.0.0.1")),
    *(acl((31, who)) for who in ("world:all", "digest:ann", "ip:home", "no:body")),
    acl(),
]


def random_part(random: Random, paths: Sequence[str]) -> bytes:
    """A write that a multi can hold."""
    pick = random.choice
    path, data, version = pick(paths), pick([None, b"", b"7", b"2000"]), pick([-1, -1, -1, 0, 1])
    match random.randrange(10):
        case 0 | 1:
            return create(path, data, pick([0, 0, 0, 0, 1, 2, 3, 4]), pick(_ACLS))
        case 2:
            return pack(Op.CREATE2) + create(path, data, pick([0, 0, 1, 3, 9]), pick(_ACLS))[4:]
        case 3:
            return create(path, data, pick([5, 5, 6]), pick(_ACLS), 1000)
        case 4 | 5 | 6:
            return delete(path, version)
        case 7 | 8:
            return put(path, data, version)
    return check(path, version)


def random_request(random: Random, paths: Sequence[str]) -> bytes:
    """Any request about the tree, or about watches that fire once."""
    pick = random.choice
    path, some = pick(paths), range(random.randrange(4))
    match random.randrange(16):
        case 0 | 1 | 2 | 3:
            op = pick([Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2])
            return pack(op, path, pick([False, True]))
        case 4 | 5:
            return pack(pick([Op.GET_ACL, Op.SYNC, Op.GET_EPHEMERALS, Op.COUNT_DESCENDANTS]), path)
        case 6:
            return set_acl(path, pick(_ACLS), pick([-1, -1, 0, 1]))
        case 7:
            return pack(pick([Op.CHECK_WATCHES, Op.REMOVE_WATCHES]), path, pick([1, 2, 3]))
        case 8:
            reads = multi(*(pick([get, ls])(pick(paths)) for _ in some), op=Op.MULTI_READ)
            again = set_watches(pick([0, 2**60]), *([pick(paths)] for _ in range(3)))
            reconfig = pack(Op.RECONFIG, None, "1", None) + LONG.pack(-1)
            return pick([reads, reads, again, again, pack(Op.WHO_AM_I), reconfig])
        case 9 | 10:
            return multi(*(random_part(random, paths) for _ in some))
    part = random_part(random, paths)
    return multi(part) if part.startswith(pack(Op.CHECK)) else part
