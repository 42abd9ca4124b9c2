"""A drop-in for the package `hashring` 1.5.1. Every key stays on its node.

    from ringleader.compat.hashring import HashRing

docs/formats/placement.md defines the placement.
"""

from __future__ import annotations

import math
from bisect import bisect_right

from ringleader.compat._rings import DropIn, State, check_total, numbered
from ringleader.kernels import continuum

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
    from typing import Any

__all__ = ["HashRing"]

#: A node of average weight has so many digests, and each digest gives so many points.
DIGESTS = 40
WORDS = 3


class HashRing(DropIn):
    """The ring of `hashring.HashRing`, with compiled lookups. It does not change once it is built.

    Keys are `str`. As in hashring, a key without an `encode` method raises `AttributeError`.
    A subclass may override `gen_key` or `get_node_pos`; its lookups then run in Python.

    Args:
        nodes: hashable objects. A node's points depend on `str(node)`.
        weights: the weights of the nodes whose weight is not 1.

    Raises:
        ZeroDivisionError: the sum of the weights is 0.
        LimitError: the ring would have more points than `ringleader.limits` allows.
    """

    _ringleader_never_called = ("_generate_circle", "_hash_digest", "_hash_val")

    def __init__(self, nodes: Collection[Any], weights: Mapping[Any, float] | None = None) -> None:
        # A subclass may find the positions of keys in its own way.
        own = type(self).gen_key, type(self).get_node_pos
        self._ringleader_is_compiled = own == (HashRing.gen_key, HashRing.get_node_pos)
        self.nodes = nodes
        self.weights = weights or {}
        total = sum(self.weights.get(node, 1) for node in nodes)
        labels = [
            (node, str(node), math.floor(DIGESTS * len(nodes) * self.weights.get(node, 1) / total))
            for node in nodes
        ]
        check_total(WORDS * sum(max(digests, 0) for _, _, digests in labels))
        self._ringleader_state = State(
            continuum.Continuum(True).with_points(numbered(labels, WORDS)), {}, {}
        )

    @property
    def ring(self) -> dict[int, Any]:
        """The node of each point. Writing to this dictionary moves no key."""
        return self._ringleader_state.nodes_by_point

    @property
    def _sorted_keys(self) -> list[int]:
        return self._ringleader_state.sorted_points

    def get_node(self, string_key: str) -> Any:
        """Return the node that the key belongs to, or None if the ring is empty."""
        if type(string_key) is str and self._ringleader_is_compiled:
            return self._ringleader_state.points.node_of(string_key)
        position = self.get_node_pos(string_key)
        return None if position is None else self._ringleader_state.points.node_at(position)

    def get_node_pos(self, string_key: str) -> int | None:
        """Return the index of the key's point among all points, or None if the ring is empty."""
        points = self._ringleader_state.points
        if not points:
            return None
        if type(string_key) is str and self._ringleader_is_compiled:
            return int(points.position_of(string_key))
        return bisect_right(self._sorted_keys, self.gen_key(string_key)) % len(points)

    def iterate_nodes(self, string_key: str, distinct: bool = True) -> Iterator[Any]:
        """Yield each node once, in the order of the ring, beginning with the key's node.

        As in hashring, `distinct` has no effect, nodes that are false (such as 0) are left out,
        and an empty ring yields the pair `(None, None)`.
        """
        position = self.get_node_pos(string_key)
        if position is None:
            yield None, None
            return
        seen: set[str] = set()
        for node in self._ringleader_state.walk(position):
            if (label := str(node)) not in seen:
                seen.add(label)
                if node:
                    yield node

    def _ringleader_owner(self) -> Callable[..., Hashable | None]:
        return self.get_node

    def _ringleader_order(self, key: Any) -> Iterator[Hashable]:
        if (position := self.get_node_pos(key)) is not None:
            yield self.get_node(key)  # a subclass may override it
            yield from self._ringleader_state.walk(position)

    def gen_key(self, key: str) -> int:
        """Return the hash of the key, a number of 32 bits."""
        import hashlib  # It is slow to import, and the compiled lookups do not need it.

        digest = hashlib.md5(key.encode("utf-8"), usedforsecurity=False).digest()
        return int.from_bytes(digest[:4], "little")
