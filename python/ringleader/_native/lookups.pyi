from collections.abc import Callable
from types import ModuleType
from typing import Any, Self, TypeVar, final

_Method = TypeVar("_Method", bound=Callable[..., Any])
EXCLUSIONS_FEW_KEYS: int
ITERATOR_CHUNK_KEYS: int
KERNEL_RUN_KEYS: int

@final
class DirectPath:
    def __new__(cls, kernels: ModuleType) -> Self: ...
    def lookup(self, general: _Method) -> _Method: ...
    def lookup_names(self, general: _Method) -> _Method: ...
    def group_keys(self, general: _Method) -> _Method: ...
