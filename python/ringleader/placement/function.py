"""`FunctionLocator`: a placement that is not ours, for counts, plans and bounded loads."""

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from copy import copy
from itertools import chain, islice
from typing import NoReturn, Self, cast

import numpy as np
from numpy.typing import NDArray

from ringleader._internal.adapter import Adapter
from ringleader.errors import (
    EmptyRingError,
    NodeNotFound,
    NodeTypeError,
    SettingError,
    SettingTypeError,
    SpaceError,
    TooFewNodes,
    _missing_key,
    nearest,
)
from ringleader.keys import Column, KeyColumn, check_out
from ringleader.placement.basic_locator import BasicLocator
from ringleader.placement.node import Node, node_maker, sorted_nodes
from ringleader.placement.own_keys import own_keys
from ringleader.placement.tables import TableLocator
from ringleader.placement.topology import Replicas
from ringleader.placement.values import checked_int


class _Members:
    """The nodes of a function, by position and by name."""

    _checked: Replicas | None = None  # the last policy that these nodes could satisfy

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.nodes = tuple(nodes)
        self.names = tuple(node.name for node in nodes)
        self.positions = {name: position for position, name in enumerate(self.names)}

    def check(self, policy: Replicas) -> None:
        if policy is not self._checked:
            policy.check(self.nodes)
            self._checked = policy

    def distinct(self, answer: object) -> Iterator[int]:
        """The distinct positions in an answer of the function."""
        if type(answer) is not list:
            if isinstance(answer, Set) and len(answer) > 1:
                raise NodeTypeError("the function has returned a set, which has no first node")
            if isinstance(answer, str | bytes) or not isinstance(answer, Iterable):
                answer = [answer]
        seen = set()
        for node in answer:
            if (position := self.position(node)) not in seen:
                seen.add(position)
                yield position

    def first(self, answer: object, key: object) -> int:
        """The position of the owner in the function's answer for this key."""
        if type(answer) is int and 0 <= answer < len(self.nodes):
            return answer
        if type(answer) is list and answer:
            return self.position(answer[0])
        for position in self.distinct(answer):
            return position
        raise _too_few(1, key, 0)

    def position(self, answer: object) -> int:
        if type(answer) is str and answer in self.positions:
            return self.positions[answer]
        if isinstance(answer, Node):
            answer = answer.name
        if isinstance(answer, str):
            if answer not in self.positions:
                raise NodeNotFound(
                    f"the function has returned {answer!r}, which is not among its "
                    f"{len(self.names)} nodes{nearest(answer, self.names)}"
                )
            return self.positions[answer]
        if isinstance(answer, bool) or not hasattr(answer, "__index__"):
            raise NodeTypeError(
                f"the function has returned {type(answer).__name__}; let it return the name of a "
                "node, or its index in nodes"
            )
        if not 0 <= (index := operator.index(answer)) < len(self.nodes):
            raise NodeNotFound(
                f"the function has returned the index {index}, but has {len(self.nodes)} nodes"
            )
        return index


_NO_MEMBERS = _Members(())


class _Adapted:
    """An adapter of `ringleader.compat` as a function. A node's name is its text."""

    def __init__(self, adapter: Adapter) -> None:
        self.adapter = adapter
        self._seen: tuple[object, _Members] = (None, _NO_MEMBERS)

    def __call__(self, key: object) -> Iterator[str]:
        return map(_text, self.adapter._ringleader_order(key))

    def members(self) -> _Members:
        """The nodes that the adapter has now."""
        version, seen = self.adapter._ringleader_version(), self._seen
        if seen[0] != version:
            weights = self.adapter._ringleader_weights()
            nodes = sorted_nodes(node_maker.made([*map(_text, weights)], [*weights.values()], Node))
            self._seen = seen = version, _Members(nodes)
        return seen[1]

    def __reduce__(self) -> tuple[type[Self], tuple[Adapter]]:
        return type(self), (self.adapter,)


class FunctionLocator:
    """Your program's function from a key to its node, as a `BasicLocator`.

        >>> import zlib
        >>> from ringleader import HashRing
        >>> from ringleader.placement import moved
        >>> names = ["cache-1", "cache-2", "cache-3"]
        >>> old = FunctionLocator(lambda key: zlib.crc32(key.encode()) % 3, names)
        >>> moved(old, HashRing(names), [f"user:{number}" for number in range(1000)])
        KeyMovement(639 of 1000 keys move)

    `moved`, `plan_phases` and bounded loads take it. It makes the function no faster. The adapters
    of `ringleader.compat` need no wrapper, because those functions take them as they are.

    The function gets each key as you gave it, which may be any object but None. The keys of an
    array or of an Arrow column become Python's own `str`, `bytes` or `int`. **Its answers must not
    change while a plan uses it**, so let it read a copy of a table that your program changes.

    Under bounded loads, a key whose nodes are all full goes on to the nodes that follow its owner
    in `nodes`.

    Args:
        function: returns the key's node as a name, or as an index into `nodes`. For replicas, it
            returns a list or an iterator of those, with the owner first.
        nodes: names, `Node` objects, or a mapping of names to weights. Their order is that of the
            positions. Weights count only for bounded loads.

    Raises:
        SettingTypeError: `function` is not callable.
        DuplicateNode, NodeError, NodeTypeError, WeightError: as `HashRing`.
    """

    def __init__(
        self, function: Callable[..., object], nodes: Iterable[str | Node] | Mapping[str, float]
    ) -> None:
        if not callable(function):
            raise SettingTypeError(f"function must be callable, not {type(function).__name__}")
        self._function = function
        listed = list(nodes) if isinstance(nodes, Iterator) else nodes
        by_name = {node.name: node for node in sorted_nodes(listed)}
        self._members = _Members(
            [by_name[it.name if isinstance(it, Node) else it] for it in listed]
        )

    def _now(self) -> _Members:
        return self._function.members() if type(self._function) is _Adapted else self._members

    def copy(self) -> Self:
        """Return a locator with the same function and nodes."""
        if isinstance(self._function, _Adapted):  # it must not follow the adapter's changes
            return cast("Self", _adapted(copy(self._function.adapter)._ringleader_detached()))
        return copy(self)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """All nodes, by position."""
        return self._now().nodes

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all nodes, by position."""
        return self._now().names

    def __len__(self) -> int:
        return len(self.nodes)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self)} nodes>"

    def __iter__(self) -> Iterator[str]:
        return iter(self.names)

    def __reversed__(self) -> Iterator[str]:
        return reversed(self.names)

    def _answer(self, members: _Members, key: object, at: int = -1) -> object:
        """What the function gives a key, which is at `at` in its column."""
        if key is None:
            raise _missing_key(at)
        if not members.nodes:
            raise EmptyRingError("there are no nodes to place keys on")
        return self._function(key)

    def _owners(self, members: _Members, keys: Iterable[object]) -> list[int]:
        function, positions = self._function, members.positions
        is_adapted = isinstance(function, _Adapted)
        if isinstance(function, _Adapted):
            function = function.adapter._ringleader_owner()
        found: list[int] = []
        for key in keys:
            if key is None:
                raise _missing_key(len(found))
            if type(answer := function(key)) is str and answer in positions:
                found.append(positions[answer])
            elif is_adapted:
                found.append(members.first(() if answer is None else [_text(answer)], key))
            else:
                found.append(members.first(answer, key))
        return found

    def _replicas(self, members: _Members, key: object, n: int | Replicas, at: int) -> list[int]:
        count = _count_of(n)
        met = members.distinct(self._answer(members, key, at))
        if isinstance(n, Replicas) and (n.by_dc or n.spread != "node"):
            chosen = n.choose(members.nodes[position] for position in met)
            found = [members.positions[node.name] for node in chosen]
        else:
            found = list(islice(met, count))
        if len(found) < count:
            raise _too_few(count, key, len(found))
        return found

    def __getitem__(self, key: object) -> str:
        """The name of the node that owns `key`."""
        if type(self) is not FunctionLocator:  # a subclass may override `get_nodes`
            return self.get_nodes(key, 1)[0]
        members = self._now()
        if type(answer := self._answer(members, key)) is str and answer in members.positions:
            return answer
        return members.names[members.first(answer, key)]

    def get_node(self, key: object) -> str:
        """The same as `locator[key]`."""
        return FunctionLocator.__getitem__(self, key)

    def get_nodes(self, key: object, n: int | Replicas) -> list[str]:
        """The names of the first `n` distinct nodes of the key, or of those that a policy chooses.

        Raises:
            NodeNotFound, NodeTypeError: the function has returned something that is no node.
            TooFewNodes: it has returned too few nodes.
        """
        members = self._now()
        return [members.names[position] for position in self._replicas(members, key, n, -1)]

    def _walk(self, key: object) -> Iterator[str]:
        """All nodes of a positive weight, in the order in which bounded loads try them."""
        members, seen = self._now(), []
        for position in members.distinct(self._answer(members, key)):
            seen.append(position)
            yield members.names[position]
        first, tried = seen[0] if seen else 0, set(seen)
        for position in chain(range(first, len(members.nodes)), range(first)):
            if position not in tried and members.nodes[position].weight > 0:
                yield members.names[position]

    def lookup(
        self, keys: KeyColumn, out: NDArray[np.uint32] | None = None, threads: int = 1
    ) -> NDArray[np.uint32]:
        """The position of each key's owner. The function runs in one thread."""
        return _into(out, self.lookup_replicas(keys, 1)[:, 0])

    def lookup_replicas(
        self,
        keys: KeyColumn,
        n: int | Replicas,
        out: NDArray[np.uint32] | None = None,
        threads: int = 1,
    ) -> NDArray[np.uint32]:
        """The positions of each key's replicas, with a row for each key."""
        members, count = self._now(), _count_of(n)
        if not members.nodes:
            raise EmptyRingError("there are no nodes to place keys on")
        if isinstance(n, Replicas):
            members.check(n)
        elif count > len(members.nodes):
            raise TooFewNodes(f"n={count} nodes were asked for, but there are {len(members.nodes)}")
        rows: Sequence[object]
        if count == 1 and not isinstance(n, Replicas):
            rows = self._owners(members, own_keys(keys))
        else:
            rows = [self._replicas(members, key, n, at) for at, key in enumerate(own_keys(keys))]
        return _into(out, np.array(rows, np.uint32).reshape(-1, count))

    def diff(
        self, other: object, policy: Replicas | int | None = None, *, down: Iterable[str] = ()
    ) -> NoReturn:
        """Raise `SpaceError`, because a function has no ranges."""
        raise SpaceError(
            "a function has no ranges; moved(a, b, keys) of ringleader.placement tells which of "
            "your keys move, and plan_phases(a, b) moves them"
        )

    def stats(self) -> NoReturn:
        """Raise `SpaceError`, because only your keys can tell the shares of a function."""
        raise SpaceError("a function has no exact shares; count the results of lookup(keys)")

    def to_bytes(self) -> NoReturn:
        """Raise `SettingError`. The locator can be pickled if its function can."""
        raise SettingError("a function cannot be saved; pickle the locator instead")


def _text(node: object) -> str:
    if type(node) is str:
        return node
    return node.decode(errors="backslashreplace") if isinstance(node, bytes) else str(node)


def _too_few(count: int, key: object, found: int) -> TooFewNodes:
    return TooFewNodes(
        f"{count} replicas were asked for, but the key {key!r:.80} has only {found}; "
        "let the function return a list of the key's nodes, or ask for fewer"
    )


def _count_of(n: int | Replicas) -> int:
    count = n.total if isinstance(n, Replicas) else checked_int("n", n)
    if count < 1:
        raise TooFewNodes(f"n={count} nodes were asked for; ask for at least 1")
    return count


def _into(out: NDArray[np.uint32] | None, found: NDArray[np.uint32]) -> NDArray[np.uint32]:
    if out is None:
        return found
    check_out(out, found.dtype, found.shape, Column([]))
    out[...] = found
    return out


def _adapted(adapter: Adapter) -> FunctionLocator:
    locator = FunctionLocator.__new__(FunctionLocator)  # it has no nodes of its own to check
    locator._function, locator._members = _Adapted(adapter), _NO_MEMBERS
    return locator


def as_locator[Given](given: Given | Adapter) -> Given | BasicLocator:
    """An adapter of `ringleader.compat` as a locator, and anything else as it is."""
    return _adapted(given) if isinstance(given, Adapter) else given


def has_function(locator: object) -> bool:
    """Whether a function of the user's gets the keys, which may therefore be any objects."""
    if isinstance(locator, TableLocator):
        return locator._has_function
    return isinstance(locator, FunctionLocator)


def for_functions(keys: KeyColumn, *locators: object) -> KeyColumn:
    """The keys as Python objects if only functions get them, so that they are converted once."""
    if all(
        it._has_function if isinstance(it, TableLocator) else type(it) is FunctionLocator
        for it in locators
    ):
        return cast("KeyColumn", list(own_keys(keys)))
    return keys


def not_a_locator(given: object) -> str:
    """The end of a message for an argument that is no locator."""
    kind = type(given)
    if kind.__module__.startswith("ringleader.") and kind.__name__ != "Partitioner":
        return f"not {kind.__name__}"
    return (
        f"not {kind.__name__}; for a placement of your own or of another library, pass "
        "FunctionLocator(function, names) of ringleader.placement"
    )
