from collections.abc import Sequence
from typing import final

import numpy as np
from numpy.typing import NDArray

@final
class Balancer:
    def __new__(
        cls,
        tokens: NDArray[np.uint64],
        owners: NDArray[np.uint32],
        weights: NDArray[np.uint64] | Sequence[int],
        counts: NDArray[np.uint32] | Sequence[int],
    ) -> Balancer: ...
    @property
    def nbytes(self) -> int: ...
    def insert(self, position: int) -> None: ...
    def delete(self, position: int) -> None: ...
    def change(
        self, position: int, weight: int, count: int, offset: int, points_max: int
    ) -> None: ...
    def edits(self) -> tuple[NDArray[np.uint64], NDArray[np.uint64], NDArray[np.uint32]]: ...
    def points(self) -> tuple[NDArray[np.uint64], NDArray[np.uint32]]: ...

def change(
    tokens: NDArray[np.uint64],
    owners: NDArray[np.uint32],
    weights: NDArray[np.uint64] | Sequence[int],
    counts: NDArray[np.uint32] | Sequence[int],
    node: int,
    offset: int,
    points_max: int,
) -> tuple[NDArray[np.uint64], NDArray[np.uint32]]: ...
def build(
    weights: NDArray[np.uint64] | Sequence[int],
    counts: NDArray[np.uint32] | Sequence[int],
    offset: int,
    points_max: int,
) -> tuple[NDArray[np.uint64], NDArray[np.uint32]]: ...
