"""A drop-in for `tooz.hashring` of tooz 9.2. Every key stays on its nodes.

    from ringleader.compat.tooz import HashRing

docs/formats/placement.md defines the placement.
"""

from __future__ import annotations

import hashlib
import sys
from functools import cache

from ringleader.compat._rings import ChangeLock, DropIn, State, check_total
from ringleader.errors import RingleaderError
from ringleader.kernels import continuum, digests

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable, Iterator
    from typing import Any

__all__ = ["HashRing", "UnknownNode"]

#: Longer digests are cut to this size. Their order changes only if two of them share 128 bits.
POINT_BYTES = 16

_tooz_nodes = digests.tooz_nodes


class UnknownNode(RingleaderError):
    """The ring has no such node. The attribute `node` is the node that was asked for.

    In a program that has imported tooz, the error that a ring raises is also a `tooz.ToozError`
    and a `tooz.hashring.UnknownNode`, so existing handlers still catch it.
    """

    def __init__(self, node: Any) -> None:
        Exception.__init__(self, f"Unknown node `{node}'")
        self.node = node
        self.cause = None

    def __reduce__(self) -> tuple[Any, ...]:
        return _unknown_node, (self.node,)


@cache
def _also(theirs: type[Exception]) -> type[UnknownNode]:
    return type("UnknownNode", (UnknownNode, theirs), {"__module__": __name__})


def _unknown_node(node: Any) -> UnknownNode:
    # tooz is slow to import, and a handler can name only classes that are imported already.
    for module, name in (("tooz.hashring", "UnknownNode"), ("tooz", "ToozError")):
        theirs = getattr(sys.modules.get(module), name, None)
        if theirs is not None and not issubclass(theirs, UnknownNode):
            return _also(theirs)(node)
    return UnknownNode(node)


@cache
def _empty(hash_function: str) -> Any:
    """An object of hashlib that has hashed nothing. Copying it is faster than making another."""
    return hashlib.new(hash_function, usedforsecurity=hash_function != "md5")


class HashRing(DropIn):
    """The ring of `tooz.hashring.HashRing`, with compiled lookups.

    Any number of threads may read and change it. A change that raises leaves the ring as it was.

    Args:
        nodes: names, as `str` or `bytes`.
        partitions: the number of points of a node of weight 1.
        hash_function: a name from `hashlib.algorithms_available`. MD5 is the fastest.

    Raises:
        ValueError: hashlib does not have `hash_function`.
        LimitError: the ring would have more points than `ringleader.limits` allows.
    """

    DEFAULT_PARTITION_NUMBER = 32
    DEFAULT_HASH_FUNCTION = "md5"

    _ringleader_never_called = ("_hash2int", "_get_partition", "_get_node")

    def __init__(
        self,
        nodes: Iterable[Any],
        partitions: int = DEFAULT_PARTITION_NUMBER,
        hash_function: str = DEFAULT_HASH_FUNCTION,
    ) -> None:
        if hash_function not in hashlib.algorithms_available:
            raise ValueError(
                f"hashlib has no hash function {hash_function!r} on this system; it has "
                + ", ".join(sorted(hashlib.algorithms_available))
            )
        self._partition_number = partitions
        self._hash_function = hash_function
        self._ringleader_is_md5 = hash_function == "md5"
        self._ringleader_changing = ChangeLock()
        self._ringleader_state = State(continuum.Continuum(False), {}, {})
        # As in tooz, the order of the set decides who gets the points that two nodes share.
        self.add_nodes(set(nodes))

    @property
    def nodes(self) -> dict[Any, int]:
        """The weight of each node. The dictionary does not follow later changes."""
        return self._ringleader_state.nodes

    def __len__(self) -> int:
        """Return the number of points."""
        return len(self._ringleader_state.points)

    def _ringleader_points(self, node: Any, weight: int) -> bytes:
        """The digests of the node's name, repeated twice, three times and so on."""
        name = node if isinstance(node, bytes) else node.encode("utf-8")
        running = _empty(self._hash_function).copy()
        running.update(name)
        points = []
        for _ in range(self._partition_number * weight):
            running.update(name)
            points.append(running.digest()[:POINT_BYTES])
        return b"".join(points)

    def add_node(self, node: Any, weight: int = 1) -> None:
        """Add a node with `weight` times as many points as a node of weight 1."""
        self.add_nodes((node,), weight)

    def add_nodes(self, nodes: Iterable[Any], weight: int = 1) -> None:
        """Add nodes of the same weight.

        As in tooz, a node that is added again with a smaller weight keeps its former points, even
        after it is removed. To lower a weight, remove the node first.
        """
        added = list(nodes)
        if not added:
            return
        check_total(len(added) * range(self._partition_number * weight).stop)
        groups = [(node, self._ringleader_points(node, weight)) for node in added]
        with self._ringleader_changing:
            points, weights, _ = self._ringleader_state
            self._ringleader_state = State(
                points.with_points(groups), weights | dict.fromkeys(added, weight), {}
            )

    def remove_node(self, node: Any) -> None:
        """Remove a node and its points.

        Raises:
            UnknownNode: the ring has no such node.
        """
        with self._ringleader_changing:
            weights = dict(self._ringleader_state.nodes)
            if node not in weights:
                raise _unknown_node(node)
            going = self._ringleader_points(node, weights.pop(node))
            self._ringleader_state = State(
                self._ringleader_state.points.without_points(going), weights, {}
            )

    def get_nodes(
        self, data: bytes, ignore_nodes: Iterable[Any] | None = None, replicas: int = 1
    ) -> set[Any]:
        """Return the first `replicas` nodes that follow the key on the ring.

        The set is smaller if the ring has too few nodes with points.

        Args:
            data: the key, as bytes.
            ignore_nodes: nodes to pass over.
            replicas: how many nodes to return.

        Raises:
            TypeError: `data` is not bytes.
            IndexError: there are nodes, but none has a point.
        """
        state = self._ringleader_state
        if replicas == 1 and not ignore_nodes and type(data) is bytes and self._ringleader_is_md5:
            node = state.points.node_of_bytes(data)
            if node is not None and state.nodes:
                return {node}
        points, weights, _ = state
        empty, is_md5 = _empty(self._hash_function), self._ringleader_is_md5
        return _tooz_nodes(points, weights, empty, is_md5, data, ignore_nodes, replicas)

    def _ringleader_owner(self) -> Callable[..., Hashable | None]:
        return lambda key: next(iter(self.get_nodes(key, set())), None)

    def _ringleader_order(self, key: Any) -> Iterator[Hashable]:
        seen: set[Hashable] = set()
        while found := self.get_nodes(key, seen):  # a subclass may override it
            seen |= found
            yield from found

    def __getitem__(self, key: bytes) -> set[Any]:
        """Return a set with the key's node, which is empty if the ring is."""
        return self.get_nodes(key)
