"""The base classes of the locators that are not a ring of points."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import numpy as np

from ringleader import kernels, limits
from ringleader.errors import SettingError
from ringleader.keys import Key, compute
from ringleader.placement.located import Located
from ringleader.placement.node import Node
from ringleader.placement.stats import SampledStats, ideal_shares
from ringleader.placement.topology import Replicas
from ringleader.placement.values import checked_int


class PlacerLocator(Located, kernels.placer.PlacerBase):
    """A locator whose tables are placers (csrc/placer.h)."""

    if TYPE_CHECKING:

        @property
        def table(self) -> kernels.placer.Placer: ...

        def get_nodes(
            self,
            key: Key,
            n: int | Replicas,
            *,
            exclude: Iterable[str | Node] | None = None,
            allow_fewer: bool = False,
        ) -> list[str]:
            """The names of the key's replicas, owner first (`PlacerBase`)."""


class SampledLocator(PlacerLocator):
    """A locator whose exact shares cannot be computed. They are measured with keys."""

    def stats(self, samples: int = 2**20) -> SampledStats:
        """Measure how evenly the keys 0 ... samples - 1 are spread, by looking them up.

        Raises:
            SettingError, SettingTypeError: `samples` is not an int in 1 ... 2**32.
        """
        samples = checked_int("samples", samples)
        if not 1 <= samples <= 2**32:
            raise SettingError(f"samples={samples} is not in 1 ... 2**32")
        table = self.table
        nodes: tuple[Node, ...] = table.nodes  # type: ignore[assignment]
        weights = np.array([node.weight for node in nodes], dtype=np.float64)
        counts = np.zeros(len(nodes), dtype=np.int64)
        if table.live_count == 0:
            samples = 0
        for lo in range(0, samples, limits.KERNEL_RUN_KEYS):
            keys = np.arange(lo, min(lo + limits.KERNEL_RUN_KEYS, samples), dtype=np.uint64)
            found = compute(keys, table.lookup, np.uint32)
            counts += np.bincount(found, minlength=len(nodes))
        share = counts / max(1, samples)
        return SampledStats(table.names, weights, samples, share, ideal_shares(weights))
