"""The znodes, their indexes, and changes that can be undone.  `writes` decides what is allowed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, TypeAlias

from msgspec.structs import replace

from ringleader.errors import FormatError
from ringleader.limits import CELL_CONTAINER_MS, CELL_PIECE_ITEMS
from ringleader.locks import jute
from ringleader.locks.jute import STAT, Code, Event
from ringleader.services.locks import acl, paths, quotas
from ringleader.services.locks.commands import (
    CONTAINER,
    EPHEMERAL,
    PERSISTENT,
    PLACEHOLDER,
    TTL,
    ArrayStruct,
    Int32,
    KeeperError,
    Natural,
    Time,
)

CONFIG: Final = jute.CONFIG
#: Every tree has these znodes.
BUILT_IN: Final = (b"/", b"/zookeeper", CONFIG, quotas.ROOT)
#: What a name takes in a list of children, besides its own bytes.
NAME_OVERHEAD: Final = 4
#: Numbering starts again beyond this, once the parent is empty: clients expect 31 bits.
_SEQUENCE_RESTART = 2**30

#: An `Event`, its path, and the ACL that says who may hear of it.
Change: TypeAlias = tuple[int, bytes, bytes]


class Znode(ArrayStruct):
    """A znode, as the snapshot stores it.  Fields not listed here are those of `jute.Stat`.

    life_ms     how long a TTL znode or a placeholder stays.
    ptime       when it last lost a child.
    sequence    the number of its next child.
    delay_ms    its lock-delay, if it is a lock.
    """

    data: bytes | None
    acl: bytes
    czxid: Natural = 0
    mzxid: Natural = 0
    pzxid: Natural = 0
    ctime: Time = 0
    mtime: Time = 0
    kind: Natural = PERSISTENT
    owner: Natural = 0
    ttl_ms: Natural = 0
    version: Int32 = 0
    cversion: Int32 = 0
    aversion: Int32 = 0
    ptime: Time = 0
    sequence: Natural = 0
    delay_ms: Natural = 0


def _next(version: int) -> int:
    """Versions wrap as Java's integers do."""
    return version + 1 if version < 2**31 - 1 else -(2**31)


class DataTree:
    """All znodes.  Only `nodes` is stored; the indexes follow from it, in the same order.

    zxid, now       of the write that is being applied; the machine advances them.
    changes         what that write has done so far; the machine takes them.
    children        path -> name -> czxid; only for znodes that have children.
    listing_bytes   path -> the size of these names in a reply.
    ephemerals      session -> paths.
    timed           the paths of containers and TTL znodes.
    placeholders    the paths of placeholders.
    used            subtree with a quota -> its znodes, and the bytes of their data.
    size            bytes of all paths, data and ACLs.
    """

    def __init__(self, *, is_bare: bool = False) -> None:
        self.zxid = 0
        self.now = 0
        self.changes: list[Change] = []
        self.nodes: dict[bytes, Znode] = {}
        self.children: dict[bytes, dict[bytes, int]] = {}
        self.listing_bytes: dict[bytes, int] = {}
        self.ephemerals: dict[int, dict[bytes, None]] = {}
        self.timed: dict[bytes, None] = {}
        self.placeholders: dict[bytes, None] = {}
        self.used: dict[bytes, tuple[int, int]] = {}
        self.size = 0
        self._undo: list[Callable[[], object]] | None = None
        if not is_bare:
            nodes = {path: Znode(b"", acl.OPEN) for path in BUILT_IN}
            nodes[CONFIG].acl = acl.encode([(acl.READ, b"world", b"anyone")])
            list(self.loading([nodes]))

    # --- reading --------------------------------------------------------------------------------

    def get(self, path: bytes) -> Znode:
        node = self.nodes.get(path)
        if node is None:
            raise KeeperError(Code.NO_NODE)
        return node

    def stat(self, path: bytes, node: Znode) -> bytes:
        return STAT.pack(
            node.czxid, node.mzxid, node.ctime, node.mtime, node.version, node.cversion,
            node.aversion, node.owner, len(node.data or b""), len(self.children.get(path, ())),
            node.pzxid,
        )  # fmt: skip

    def descendants(self, path: bytes) -> int:
        """How many znodes are below this one."""
        children, count = self.children, 0
        ahead = [path] if path in children else []
        while ahead:
            names = children[above := ahead.pop()]
            count += len(names)
            if 16 * count > len(children):  # it is cheaper to look at all directories
                prefix = paths.join(path, b"")
                return sum(len(v) for k, v in children.items() if k.startswith(prefix) or k == path)
            ahead += filter(children.__contains__, map(paths.join(above, b"").__add__, names))
        return count

    def is_due(self, path: bytes, now_ms: int) -> bool:
        """Whether this is a container or a TTL znode whose time is over."""
        node = self.nodes.get(path)
        if node is None or path in self.children:
            return False
        if node.kind == CONTAINER:  # one with a lock-delay stays, or the delay would be lost
            was_used = node.cversion != 0
            return was_used and not node.delay_ms and now_ms >= node.ptime + CELL_CONTAINER_MS
        return node.kind == TTL and now_ms >= node.mtime + node.ttl_ms

    # --- changing -------------------------------------------------------------------------------

    def add(self, path: bytes, node: Znode) -> None:
        above = self._link(path, node)
        if self._undo is not None:
            self._undo.append(partial(self._unlink, path))
        if subtree := quotas.subtree_of(path, quotas.LIMITS):
            self.used[subtree] = self._usage(subtree)
            if self._undo is not None:
                self._undo.append(partial(self.used.pop, subtree))
        self.changes.append((Event.CREATED, path, node.acl))
        self._note_children(above).sequence += 1

    def remove(self, path: bytes) -> None:
        node = self.nodes[path]
        if self.used and (subtree := quotas.subtree_of(path, quotas.LIMITS)):
            used = self.used.pop(subtree)
            if self._undo is not None:
                self._undo.append(partial(self.used.__setitem__, subtree, used))
        above = self._unlink(path)
        if self._undo is not None:
            self._undo.append(partial(self._link, path, node))
        self.changes.append((Event.DELETED, path, node.acl))
        parent = self._note_children(above)
        parent.ptime = self.now
        if parent.sequence > _SEQUENCE_RESTART and above not in self.children:
            parent.sequence = 0

    def set_data(self, path: bytes, data: bytes | None) -> None:
        node = self.edit(path)
        if more := len(data or b"") - len(node.data or b""):
            self._count(path, 0, more, 0)
        node.data = data
        node.version = _next(node.version)
        node.mzxid = self.zxid
        node.mtime = self.now
        self.changes.append((Event.CHANGED, path, node.acl))

    def set_acl(self, path: bytes, node_acl: bytes) -> None:
        node = self.edit(path)
        self.size += len(node_acl) - len(node.acl)
        node.acl = node_acl
        node.aversion = _next(node.aversion)

    def edit(self, path: bytes) -> Znode:
        """The znode, for a change of its fields.  It is a copy: a cut may hold the old one."""
        old = self.nodes[path]
        node = self.nodes[path] = replace(old)
        if self._undo is not None:
            self._undo.append(partial(self._put_back, path, old))
        return node

    @contextmanager
    def atomically(self) -> Iterator[None]:
        """Undo all changes of the block if it is `KeeperError`."""
        self._undo = []
        try:
            yield
        except KeeperError:
            for step in reversed(self._undo):
                step()
            self.changes.clear()
            raise
        finally:
            self._undo = None

    def _note_children(self, path: bytes) -> Znode:
        node = self.edit(path)
        node.cversion = _next(node.cversion)
        node.pzxid = self.zxid
        self.changes.append((Event.CHILDREN, path, node.acl))
        return node

    def _put_back(self, path: bytes, old: Znode) -> None:
        new, self.nodes[path] = self.nodes[path], old
        if old.data is not new.data or old.acl is not new.acl:
            more = len(old.data or b"") - len(new.data or b"")
            self._count(path, 0, more, len(old.acl) - len(new.acl))

    # --- indexes --------------------------------------------------------------------------------

    def loading(self, parts: Iterable[dict[bytes, Znode]]) -> Iterator[None]:
        """Fill a bare tree, in slices.  A child may come before its parent.

        Raises:
            FormatError: the znodes are not a tree.
        """
        nodes, used = self.nodes, {}
        for part in parts:
            for path, node in part.items():
                above, slash, name = path.rpartition(b"/")
                if path in nodes or not (path == b"/" or (slash and name and above != b"/")):
                    raise FormatError(f"{path!r} is no path, or occurs twice")
                if name:
                    self._link(path, node)
                else:
                    nodes[path] = node
                    self._count(path, 1, len(node.data or b""), len(path) + len(node.acl))
                if subtree := quotas.subtree_of(path, quotas.LIMITS):
                    used[subtree] = 0, 0
            yield
        if not all(path in nodes and nodes[path].kind == PERSISTENT for path in BUILT_IN):
            raise FormatError("a built-in znode is missing")
        for count, path in enumerate(self.children, 1):
            if path not in nodes or nodes[path].kind in (EPHEMERAL, PLACEHOLDER):
                raise FormatError(f"the znodes in {path!r} have no parent")
            if not count % CELL_PIECE_ITEMS:
                yield
        self.used = used
        for count, (path, node) in enumerate(nodes.items() if used else (), 1):
            data_bytes = len(node.data or b"")
            self._count(path, 1, data_bytes, -data_bytes)  # `size` has them already
            if not count % CELL_PIECE_ITEMS:
                yield

    def _usage(self, subtree: bytes) -> tuple[int, int]:
        """Counts what `used` is to hold for a new quota."""
        znodes = size = 0
        ahead = [subtree] if subtree in self.nodes else []
        for path in ahead:
            if known := self.used.get(path):
                znodes, size = znodes + known[0], size + known[1]
                continue
            znodes, size = znodes + 1, size + len(self.nodes[path].data or b"")
            names = self.children.get(path, ())
            if 16 * (len(ahead) + len(names)) > len(self.nodes):  # it is cheaper to look at all
                prefix = subtree + b"/"
                below = [len(v.data or b"") for k, v in self.nodes.items() if k.startswith(prefix)]
                return 1 + len(below), len(self.nodes[subtree].data or b"") + sum(below)
            ahead.extend(map((path + b"/").__add__, names))
        return znodes, size

    def _link(self, path: bytes, node: Znode) -> bytes:
        """Returns the parent's path."""
        self.nodes[path] = node
        above, name = paths.split(path)
        self.children.setdefault(above, {})[name] = node.czxid
        self.listing_bytes[above] = self.listing_bytes.get(above, 0) + len(name) + NAME_OVERHEAD
        if node.kind != PERSISTENT:
            self._index_of(node)[path] = None
        self._count(path, 1, len(node.data or b""), len(path) + len(node.acl))
        return above

    def _unlink(self, path: bytes) -> bytes:
        """Returns the parent's path."""
        node = self.nodes.pop(path)
        above, name = paths.split(path)
        del self.children[above][name]
        self.listing_bytes[above] -= len(name) + NAME_OVERHEAD
        if not self.children[above]:
            del self.children[above], self.listing_bytes[above]
        if node.kind != PERSISTENT:
            index = self._index_of(node)
            del index[path]
            if node.kind == EPHEMERAL and not index:
                del self.ephemerals[node.owner]
        self._count(path, -1, -len(node.data or b""), -len(path) - len(node.acl))
        return above

    def _index_of(self, node: Znode) -> dict[bytes, None]:
        if node.kind == EPHEMERAL:
            return self.ephemerals.setdefault(node.owner, {})
        return self.placeholders if node.kind == PLACEHOLDER else self.timed

    def _count(self, path: bytes, znodes: int, data_bytes: int, other_bytes: int) -> None:
        self.size += data_bytes + other_bytes
        if self.used:
            for above in paths.covering(path, self.used):
                used = self.used[above]
                self.used[above] = used[0] + znodes, used[1] + data_bytes
