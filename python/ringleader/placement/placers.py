"""The base classes of the locators that the kernels answer for.

Looking up one key needs neither NumPy nor `typing`, so this module imports neither before its time.
"""

from __future__ import annotations

from collections.abc import Iterable

from ringleader import kernels, limits
from ringleader._internal.lazy import LazyModule
from ringleader.errors import SettingError
from ringleader.placement import spread_checks
from ringleader.placement.bases import Placer
from ringleader.placement.located import Located
from ringleader.placement.node import Node
from ringleader.placement.values import checked_int

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import numpy as np

    from ringleader import keys as columns
    from ringleader.placement import stats as statistics  # a method has the name
    from ringleader.placement import topology
else:
    np, columns = LazyModule("numpy"), LazyModule("ringleader.keys")
    statistics = LazyModule("ringleader.placement.stats")
    topology = LazyModule("ringleader.placement.topology")

_Compiled = kernels.placer.PlacerBase


class PlacerLocator(Located, kernels.placer.PlacerBase):
    """A locator that publishes its tables in the kernel's cell. All our algorithms are such."""

    def _publish(self, placer: Placer) -> None:  # type: ignore[override]
        spread_checks.pass_on(self.table, placer)
        _Compiled._publish(self, placer)

    def _put_back(self, placer: Placer) -> None:
        """Publish a table that is no change of the present one, but takes a change back."""
        _Compiled._publish(self, placer)

    if TYPE_CHECKING:

        def get_nodes(
            self,
            key: columns.Key,
            n: int | topology.Replicas,
            *,
            exclude: Iterable[str | Node] | None = None,
            allow_fewer: bool = False,
        ) -> list[str]:
            """The names of the key's replicas, owner first (`PlacerBase`)."""

    if not TYPE_CHECKING:  # `Located` comes first, but these are compiled
        _int_key, _every_key = _Compiled._int_key, _Compiled._every_key
        node = _node = _Compiled.node
        __contains__ = _Compiled.__contains__
        handoffs = kernels.placer.direct_handoffs(
            Located.handoffs, __name__, "PlacerLocator.handoffs"
        )


class SampledLocator(PlacerLocator):
    """A locator whose exact shares cannot be computed. They are measured with keys."""

    def stats(self, samples: int = 2**20) -> statistics.SampledStats:
        """Measure how evenly the keys 0 ... samples - 1 are spread, by looking them up.

        Raises:
            SettingError, SettingTypeError: `samples` is not an int in 1 ... 2**32.
        """
        samples = checked_int("samples", samples)
        if not 1 <= samples <= 2**32:
            raise SettingError(f"samples={samples} is not in 1 ... 2**32")
        table = self.table
        nodes = table.nodes
        weights = np.array([node.weight for node in nodes], dtype=np.float64)
        counts = np.zeros(len(nodes), dtype=np.int64)
        if table.live_count == 0:
            samples = 0
        for lo in range(0, samples, limits.KERNEL_RUN_KEYS):
            keys = np.arange(lo, min(lo + limits.KERNEL_RUN_KEYS, samples), dtype=np.uint64)
            found = columns.compute(keys, table.lookup, np.uint32)
            counts += np.bincount(found, minlength=len(nodes))
        share = counts / max(1, samples)
        return statistics.SampledStats(
            tuple(table.names), weights, samples, share, statistics.ideal_shares(weights)
        )
