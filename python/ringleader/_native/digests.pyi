from collections.abc import Callable, Iterable
from typing import Protocol, type_check_only

import numpy as np
from numpy.typing import NDArray
from typing_extensions import disjoint_base

from ringleader._native.continuum import Continuum
from ringleader.keys import Column, Key

@type_check_only
class Hashing(Protocol):
    @property
    def digest_size(self) -> int: ...
    def copy(self) -> Hashing: ...

@disjoint_base
class Places:
    def __call__(self, key: object) -> bytes: ...
    def replace(self, key: object, /) -> bytes: ...
    def fill(self, keys: tuple[object, ...], out: NDArray[np.uint64]) -> None: ...

@disjoint_base
class DigestPlaces(Places):
    def __init__(
        self, empty: Hashing, flags: int, size: int, limit: int, int_key: Callable[[Key], Key]
    ) -> None: ...

@disjoint_base
class FunctionPlaces(Places):
    def __init__(
        self, function: Callable[..., object], tokens: tuple[object, ...], search: str, shift: int
    ) -> None: ...

class AsciiKeys:
    def __call__(self, key: Key) -> Key: ...
    def replace(self, key: Key, /) -> Key: ...

def are_ascii(keys: Iterable[object]) -> bool: ...
def is_ascii(column: Column) -> bool: ...
def tooz_nodes[Named](
    points: Continuum,
    weights: dict[Named, int],
    empty: Hashing,
    is_md5: bool,
    data: bytes,
    ignore_nodes: Iterable[Named] | None,
    replicas: int,
) -> set[Named]: ...
