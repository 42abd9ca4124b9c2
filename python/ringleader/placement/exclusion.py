"""Lookups that leave nodes out, or accept fewer replicas than were asked for.

A lookup with `exclude` runs on another table, in which all nodes have their old positions:

- A *drained* table is the one that the locator would have if the nodes had the weight 0. Building
  it costs as much as a change of the locator, and lookups in it cost nothing extra.
- A *skipping* table passes the nodes in the order of `get_nodes` (csrc/skipping.h). It takes a bit
  for each node. Once it is prepared for a table of partitions, it lists each partition's nodes.

Where both give the same answers, every set gets the second at first. It is *prepared* once its
lookups have cost about as much as building the first, and gets the first from then on. Where they
differ, the drained table is right. Some algorithms cannot drain a node.

Equal sets share their tables, whatever their types. The kernels find a prepared table by themselves
(pyx/excluding.h). Threads that race here may build a table twice, but never wait.
"""

from __future__ import annotations

from collections.abc import Iterable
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

    `exclude` takes any collection of names, and gives the same answers for all. If equal sets are
    used often, the locator prepares a table without these nodes. Lookups then cost about as much as
    those without `exclude`. Preparing takes about as much time and memory as building the locator.
    So it waits until the lookups with that set have cost as much, counted since the locator last
    changed. For single keys, that is about one lookup for each node.

    You need an `Exclusion` only in these cases:

    - A set, a list or a tuple may have changed, so each lookup compares all its names. An
      `Exclusion` or a `frozenset` is recognized at once, even if it has a whole datacenter.
    - A locator keeps the prepared tables of eight sets, or of fewer if they are large. It also
      keeps that of every `Exclusion`, for as long as the `Exclusion` is in use.
    - `snapshot` prepares a table for an `Exclusion` at once.

    Threads and locators may share an `Exclusion`. Operators such as `down | {"cache-1"}` return a
    plain set.

    Args:
        nodes: names or `Node` objects. A locator ignores names that it does not have.

    Raises:
        NodeTypeError: `nodes` is a single name, or contains other objects.
    """

    __slots__ = ()

    def __new__(cls, nodes: Iterable[str | Node] = ()) -> typing.Self:
        return super().__new__(cls, names_in(nodes))


_COLLECTIONS = frozenset({set, frozenset, list, tuple})
# A prepared table saves a lookup of one key about as much time as so many owners of a column, and
# as building so many bytes of a table, or listing the nodes of so many partitions, takes.
_KEYS_PER_CALL = 512
_BYTES_PER_CALL = 4096
_PARTITIONS_PER_CALL = 32
#: Those figures differ between algorithms and processors by less than this factor.
_ONCE_MARGIN = 8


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


class _Derived:
    """The tables without some nodes, and how many calls they have served."""

    __slots__ = ("calls", "positions", "prepared", "skipping")

    def __init__(self, positions: frozenset[int]) -> None:
        self.positions = positions
        self.calls = 0
        self.skipping: typing.Any = None
        self.prepared: typing.Any = None


class _Kept:
    """What was derived from one table, apart from the pairs in its cell `prepared`."""

    def __init__(self, table: typing.Any, skips: bool) -> None:
        self.table = table
        # What skipping tables wrap. A placer holds them in its cell, so they must not refer to it.
        self.inner = table
        if hasattr(table, "state"):
            self.inner = kernels.placer.Placer(table.state, table.nodes, _names_of(table))
        self.of_exclusions: WeakKeyDictionary[frozenset[str], _Derived] = WeakKeyDictionary()
        self.unprepared: dict[frozenset[typing.Any], _Derived] = {}  # the last used comes last
        self.calls_due, self.prepared_max = 0, limits.EXCLUSIONS_CACHED_MAX
        if skips:
            nbytes = max(1, table.nbytes)
            partitions = 2 ** _shape_of(table)[0]
            self.calls_due = max(
                len(table.nodes), nbytes // _BYTES_PER_CALL, partitions // _PARTITIONS_PER_CALL
            )
            self.prepared_max = min(self.prepared_max, limits.EXCLUSIONS_BYTES_MAX // nbytes)

    def keep_unprepared(self, names: frozenset[typing.Any], derived: _Derived) -> None:
        unprepared = self.unprepared
        while len(unprepared) >= limits.EXCLUSIONS_CACHED_MAX:
            unprepared.pop(next(iter(unprepared.copy()), names), None)
        unprepared[names] = derived

    def publish(self, names: frozenset[typing.Any], table: typing.Any) -> None:
        """Put a prepared table first into the cell. The oldest one may have to go."""
        others = [pair for pair in self.table.prepared[0] if pair[0] != names]
        pair = (names, None if table is self.table else table)
        self.table.prepared[0] = (pair, *others)[: max(1, self.prepared_max)]


def calls_for(keys: typing.Any, effort: int) -> int | None:
    """What skipping nodes costs for a column, in lookups of one key. None if it has no length."""
    try:
        return 1 + len(keys) * effort // _KEYS_PER_CALL
    except TypeError:
        return None


def table_without(
    locator: typing.Any, table: typing.Any, exclude: typing.Any, calls: int | None
) -> typing.Any:
    """The table for lookups in `table` of `locator` without the nodes `exclude`.

    Args:
        calls: as from `calls_for`. If it is not known, only an `Exclusion` is prepared at once.

    Raises:
        EmptyRingError: no node is left.
        NodeTypeError: `exclude` is not a collection of names.
    """
    table.check_wanted(1)
    kept = locator._tables_without
    if kept is None or kept.table is not table:
        kept = locator._tables_without = _Kept(table, locator._skips_excluded)
    # The items of a set are checked only if it is new.
    names = frozenset(exclude) if type(exclude) in (set, frozenset) else names_in(exclude)
    for known, prepared in table.prepared[0]:
        if known is names or known == names:
            prepared = table if prepared is None else prepared
            if names is exclude and known is not names:
                kept.publish(names, prepared)  # the kernels know a frozen set by its identity
            return prepared
    is_exclusion = isinstance(exclude, Exclusion)
    derived = kept.unprepared.pop(names, None)
    if is_exclusion:
        derived = kept.of_exclusions.get(names, derived)
    if derived is None:
        derived = _Derived(positions_of(locator, table, names_in(names)))
    # A plain set may never come again, so this call must repay a table by itself, and surely.
    is_due = derived.calls + (calls or 1) // _ONCE_MARGIN >= kept.calls_due
    # Finding a large set in a cache costs as much as several lookups.
    derived.calls += (calls or 1) + len(names) // 100
    if is_exclusion:
        is_due = calls is None or derived.calls >= kept.calls_due
        kept.of_exclusions[names] = derived
    if derived.prepared is None and is_due and (is_exclusion or kept.prepared_max > 0):
        source = locator
        if derived.positions and not locator._skips_excluded:
            source = _ours(locator, "copy")(locator)
            if source.table is not table:  # the locator has changed meanwhile
                return table_without(source, source.table, names, calls)
        derived.prepared = _derive(source, kept, derived.positions, prepares=True)
    if derived.prepared is not None:
        kept.publish(names, derived.prepared)
        return derived.prepared
    if derived.skipping is None:
        derived.skipping = _derive(locator, kept, derived.positions, prepares=False)
    kept.keep_unprepared(names, derived)
    return derived.skipping


def _derive(
    locator: typing.Any, kept: _Kept, positions: frozenset[int], *, prepares: bool
) -> typing.Any:
    """The table without the nodes at `positions`. To drain them may change `locator`."""
    if not positions:
        return kept.table
    if prepares and (drain := _ours(locator, "_drain")):
        derived = drain(locator, kept.table, positions)
    else:
        derived = _skipping(kept.inner, positions, locator._rehashes, prepares)
    if derived.live_count == 0:
        raise EmptyRingError(
            f"all {kept.table.live_count} nodes that own keys are excluded; exclude fewer"
        )
    return derived


def _ours(locator: typing.Any, name: str) -> typing.Any:
    """Return the package's own method of this name, even if a user's subclass has another one."""
    classes = (it for it in type(locator).__mro__ if it.__module__.startswith("ringleader."))
    return next(vars(it)[name] for it in classes if name in vars(it))


def positions_of(locator: typing.Any, table: typing.Any, names: Iterable[str]) -> frozenset[int]:
    """The positions of those nodes that the table has."""
    nodes, found = table.nodes, []
    for name in names:
        try:
            found.append(locator._position(nodes, name))
        except NodeNotFound:
            continue
    return frozenset(found)


def _skipping(
    table: typing.Any, positions: frozenset[int], rehashes: bool, is_prepared: bool
) -> typing.Any:
    shape = _shape_of(table) if is_prepared else ()
    state = kernels.skipping.State(table, positions, rehashes, *shape)
    return kernels.placer.Placer(state if state.live_count else None, table.nodes, _names_of(table))


def _shape_of(table: typing.Any) -> tuple[int, int]:
    """The power and the rows of a table of partitions. Other tables have zeros."""
    return getattr(getattr(table, "state", None), "shape", (0, 0))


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
    if not hasattr(table, "state"):
        return list(map(bool, table.counts().tolist()))
    live = set(kernels.replicas.live(table))
    return [at in live for at in range(len(table.nodes))]


def check_allow_fewer(allow_fewer: object) -> None:
    if not isinstance(allow_fewer, bool):
        raise SettingTypeError(f"allow_fewer must be a bool, not {type(allow_fewer).__name__}")
