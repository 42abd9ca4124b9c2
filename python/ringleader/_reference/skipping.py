"""Leaving nodes out, in plain Python: take a key's nodes in their order, and drop the excluded."""

from __future__ import annotations

from typing import Any, final

from ringleader._reference.scalar import simd as simd
from ringleader._reference.scalar import simd_force as simd_force


@final
class State:
    """`table`, which has a live node, without the nodes at `positions`."""

    def __init__(
        self, table: Any, positions: frozenset[int], rehashes: bool, power: int = 0, width: int = 0
    ) -> None:
        table.check_wanted(1)
        self.table, self.positions = table, positions
        self._inner = inner = getattr(table, "state", None)
        if inner is not None and inner.hash is bytes:
            raise ValueError("the nodes of this placer cannot be skipped")
        for position in positions:
            if not 0 <= position < len(table.nodes):
                raise ValueError(f"there is no position {position}")
        live = inner.live if inner else filter(table.points_at, range(len(table.nodes)))
        self.live = [position for position in live if position not in positions]
        self.live_count = len(self.live)
        self._most = getattr(inner, "met_max", table.live_count)
        self.met_max = self.live_count + self._most - table.live_count
        self.hash = bytes  # the table hashes the key
        self.nbytes = (len(table.nodes) // 64 + 1) * 8

    def owner(self, key: bytes) -> int:
        return self.replicas(key, 1)[0]

    def replicas(self, key: bytes, wanted: int) -> list[int]:
        inner, width = self._inner, min(wanted + len(self.positions), self._most)
        order = inner.replicas(inner.hash(key), width) if inner else self.table.walk(key, width)
        return [position for position in order if position not in self.positions][:wanted]
