from collections.abc import Callable
from typing import Any, Self, final

import numpy as np
from numpy.typing import NDArray

from ringleader._native.keys import Column

@final
class Groups:
    def __new__(cls, groups: NDArray[np.uint32], last: int) -> Self: ...
    @property
    def starts(self) -> NDArray[np.uint64]: ...
    def rows(self) -> NDArray[np.intp]: ...
    def integers(self, column: Column, width: int, allocate: Callable[[int], Any]) -> Any: ...
    def texts(
        self, column: Column, width: int, allocate: Callable[[int], Any]
    ) -> tuple[Any, Any] | None: ...
