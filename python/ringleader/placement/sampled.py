"""`SampledLocator`: the base class of the locators whose shares are measured with keys."""

from __future__ import annotations

from ringleader import limits
from ringleader._internal.lazy import LazyModule
from ringleader.errors import SettingError
from ringleader.placement.base_locator import BaseLocator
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


class SampledLocator(BaseLocator):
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
