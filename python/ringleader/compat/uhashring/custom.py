"""The points of a ring with the user's own hash function."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable
    from typing import Any


class CustomPoints:
    """Has the methods of the kernel's `Continuum`, for hashes of any type that can be sorted."""

    def __init__(self, hash_fn: Callable[[Any], Any], nodes: dict[Any, Any]) -> None:
        self._hash_fn = hash_fn
        self._nodes = nodes
        self._points = sorted(nodes)

    def __len__(self) -> int:
        return len(self._points)

    def with_points(self, groups: Iterable[tuple[Any, Iterable[Any]]]) -> CustomPoints:
        added = {point: node for node, points in groups for point in points}
        return CustomPoints(self._hash_fn, self._nodes | added)

    def without_node(self, node: Any) -> CustomPoints:
        kept = {point: other for point, other in self._nodes.items() if other != node}
        return CustomPoints(self._hash_fn, kept)

    def position_of(self, key: Any) -> int:
        position = bisect_right(self._points, self._hash_fn(key))
        return position if position < len(self._points) else 0

    def node_of(self, key: Any) -> Any:
        return self._nodes[self._points[self.position_of(key)]] if self._points else None

    def node_at(self, position: int) -> Any:
        return self._nodes[self._points[position]]

    def point_at(self, position: int) -> Any:
        return self._points[position]

    def counts(self) -> dict[Hashable, int]:
        return Counter(self._nodes.values())
