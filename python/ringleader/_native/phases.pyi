from collections.abc import Callable
from typing import Self, TypeVar, final

import numpy as np
from numpy.typing import NDArray
from typing_extensions import disjoint_base

from ringleader._native.keys import Column
from ringleader._native.placer import Placer
from ringleader._native.ring import State
from ringleader.keys import Key

_Wanted = TypeVar("_Wanted")

def simd_supported() -> int: ...
def simd() -> int: ...
def simd_force(level: int) -> None: ...

@final
class RangeIndex:
    def __new__(cls, table: Placer, slot_count: int, ring: State) -> Self: ...
    @property
    def label_count(self) -> int: ...
    def labels(self, column: Column, out: NDArray[np.uint32], lo: int, hi: int) -> None: ...
    def marks(self, column: Column, out: NDArray[np.uint8], lo: int, hi: int) -> None: ...

def marked_rows(marks: NDArray[np.uint8]) -> NDArray[np.intp]: ...

@disjoint_base
class Router:
    def __init__(
        self,
        number: int,
        index: RangeIndex | None,
        begins: NDArray[np.uint32],
        switches: NDArray[np.uint32],
        int_key: Callable[[Key], Key] | None,
        old: Callable[[Key, _Wanted], list[str]],
        new: Callable[[Key, _Wanted], list[str]],
        wanted: tuple[_Wanted, _Wanted],
        down: frozenset[str],
        dead: dict[str, int],
    ) -> None: ...
    def readers(self, key: Key) -> list[str]: ...
    def writers(self, key: Key) -> list[str]: ...
