"""Lookups that leave nodes out, or accept fewer replicas than were asked for.

A lookup with `exclude` runs on another table, in which all nodes have their old positions:

- A *drained* table is the one that the locator would have if the nodes had the weight 0. Building
  it costs as much as a change of the locator, and lookups in it cost nothing extra.
- A *skipping* table passes the nodes in the order of `get_nodes` (csrc/skipping.h). It takes a bit
  for each node. For an `Exclusion` on a table of partitions, it also lists each partition's nodes.

Where both give the same answers, every set gets the second at first. An `Exclusion` is *prepared*
once it has served as many keys as the table has nodes, and gets the first from then on. Where they
differ, the drained table is right. Some algorithms cannot drain a node.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from weakref import WeakKeyDictionary

from ringleader import kernels, limits
from ringleader._internal.lazy import LazyModule
from ringleader.errors import EmptyRingError, NodeNotFound, NodeTypeError, SettingTypeError
from ringleader.placement.node import Node

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import typing
else:
    typing = LazyModule("typing")


class Exclusion(frozenset[str]):
    """A frozen set of names of nodes, for the argument `exclude` of many lookups.

        >>> from ringleader import HashRing
        >>> ring = HashRing(["cache-1", "cache-2", "cache-3"])
        >>> down = Exclusion(["cache-3"])
        >>> ring.get_node("user:42"), ring.get_node("user:42", exclude=down)
        ('cache-3', 'cache-2')

    `exclude` takes any collection of names, and gives the same answers for all. But for an
    `Exclusion`, the locator prepares a table without these nodes, and keeps it for as long as the
    `Exclusion` is in use. Lookups then cost about as much as those without `exclude`.

    Preparing that table takes about as much time and memory as building the locator. So it happens
    only when the `Exclusion` has served about as many keys as the locator has nodes, counted since
    the locator last changed. Until then, it costs as much as a plain set. Operators such as
    `down | {"cache-1"}` return a plain set.

    Threads and locators may share an `Exclusion`. If you use several on one locator in turns, each
    switch between them costs a few microseconds.

    Args:
        nodes: names or `Node` objects. A locator ignores names that it does not have.

    Raises:
        NodeTypeError: `nodes` is a single name, or contains other objects.
    """

    __slots__ = ()

    def __new__(cls, nodes: Iterable[str | Node] = ()) -> typing.Self:
        return super().__new__(cls, names_in(nodes))


_COLLECTIONS = frozenset({set, frozenset, list, tuple})


def names_in(nodes: typing.Any) -> frozenset[str]:
    """The names in the argument `exclude`."""
    if type(nodes) not in _COLLECTIONS:
        if isinstance(nodes, Exclusion):  # it was checked when it was made
            return nodes
        if isinstance(nodes, (str, bytes, Node)) or not isinstance(nodes, Iterable):
            raise NodeTypeError(
                f"exclude must be a collection of names, such as a set, not {type(nodes).__name__}"
            )
    return frozenset([node if type(node) is str else _name_of(node) for node in nodes])


def _name_of(node: object) -> str:
    if isinstance(node, Node):
        return node.name
    if not isinstance(node, str):
        raise NodeTypeError(f"an excluded node must be a str or a Node, not {type(node).__name__}")
    return "".join(node)


class _Kept:
    """The tables that were derived from one table."""

    def __init__(self, table: typing.Any) -> None:
        self.table = table
        # What skipping tables wrap. A placer holds them in its cell, so they must not refer to it.
        self.inner = table
        if hasattr(table, "state"):
            self.inner = kernels.placer.Placer(table.state, table.nodes, _names_of(table))
        self.prepared: WeakKeyDictionary[Exclusion, typing.Any] = WeakKeyDictionary()
        self.keys_served: WeakKeyDictionary[Exclusion, int] = WeakKeyDictionary()
        self.plain: dict[frozenset[str], typing.Any] = {}

    def is_worth_preparing(self, exclude: Exclusion, keys: int) -> bool:
        keys += len(exclude) // 100  # finding a large set in a cache costs as much as several keys
        served = self.keys_served[exclude] = self.keys_served.get(exclude, 0) + keys
        return served >= len(self.table.nodes)


def count_of(keys: typing.Any) -> int:
    """The number of keys in a column. If it cannot tell, as many as justify any preparation."""
    try:
        return len(keys)
    except TypeError:
        return limits.NODES_MAX


def table_without(
    locator: typing.Any, table: typing.Any, exclude: Iterable[str | Node], keys: int
) -> typing.Any:
    """The table for looking so many `keys` up in `table` of `locator` without the nodes `exclude`.

    Raises:
        EmptyRingError: no node is left.
        NodeTypeError: `exclude` is not a collection of names.
    """
    table.check_wanted(1)
    tables = locator._tables_without
    if tables is None or tables.table is not table:
        tables = locator._tables_without = _Kept(table)
    # A set that is in the cache has been checked before.
    is_set = type(exclude) in (set, frozenset)
    names: typing.Any
    if isinstance(exclude, Exclusion):
        is_prepared = not locator._skips_excluded or tables.is_worth_preparing(exclude, keys)
        names = exclude if is_prepared else frozenset(exclude)
    else:
        is_prepared, names = False, frozenset(exclude) if is_set else names_in(exclude)
    kept = tables.prepared if is_prepared else tables.plain
    derived = kept.get(names)
    if derived is None:
        if is_set:
            names = names_in(names)
        positions = positions_of(locator, table, names)
        if not positions:
            derived = table
        elif not locator._skips_excluded or (is_prepared and _ours(locator, "_drain")):
            clone = _ours(locator, "copy")(locator)
            if clone.table is not table:  # the locator has changed meanwhile
                return table_without(clone, clone.table, names, keys)
            derived = _ours(clone, "_drain")(clone, positions)
        else:
            derived = _skipping(tables.inner, positions, locator._rehashes, is_prepared)
        if derived.live_count == 0:
            raise EmptyRingError(
                f"all {table.live_count} nodes that own keys are excluded; exclude fewer"
            )
        while not is_prepared and len(kept) >= limits.EXCLUSIONS_CACHED_MAX:
            kept.pop(next(iter(kept.copy()), None), None)
        kept[names] = derived
    if is_prepared:
        table.recent_exclusion[0] = (exclude, None if derived is table else derived)
    return derived


def _ours(locator: typing.Any, name: str) -> typing.Any:
    """Return the package's own method of this name, even if a user's subclass has another one."""
    classes = (it for it in type(locator).__mro__ if it.__module__.startswith("ringleader."))
    return next(vars(it)[name] for it in classes if name in vars(it))


def positions_of(locator: typing.Any, table: typing.Any, names: Iterable[str]) -> frozenset[int]:
    """The positions of those nodes that the table has."""
    nodes, found = table.nodes, []
    for name in names:
        with suppress(NodeNotFound):
            found.append(locator._position(nodes, name))
    return frozenset(found)


def _skipping(
    table: typing.Any, positions: frozenset[int], rehashes: bool, is_prepared: bool
) -> typing.Any:
    # Only a table of partitions has a shape.
    shape = getattr(getattr(table, "state", None), "shape", ()) if is_prepared else ()
    state = kernels.skipping.State(table, positions, rehashes, *shape)
    return kernels.placer.Placer(state if state.live_count else None, table.nodes, _names_of(table))


def _names_of(table: typing.Any) -> tuple[str, ...] | None:
    """The names for another placer of the same nodes, unless the nodes make theirs on demand."""
    return table.names if isinstance(table.nodes, tuple) else None


def drained(nodes: Iterable[Node], positions: frozenset[int]) -> tuple[Node, ...]:
    """The nodes, with the weight 0 for those at `positions`."""
    return tuple(node.with_weight(0) if at in positions else node for at, node in enumerate(nodes))


def is_skipping(table: typing.Any) -> bool:
    return hasattr(getattr(table, "state", None), "positions")


def live_flags(table: typing.Any) -> list[bool]:
    """For each position of a table that skips no nodes, whether its node can have replicas."""
    count = len(table.nodes)
    if not hasattr(table, "state"):
        return [table.points_at(at) > 0 for at in range(count)]
    live = set(kernels.replicas.live(table))
    return [at in live for at in range(count)]


def check_allow_fewer(allow_fewer: object) -> None:
    if not isinstance(allow_fewer, bool):
        raise SettingTypeError(f"allow_fewer must be a bool, not {type(allow_fewer).__name__}")
