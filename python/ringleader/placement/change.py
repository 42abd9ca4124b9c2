"""Two locators, before and after a change, and the replicas that each of them gives to keys."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from ringleader.containers import Container
from ringleader.forks import cached_property
from ringleader.placement.locator import BasicLocator
from ringleader.placement.node import Node
from ringleader.placement.topology import Replicas

Positions = NDArray[np.uint32]


def united(a: Sequence[Node], b: Sequence[Node]) -> tuple[tuple[Node, ...], Positions, Positions]:
    """The nodes of both locators by name, and the positions of `a`'s and `b`'s nodes among them.
    A node that is in both is taken from `b`."""
    every = {node.name: node for node in a} | {node.name: node for node in b}
    nodes = tuple(every[name] for name in sorted(every))
    positions = {node.name: position for position, node in enumerate(nodes)}
    ids = [np.array([positions[node.name] for node in part], dtype=np.uint32) for part in (a, b)]
    return nodes, ids[0], ids[1]


class Side:
    """One of the two locators. `ids` has the position of each of its nodes among those of both."""

    def __init__(self, locator: BasicLocator, wanted: Replicas | int, ids: Positions) -> None:
        self.locator, self.ids = locator, ids
        self._wanted = wanted

    def _own_positions(self, keys: Container) -> Positions:
        if self._wanted == 1:
            return self.locator.lookup(keys.keys)[:, np.newaxis]
        return self.locator.lookup_replicas(keys.keys, self._wanted)

    def replicas(self, keys: Container) -> Positions:
        """A row of replicas for each key, as positions among the nodes of both locators."""
        return self.ids.take(self._own_positions(keys))

    def rows_on(self, node: int, keys: Container) -> NDArray[np.intp]:
        """The rows of the keys that have a replica on this node."""
        positions = self._own_positions(keys)
        own = np.flatnonzero(self.ids == node).tolist()
        if not own:
            return np.empty(0, np.intp)
        rows = np.flatnonzero(positions == own[0])
        rows //= positions.shape[1]
        return rows


class Change:
    """The old and the new locator, which nobody may change, with a policy and the failed nodes.

    Attributes:
        nodes, names: the nodes of both locators, sorted by name. Positions refer to them.
    """

    def __init__(
        self,
        old: BasicLocator,
        new: BasicLocator,
        policy: Replicas | int | None,
        down: frozenset[str],
    ) -> None:
        self.wanted = 1 if policy is None else policy
        self.down = down
        self.nodes, old_ids, new_ids = united(old.nodes, new.nodes)
        self.names = tuple(node.name for node in self.nodes)
        self.old, self.new = Side(old, self.wanted, old_ids), Side(new, self.wanted, new_ids)

    @cached_property
    def positions(self) -> dict[str, int]:
        """The position of each node, by name."""
        return {name: position for position, name in enumerate(self.names)}

    @cached_property
    def is_down(self) -> NDArray[np.bool_]:
        """For each position, whether its node is down."""
        return np.array([name in self.down for name in self.names])

    @cached_property
    def _places(self) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
        """Numbers for the datacenter and for the zone of each node."""
        dcs: dict[str, int] = {}
        zones: dict[tuple[str, str], int] = {}
        return (
            np.array([dcs.setdefault(node.dc, len(dcs)) for node in self.nodes]),
            np.array([zones.setdefault((node.dc, node.zone), len(zones)) for node in self.nodes]),
        )

    def is_source(self, node: int, old: Positions, targets: Positions) -> NDArray[np.bool_]:
        """For each row of old replicas, whether `node` has to copy the key to the row's target.

        A target that has no copy gets it from the first of the nearest replicas that are not down.
        """
        wanting = targets[:, np.newaxis]
        distances = np.where(self.is_down[old], len(self._places) + 1, 0)
        for places in self._places:
            distances += places[old] != places[wanting]
        sources = old[np.arange(len(old)), distances.argmin(axis=1)]
        is_source: NDArray[np.bool_] = (sources == node) & (old != wanting).all(axis=1)
        is_source &= not self.is_down[node]
        return is_source
