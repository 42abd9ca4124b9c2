"""What locators build on: two small base classes, and the direct path of their lookups."""

from __future__ import annotations

from ringleader import kernels
from ringleader._internal.lazy import LazyModule

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import typing

    from ringleader.keys import Kernel
else:
    typing = LazyModule("typing")

#: Answers for exact lists, tuples and arrays in compiled code. The decorated method does the rest.
DIRECT = kernels.lookups.DirectPath(kernels)


class TableLocator:
    """Marks a locator that keeps its state in a `table`, as all subclasses of `Located` do.

    Code that `Located` itself calls tests for this class. Testing for an attribute would also match
    a user's locator whose `table` means something else.
    """

    if TYPE_CHECKING:

        @property
        def table(self) -> typing.Any: ...
        def _keyed(self, kernel: Kernel) -> Kernel: ...


class CopyMixin:
    """Makes `copy.copy` and `copy.deepcopy` call `copy()`, which shares the immutable tables."""

    if TYPE_CHECKING:

        def copy(self) -> typing.Self: ...

    def __copy__(self) -> typing.Self:
        return self.copy()

    def __deepcopy__(self, memo: dict[int, typing.Any]) -> typing.Self:
        return self.copy()
