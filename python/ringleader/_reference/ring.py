"""A ring's table of points in plain Python: a sorted list, and bisect.

Every change rebuilds the whole table. The C code's patches must give the same result.
"""

from __future__ import annotations

import operator
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from typing import Any, final

import numpy as np
from numpy.typing import NDArray

from ringleader._reference import hashing
from ringleader._reference.keys import Column, key_bytes
from ringleader._reference.scalar import simd as simd
from ringleader._reference.scalar import simd_force as simd_force
from ringleader._reference.scalar import simd_supported as simd_supported
from ringleader.errors import EmptyRingError, SettingTypeError, TooFewNodes, _only_these

CIRCLE = 1 << 64


def hash_function(kind: int, seed: int, seed_hi: int) -> Callable[[bytes], int]:
    """Bytes to 64 bits, for one of the hashes that a ring may be built on."""
    if kind == 0:
        return lambda data: hashing.xxh3_64(data, seed)
    if kind == 1:
        return lambda data: hashing.xxh64(data, seed)
    if kind == 2:
        return lambda data: hashing.murmur3_x64_128(data, seed) % CIRCLE
    if kind == 3:
        secret = (seed + (seed_hi << 64)).to_bytes(16, "little")
        return lambda data: hashing.siphash13(data, secret)
    if kind == 4:
        return lambda data: int.from_bytes(hashing.md5(data)[:4], "little") << 32
    if kind == 5:
        return lambda data: hashing.crc32(data) << 32
    if kind == 6:
        return lambda data: hashing.cassandra_token(data) + (1 << 63)
    if kind == 7:
        return lambda data: hashing.redis_slot(data) << 50
    if kind == 8:
        return lambda data: hashing._jenkins(data) << 32
    if kind == 9:
        return lambda data: hashing._twemproxy(data, seed) << 32
    raise ValueError(f"unknown hash kind {kind}")


@final
class Table:
    """The points of one state of a ring, in the order (token, name of the node)."""

    def __init__(
        self,
        kind: int,
        seed: int,
        seed_hi: int,
        nodes: tuple[Any, ...],
        counts: Sequence[int],
        tokens: Sequence[int] | None = None,
    ) -> None:
        if len(counts) != len(nodes):
            raise ValueError(f"{len(counts)} counts for {len(nodes)} nodes")
        self.settings = (kind, seed, seed_hi)
        self.policies: dict[Any, Any] = {}
        self.recent_policies: list[Any] = [()]
        self.prepared: list[Any] = [()]
        self.nodes_by_name: dict[str, Any] = {}
        self.names_asked = 0
        self.nodes = nodes
        self._counts = [int(count) for count in counts]
        self._hash = hash_function(kind, seed, seed_hi)
        self.has_given_tokens = tokens is not None
        points = []
        if tokens is not None:
            if len(tokens) != sum(self._counts):
                raise ValueError(f"{len(tokens)} tokens do not match the counts")
            owners = [at for at, count in enumerate(self._counts) for _ in range(count)]
            points = [(int(token), at) for token, at in zip(tokens, owners, strict=True)]
        for position, node in enumerate(nodes if tokens is None else ()):
            name_hash = self._hash(node.name.encode()).to_bytes(8, "little")
            for i in range(self._counts[position]):
                token = self._hash(name_hash + i.to_bytes(8, "little"))
                points.append((token, position))  # positions are in the order of names
        points.sort()
        self._tokens = [token for token, _ in points]
        self._owners = [position for _, position in points]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(node.name for node in self.nodes)

    @property
    def live_count(self) -> int:
        return sum(count > 0 for count in self._counts)

    @property
    def point_count(self) -> int:
        return len(self._tokens)

    @property
    def nbytes(self) -> int:
        return 16 * len(self._tokens)

    def without(self, positions: Iterable[int]) -> Table:
        counts = list(self._counts)
        for position in positions:
            self.points_at(position)  # checks it
            counts[position] = 0
        points = sorted(zip(self._owners, self._tokens, strict=True))
        tokens = [token for owner, token in points if counts[owner]]
        return Table(*self.settings, self.nodes, counts, tokens)

    def walk_names(self, key: Any, n: int) -> list[str]:
        return [self.nodes[position].name for position in self.walk(key_bytes(key), n)]

    def points_at(self, position: int) -> int:
        if not 0 <= position < len(self.nodes):
            raise IndexError(f"there is no position {position}")
        return self._counts[position]

    def counts(self) -> NDArray[np.uint32]:
        return np.array(self._counts, dtype=np.uint32)

    def tokens(self) -> NDArray[np.uint64]:
        return np.array(self._tokens, dtype=np.uint64)

    def owners(self) -> NDArray[np.uint32]:
        return np.array(self._owners, dtype=np.uint32)

    def arcs(self) -> list[int]:
        arcs = [0] * len(self.nodes)
        for i, token in enumerate(self._tokens):
            before = self._tokens[i - 1] if i > 0 else self._tokens[-1] - CIRCLE
            arcs[self._owners[i]] += token - before
        return arcs

    def owner(self, data: bytes) -> int:
        """The position of the node that owns this encoded key."""
        if not self._tokens:
            raise_empty(self.nodes)
        index = bisect_left(self._tokens, self._hash(data))
        return self._owners[index % len(self._owners)]

    def walk(self, data: bytes, wanted: int) -> list[int]:
        """The positions of the first `wanted` distinct nodes, clockwise."""
        wanted = self.check_wanted(wanted)
        start = bisect_left(self._tokens, self._hash(data))
        found: list[int] = []
        for step in range(len(self._owners)):
            position = self._owners[(start + step) % len(self._owners)]
            if position not in found:
                found.append(position)
            if len(found) == wanted:
                break
        return found

    def check_wanted(self, wanted: int) -> int:
        if not self._tokens:
            raise_empty(self.nodes)
        if isinstance(wanted, bool) or not hasattr(wanted, "__index__"):
            raise SettingTypeError(f"n must be an int or Replicas, not {type(wanted).__name__}")
        wanted = operator.index(wanted)
        if wanted < 1:
            raise TooFewNodes(f"n={wanted} nodes were asked for; ask for at least 1")
        if wanted > self.live_count:
            raise TooFewNodes(
                f"n={wanted} distinct nodes were asked for, but only {self.live_count} of the "
                f"ring's nodes {_only_these(self.live_count, self.nodes)}; "
                "ask for fewer, or add nodes"
            )
        return wanted

    def _check_range(self, column: Column, size: int, lo: int, hi: int) -> None:
        if not self._tokens:
            raise_empty(self.nodes)
        if not 0 <= lo <= hi <= len(column) or hi > size:
            raise ValueError("the range lies outside the column or out")

    def lookup(self, column: Column, out: NDArray[np.uint32], lo: int, hi: int) -> None:
        self._check_range(column, len(out), lo, hi)
        for i, data in enumerate(column.tolist(lo, hi), start=lo):
            out[i] = self.owner(data)

    def lookup_replicas(self, column: Column, out: NDArray[np.uint32], lo: int, hi: int) -> None:
        self._check_range(column, len(out), lo, hi)
        self.check_wanted(out.shape[1])
        for i, data in enumerate(column.tolist(lo, hi), start=lo):
            out[i] = self.walk(data, out.shape[1])


def raise_empty(nodes: tuple[Any, ...]) -> None:
    if nodes:
        raise EmptyRingError(
            f"none of the ring's {len(nodes)} nodes has a positive weight; "
            "give one a weight with set_weight()"
        )
    raise EmptyRingError("the ring has no nodes; add one with add_node()")


class RingBase:
    """The base class of `HashRing`. A change replaces `_table` in one assignment."""

    _table = Table(0, 0, 0, (), ())
    _int_key: Any = None  # or a function that replaces an int key
    # A subclass implements these.
    _nodes_among: Callable[..., list[str]]
    _node_named: Callable[[str], Any]
    _has_node: Callable[[object], bool]

    def _build(
        self,
        kind: int,
        seed: int,
        seed_hi: int,
        nodes: tuple[Any, ...],
        counts: Sequence[int],
        tokens: Sequence[int] | None = None,
    ) -> None:
        self._publish(Table(kind, seed, seed_hi, nodes, counts, tokens))

    def _publish(self, table: Table) -> None:
        self._table = table
        self._table_replaced()

    def _table_replaced(self) -> None:
        """A subclass drops here what it has derived from the old table."""

    def _share(self, other: RingBase) -> None:
        self._publish(other._table)

    def _replace(self, position: int, drop: int, nodes: list[Any], counts: list[int]) -> None:
        table = self._table
        end = position + drop
        members = (*table.nodes[:position], *nodes, *table.nodes[end:])
        counts = table._counts[:position] + counts + table._counts[end:]
        self._publish(Table(*table.settings, members, counts))

    def _add(self, position: int, node: Any, count: int) -> None:
        self._replace(position, 0, [node], [count])

    def _drop(self, position: int) -> None:
        self._replace(position, 1, [], [])

    def _set(self, position: int, node: Any, count: int) -> None:
        self._replace(position, 1, [node], [count])

    def _patch(
        self,
        nodes: tuple[Any, ...],
        position: int,
        gone: NDArray[np.uint64],
        tokens: NDArray[np.uint64],
        owners: NDArray[np.uint32],
    ) -> bool:
        table = self._table
        step = len(nodes) - len(table.nodes)
        going = set(gone.tolist())
        points = zip(table._tokens, table._owners, strict=True)
        kept = [(owner, token) for token, owner in points if token not in going]
        if (
            len(tokens) != len(owners)
            or abs(step) > 1
            or not 0 <= position < max(len(nodes), len(table.nodes))
            or any((some[1:] <= some[:-1]).any() for some in (gone, tokens))
            or (owners >= len(nodes)).any()
            or not going <= set(table._tokens)
            or not {token for _, token in kept}.isdisjoint(tokens.tolist())
            or (step < 0 and any(owner == position for owner, _ in kept))
        ):
            raise ValueError("the edits do not fit the table")
        after = [(owner + step * (owner >= position), token) for owner, token in kept]
        after = sorted([*after, *zip(owners.tolist(), tokens.tolist(), strict=True)])
        counts = [0] * len(nodes)
        for owner, _ in after:
            counts[owner] += 1
        self._publish(Table(*table.settings, nodes, counts, [token for _, token in after]))
        return True

    @property
    def table(self) -> Table:
        return self._table

    def __getitem__(self, key: Any) -> str:
        if self._int_key is not None:
            key = self._int_key(key)
        data = key_bytes(key)
        table = self._table
        name: str = table.nodes[table.owner(data)].name
        return name

    def get_node(self, key: Any, *, exclude: Any = None) -> str:
        return self[key] if exclude is None else self.get_nodes(key, 1, exclude=exclude)[0]

    def node(self, name: str) -> Any:
        """Return the `Node` that has this name.

        Raises:
            NodeNotFound: no node has this name.
        """
        return self._node_named(name)

    def __contains__(self, name: object) -> bool:
        return self._has_node(name)

    def get_nodes(
        self, key: Any, n: Any, *, exclude: Any = None, allow_fewer: bool = False
    ) -> list[str]:
        if exclude is not None or allow_fewer is not False or not hasattr(n, "__index__"):
            return self._nodes_among(self.table, key, n, exclude, allow_fewer)
        if self._int_key is not None:
            key = self._int_key(key)
        table = self._table
        data = key_bytes(key)
        return [table.nodes[position].name for position in table.walk(data, n)]


def direct_handoffs(
    general: Callable[..., list[str]], module: str, qualified_name: str
) -> Callable[..., list[str]]:
    """The reference of the direct path of `handoffs` is the method itself."""
    return general
