"""Replica policies in plain Python, from their definition (docs/formats/placement.md).

A group's replicas are its first nodes by (tier, walk order), listed in walk order. The C code
takes the cheapest node at a time, and derives each point's row from the next point's. This
reference implementation walks all nodes and sorts them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, final

import numpy as np
from numpy.typing import NDArray

from ringleader._reference.keys import Column, key_bytes
from ringleader._reference.scalar import simd as simd
from ringleader._reference.scalar import simd_force as simd_force
from ringleader._reference.scalar import simd_supported as simd_supported

NO_GROUP = 2**32 - 1
REPLICAS_MAX = 255


def unsatisfied() -> ValueError:
    return ValueError("the rule does not match this table's nodes")


@final
class Rule:
    """A policy over positions: how many replicas each group of nodes takes, and how they spread."""

    def __init__(
        self,
        groups: Sequence[int] | NDArray[np.uint32],
        dcs: Sequence[int] | NDArray[np.uint32],
        zones: Sequence[int] | NDArray[np.uint32],
        wanted: Sequence[int],
        spread: int,
    ) -> None:
        if not (len(dcs) == len(zones) == len(groups)) or not 0 <= spread <= 4:
            raise ValueError("groups, dcs and zones must have one number for each node")
        self.groups = [int(group) for group in groups]
        self.dcs = [int(dc) for dc in dcs]
        self.zones = [int(zone) for zone in zones]
        self.wanted = list(wanted)
        self.spread = spread
        for group, count in enumerate(self.wanted):
            if not 1 <= count <= REPLICAS_MAX:
                raise ValueError(f"{count} replicas in group {group}")
        if not 1 <= sum(self.wanted) <= REPLICAS_MAX:
            raise ValueError(f"{sum(self.wanted)} replicas")
        for group in self.groups:
            if group != NO_GROUP and group >= len(self.wanted):
                raise ValueError(f"group {group} of {len(self.wanted)}")
        if any(number >= len(self.groups) for number in self.dcs + self.zones):
            raise ValueError("datacenters and zones must be numbered from 0")

    @property
    def total(self) -> int:
        return sum(min(count, self.groups.count(at)) for at, count in enumerate(self.wanted))

    @property
    def is_short(self) -> bool:
        return self.total < sum(self.wanted)

    def without(self, positions: frozenset[int]) -> Rule:
        for position in positions:
            if not 0 <= position < len(self.groups):
                raise ValueError(f"there is no position {position}")
        groups = [NO_GROUP if at in positions else group for at, group in enumerate(self.groups)]
        return Rule(groups, self.dcs, self.zones, self.wanted, self.spread)

    def choose(self, order: Iterable[int]) -> list[int]:
        """Choose the replicas from all distinct positions, given in walk order."""
        if self.spread >= 3:
            return self._choose_evenly(list(order))
        met: dict[int, list[tuple[int, int, int]]] = {}
        dcs: set[tuple[int, int]] = set()
        zones: set[tuple[int, int]] = set()
        for at, position in enumerate(order):
            group = self.groups[position]
            if group == NO_GROUP:
                continue
            dc, zone = (group, self.dcs[position]), (group, self.zones[position])
            if self.spread == 2 and dc not in dcs:
                tier = 0
            elif self.spread >= 1 and zone not in zones:
                tier = 1
            else:
                tier = 2
            dcs.add(dc)
            zones.add(zone)
            met.setdefault(group, []).append((tier, at, position))
        taken = []
        for group, nodes in met.items():
            taken += [(at, position) for _, at, position in sorted(nodes)[: self.wanted[group]]]
        return [position for _, position in sorted(taken)]

    def _choose_evenly(self, order: list[int]) -> list[int]:
        taken = set()
        for group, count in enumerate(self.wanted):
            rest = [position for position in order if self.groups[position] == group]
            dcs: Counter[int] = Counter()
            zones: Counter[int] = Counter()
            for _ in range(min(count, len(rest))):
                costs = [(dcs[self.dcs[at]], zones[self.zones[at]]) for at in rest]
                best = rest.pop(costs.index(min(costs)))
                taken.add(best)
                dcs[self.dcs[best]] += self.spread == 4
                zones[self.zones[best]] += 1
        return [position for position in order if position in taken]


def _checked(rule: Rule, column: Column, out: NDArray[np.uint32], lo: int, hi: int) -> None:
    if not 0 <= lo <= hi <= len(column) or hi > len(out):
        raise ValueError("the range lies outside the column or out")
    if out.shape[1] != rule.total:
        raise ValueError(f"out has {out.shape[1]} columns, not {rule.total}")


class _Replicas:
    """The base of the two classes below. Each defines `order(table, data)`."""

    rule: Rule
    nbytes = 0

    def order(self, table: Any, data: bytes) -> list[int]:
        raise NotImplementedError

    def _check(self, table: Any) -> None:
        if len(table.nodes) != len(self.rule.groups) or self.rule.total == 0:
            raise unsatisfied()

    def _row(self, table: Any, data: bytes) -> list[int]:
        row = self.rule.choose(self.order(table, data))
        if len(row) < self.rule.total:
            raise unsatisfied()
        return row

    def walk(self, table: Any, key: Any) -> list[int]:
        self._check(table)
        return self._row(table, key_bytes(key))

    def names(self, table: Any, key: Any) -> list[str]:
        return [table.names[position] for position in self.walk(table, key)]

    def handoffs(self, table: Any, key: Any, limit: int) -> list[str]:
        self._check(table)
        data = key_bytes(key)
        if limit < 0:
            raise ValueError(f"limit={limit} is negative")
        chosen, rest = self._row(table, data), self.order(table, data)
        found: list[int] = []
        while chosen and len(found) < limit:
            rest = [position for position in rest if position not in chosen]
            found += (chosen := self.rule.choose(rest))
        return [table.names[position] for position in found[:limit]]

    def lookup(self, table: Any, column: Column, out: NDArray[np.uint32], lo: int, hi: int) -> None:
        self._check(table)
        _checked(self.rule, column, out, lo, hi)
        for i, data in enumerate(column.tolist(lo, hi), start=lo):
            out[i] = self._row(table, data)


@final
class RingReplicas(_Replicas):
    """A rule on the ring of one table."""

    def __init__(self, table: Any, rule: Rule, bytes_max: int) -> None:
        self.rule = rule
        self.bytes_max = bytes_max
        self._check(table)

    def order(self, table: Any, data: bytes) -> list[int]:
        order: list[int] = table.walk(data, table.live_count)
        return order

    def rows(self, table: Any) -> NDArray[np.uint32]:
        """The replicas of every point of the ring."""
        owners = table.owners().tolist()
        rows = [
            self.rule.choose(dict.fromkeys(owners[point:] + owners[:point]))
            for point in range(len(owners))
        ]
        if any(len(row) < self.rule.total for row in rows):
            raise unsatisfied()
        return np.array(rows, dtype=np.uint32)


@final
class PlacerReplicas(_Replicas):
    """A rule on one placer, applied in the placer's order of distinct nodes."""

    def __init__(self, placer: Any, rule: Rule) -> None:
        self.rule = rule
        self._check(placer)
        if placer.state is None or placer.live_count < rule.total:
            raise unsatisfied()

    def order(self, table: Any, data: bytes) -> list[int]:
        most = getattr(table.state, "met_max", table.live_count)
        return list(table.state.replicas(table.state.hash(data), most))


def live(placer: Any) -> list[int]:
    """The positions that keys can be placed on, ascending."""
    return [] if placer.state is None else [int(position) for position in placer.state.live]


def by_rank(rows: NDArray[np.uint32], ranks: NDArray[np.uint8]) -> NDArray[np.uint32]:
    """Sort each row of positions by rank (0, 1, 2). The sort is stable."""
    if rows.size:
        if ranks.max(initial=0) > 2:
            raise ValueError(f"rank {ranks.max()} is not 0, 1 or 2")
        if rows.max() >= len(ranks):
            raise ValueError(f"a position is not below {len(ranks)}")
    ordered = [sorted(row, key=lambda position: ranks[position]) for row in rows.tolist()]
    return np.array(ordered, dtype=np.uint32).reshape(rows.shape)
