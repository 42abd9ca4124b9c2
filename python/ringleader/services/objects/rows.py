"""The true state of a shard's objects: encoded rows, which change only as the log says.

Nothing here runs a user's code or needs a user's class. So all replicas are equal, whatever class
they have, and a snapshot only copies bytes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, TypeAlias

from ringleader.errors import FormatError
from ringleader.limits import OBJECT_KEY_MS, OBJECT_SLICE_BYTES
from ringleader.services.objects.entries import BatchId, Change, Number
from ringleader.services.objects.values import DECODE_ERRORS, decoder

#: The rows of an object, by the stored name of their field and their id.
ObjectRows: TypeAlias = dict[tuple[str, int], bytes]
Tables: TypeAlias = dict[str, dict[str, ObjectRows]]

#: The kinds that are no classes: the results of idempotency keys, an unfinished upgrade, and the
#: mark that objects were dropped because they equalled their defaults.
KEYS: Final = "-keys"
STAGED: Final = "-staged"
DROPPED: Final = "-dropped"
#: The only row of an idempotency key. It holds the time, a hash of the call, and the result.
KEY_ROW: Final = ("", -1)
decode_key_row: Final = decoder(tuple[Number, int, bytes])

#: What a row counts for in addition to its bytes. This is a part of the format of snapshots.
_ROW_BYTES: Final = 24


def size_of(rows: Mapping[tuple[str, int], bytes | None]) -> int:
    """Return what some rows count for in `Rows.size`."""
    return sum(map(len, filter(None, rows.values()))) + _ROW_BYTES * len(rows)


def _time_of_key(rows: ObjectRows) -> int:
    try:
        return int(decode_key_row(rows[KEY_ROW])[0])
    except (KeyError, *DECODE_ERRORS) as error:
        raise FormatError(f"a stored idempotency key is invalid: {error!r}") from None


def changed(rows: ObjectRows | None, change: Change) -> ObjectRows | None:
    """Apply a change to an object's rows in place, and return them. None stands for no object."""
    _, _, is_new, edits = change
    if edits is None:
        return None
    if is_new or rows is None:
        rows = {}
    for key, data in edits.items():
        if data is None:
            rows.pop(key, None)
        else:
            rows[key] = data
    return rows


class Rows:
    """Holds the rows of all objects of one shard. Whoever uses it holds the machine's lock.

    Attributes:
        tables: the rows of each object, by kind and name.
        outlines: the encoded `Outline` of each kind. It is replaced, and never changed.
        last: the id of the last batch that took effect.
        size: about the bytes of a snapshot.
        on_change: is told of each change, after it is applied.
    """

    def __init__(self, outlines: dict[str, bytes], last: BatchId = (0, 0)) -> None:
        self.tables: Tables = {}
        self.outlines = outlines
        self.last = last
        self.size = 0
        self.on_change: Callable[[Change], None] = lambda change: None
        #: The time and the name of each idempotency key, the oldest first.
        self._keys: deque[tuple[int, str]] = deque()
        #: The snapshots that are being read, and the objects whose rows none of them shares.
        self._cuts = 0
        self._unshared: set[tuple[str, str]] = set()

    @property
    def count(self) -> int:
        """Return the number of objects."""
        return sum(len(table) for kind, table in self.tables.items() if is_class(kind))

    def get(self, kind: str, name: str) -> ObjectRows | None:
        """Return an object's rows, which later changes modify, or None if it does not exist."""
        table = self.tables.get(kind)
        return None if table is None else table.get(name)

    def apply(self, changes: Iterable[Change]) -> None:
        """Create, change and delete objects. Raise FormatError for an invalid idempotency key."""
        for change in changes:
            kind, name, is_new, edits = change
            if (table := self.tables.get(kind)) is None:
                table = self.tables[kind] = {}
            rows = table.get(name)
            if rows is None or is_new or edits is None:
                self.size -= size_of(table.pop(name, {}))
                if (rows := changed(None, change)) is not None:
                    table[name] = rows
                    self.size += size_of(rows)
                    if kind == KEYS:
                        self._keys.append((_time_of_key(rows), name))
            else:
                if self._cuts and (kind, name) not in self._unshared:
                    self._unshared.add((kind, name))
                    rows = table[name] = rows.copy()
                for key, data in edits.items():
                    if (old := rows.get(key)) is not None:
                        self.size -= len(old) + _ROW_BYTES
                    if data is None:
                        rows.pop(key, None)
                    else:
                        rows[key] = data
                        self.size += len(data) + _ROW_BYTES
            self.on_change(change)

    def drop(self, kind: str) -> None:
        """Delete all objects of a kind."""
        self.size -= sum(map(size_of, self.tables.pop(kind, {}).values()))

    def promote(self, kind: str) -> None:
        """Replace all objects of a kind with the staged ones."""
        self.drop(kind)
        self.tables[kind] = self.tables.pop(STAGED, {})

    def expire_keys(self, now_ms: int, count_max: int) -> None:
        """Delete some of the idempotency keys that are too old."""
        keys = self._keys
        while keys and count_max and keys[0][0] + OBJECT_KEY_MS < now_ms:
            self.size -= size_of(self.tables[KEYS].pop(keys.popleft()[1], {}))
            count_max -= 1

    def share(self) -> Tables:
        """Return the tables as they are now. They stay so until `release`."""
        self._cuts += 1
        self._unshared = set()
        return {kind: table.copy() for kind, table in self.tables.items()}

    def release(self) -> None:
        """Note that one result of `share` is no longer read."""
        self._cuts -= 1
        if not self._cuts:
            self._unshared = set()


def is_class(kind: str) -> bool:
    """Return whether a kind is that of a user's class."""
    return kind not in (KEYS, STAGED, DROPPED)


def pieces(tables: Tables, piece_bytes: int = OBJECT_SLICE_BYTES) -> Iterator[list[Change]]:
    """Yield changes that create all objects of these tables, in lists of about a given size."""
    piece: list[Change] = []
    size = 0
    for kind in sorted(tables):
        for name, rows in tables[kind].items():
            edits: dict[tuple[str, int], bytes | None] = {}
            piece.append((kind, name, True, edits))
            size += len(name) + _ROW_BYTES
            for key, data in rows.items():
                if size >= piece_bytes and edits:
                    yield piece
                    edits, size = {}, 0
                    piece = [(kind, name, False, edits)]
                edits[key] = data
                size += len(data) + _ROW_BYTES
            if size >= piece_bytes:
                yield piece
                piece, size = [], 0
    if piece:
        yield piece
