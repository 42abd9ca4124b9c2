"""Lookups that leave nodes out, or accept fewer replicas than were asked for.

A lookup with `exclude` runs on another table, in which all nodes have their old positions:

- A *drained* table is the one that the locator would have if the nodes had the weight 0. Building
  it costs as much as a change of the locator, and lookups in it cost nothing extra.
- A *skipping* table passes the nodes in the order of `get_nodes` (csrc/skipping.h). It takes a bit
  for each node. For an `Exclusion` on a table of partitions, it also lists each partition's nodes.

Where both give the same answers, an `Exclusion` gets the first and any other set the second.
Where they differ, the drained table is right. Some algorithms cannot drain a node.
"""

from __future__ import annotations

from collections import Counter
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

    from ringleader.placement import topology
else:
    typing, topology = LazyModule("typing"), LazyModule("ringleader.placement.topology")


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

    The first lookup, and the first after each change of the locator, prepares that table. This
    takes about as much time and memory as building the locator. So for a set that serves only one
    request, pass a plain set. Operators such as `down | {"cache-1"}` return one.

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


def names_in(nodes: typing.Any) -> frozenset[str]:
    """The names in the argument `exclude`."""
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
        self.prepared: WeakKeyDictionary[Exclusion, typing.Any] = WeakKeyDictionary()
        self.plain: dict[frozenset[str], typing.Any] = {}


def table_without(
    locator: typing.Any, table: typing.Any, exclude: Iterable[str | Node]
) -> typing.Any:
    """The table for lookups in `table` of `locator` without the nodes `exclude`.

    Raises:
        EmptyRingError: no node is left.
        NodeTypeError: `exclude` is not a collection of names.
    """
    table.check_wanted(1)
    is_prepared = isinstance(exclude, Exclusion)
    tables = locator._tables_without
    if tables is None or tables.table is not table:
        tables = locator._tables_without = _Kept(table)
    kept = tables.prepared if is_prepared else tables.plain
    # A set that is in the cache has been checked before.
    is_set = type(exclude) in (set, frozenset)
    names: typing.Any = (
        exclude if is_prepared else frozenset(exclude) if is_set else names_in(exclude)
    )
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
                return table_without(clone, clone.table, names)
            derived = _ours(clone, "_drain")(clone, positions)
        else:
            derived = _skipping(table, positions, locator._rehashes, is_prepared)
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
    nodes = table.nodes
    names = table.names if isinstance(nodes, tuple) else None
    if hasattr(table, "state"):  # what a table holds in its cell must not refer back to it
        table = kernels.placer.Placer(table.state, nodes, names)
    # Only a table of partitions has a shape.
    shape = getattr(getattr(table, "state", None), "shape", ()) if is_prepared else ()
    state = kernels.skipping.State(table, positions, rehashes, *shape)
    return kernels.placer.Placer(state if state.live_count else None, nodes, names)


def drained(nodes: Iterable[Node], positions: frozenset[int]) -> tuple[Node, ...]:
    """The nodes, with the weight 0 for those at `positions`."""
    return tuple(node.with_weight(0) if at in positions else node for at, node in enumerate(nodes))


def is_skipping(table: typing.Any) -> bool:
    return hasattr(getattr(table, "state", None), "positions")


def live_flags(table: typing.Any) -> list[bool]:
    """For each position of a table, whether its node can have replicas."""
    count = len(table.nodes)
    if not hasattr(table, "state"):
        return [table.points_at(at) > 0 for at in range(count)]
    if is_skipping(table):
        flags = live_flags(table.state.table)
        return [is_live and at not in table.state.positions for at, is_live in enumerate(flags)]
    live = set(kernels.replicas.live(table))
    return [at in live for at in range(count)]


def check_allow_fewer(allow_fewer: object) -> None:
    if not isinstance(allow_fewer, bool):
        raise SettingTypeError(f"allow_fewer must be a bool, not {type(allow_fewer).__name__}")


class PossiblePolicy:
    """What `allow_fewer` makes of a policy. A table caches it beside the tables of its policies."""

    nbytes = 0

    def __init__(self, table: typing.Any, policy: topology.Replicas) -> None:
        self.policy = _possible_policy(table, policy)


def _possible_policy(table: typing.Any, policy: topology.Replicas) -> topology.Replicas:
    """The policy, with no more replicas than the table has nodes for in each datacenter.

    If none of its datacenters has a node, it stays as it is, and so raises its error later.
    """
    if policy.by_dc is None:
        return type(policy)(min(policy.total, table.live_count), policy.spread)
    there = Counter(
        node.dc for node, is_live in zip(table.nodes, live_flags(table), strict=True) if is_live
    )
    counts = {dc: min(count, there[dc]) for dc, count in policy.by_dc.items() if there[dc]}
    return type(policy)(counts, policy.spread) if counts else policy
