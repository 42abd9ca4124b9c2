"""The immutable table that holds the state of a locator, and what other modules ask about it."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter

from ringleader import kernels, limits
from ringleader._internal.lazy import LazyModule

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import typing

    import numpy as np
    from numpy.typing import NDArray

    from ringleader.keys import Kernel, Key, KeyColumn
    from ringleader.placement.foreign import IntKeys
    from ringleader.placement.node import Node

    #: The table of any locator, and that of a ring of points.
    type Placer = kernels.placer.Placer[kernels.placer.State | None, Node]
    type RingPlacer = kernels.placer.Placer[kernels.ring.State, Node]
else:
    typing = LazyModule("typing")
    Placer = RingPlacer = kernels.placer.Placer

_PLACE = attrgetter("dc", "zone")


def needs_spread(table: Placer) -> bool:
    """Whether the nodes are in several datacenters or zones. The table keeps the answer."""
    if table.needs_spread is None:
        table.needs_spread = not table.is_numbered and len(set(map(_PLACE, table.nodes))) > 1
    return table.needs_spread


def derived[Answer, *Rest](
    table: Placer, function: Callable[[Placer, *Rest], Answer], *rest: *Rest
) -> Answer:
    """`function(table, *rest)`, which reads all nodes, and which the table therefore keeps.

    Nobody may change the answer, and it must not refer to the table.
    """
    key, kept = (function, *rest), table.derived
    if (answer := kept.get(key)) is None:
        if len(kept) >= limits.DERIVED_CACHED_MAX:
            kept.clear()
        answer = kept[key] = function(table, *rest)
    return answer  # type: ignore[return-value]


class TableLocator:
    """What the modules that `BaseLocator` imports may ask of a locator, without importing it back.

    They test for this class. Testing for an attribute would also match a user's locator whose
    `table` means something else.
    """

    if TYPE_CHECKING:
        _int_key: IntKeys | None  # only the formats of other systems have one
        _every_key: Callable[[Key], Key] | None  # its `replace`, if it `replaces_all`

        @property
        def table(self) -> Placer: ...
        def _keyed(self, kernel: Kernel) -> Kernel: ...

    else:
        _int_key = _every_key = None

    #: The end of the message that asks for a spread.
    _spread_advice = ""
    #: Whether its table spreads the replicas, so that lookups need not name a spread.
    _spreads_replicas = False

    @property
    def _has_function(self) -> bool:
        """Whether a function of the user's hashes the keys."""
        return self._int_key is not None and self._int_key.is_function

    @property
    def _takes_own_keys(self) -> bool:
        """Whether text and bytes are different keys for it, so that it takes no `Column`."""
        return self._int_key is not None and self._int_key.takes_own_keys

    def _column_for(self, keys: KeyColumn) -> KeyColumn:
        """The container that the kernel of `_keyed` reads instead of `keys`."""
        return keys if self._int_key is None else self._int_key.column(keys)

    def _as_hashes(self, ends: NDArray[np.uint64]) -> tuple[int, NDArray[np.uint64]]:
        """A modulus for the hashes of keys, or 0, and ends of `ranges` in terms of the results."""
        return 0, ends

    def _replicas_in_table(self) -> float | None:
        """The number of replicas that the locator was made for, if it has such a number."""
        return None


class CopyMixin:
    """Makes `copy.copy` and `copy.deepcopy` call `copy()`, which shares the immutable tables."""

    if TYPE_CHECKING:

        def copy(self) -> typing.Self: ...

    def __copy__(self) -> typing.Self:
        return self.copy()

    def __deepcopy__(self, memo: dict[int, object]) -> typing.Self:
        return self.copy()
