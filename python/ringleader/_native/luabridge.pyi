from collections.abc import Callable
from typing import Any, Self, final

def bind(path: bytes, /) -> bool: ...

@final
class State:
    def __new__(
        cls,
        source: bytes,
        convert: Callable[[Any], Any],
        bytes_max: int,
        step_bytes_max: int,
        call_bytes_max: int,
        slice_ns: int,
    ) -> Self: ...
    @property
    def used_bytes(self) -> int: ...
    @property
    def is_running(self) -> bool: ...
    def run(
        self,
        args: list[Any],
        call: Callable[[list[bytes]], Any] | None = None,
        serve: Callable[[list[Any]], Any] | None = None,
        wait: Callable[[Any], Any] | None = None,
        /,
    ) -> list[Any]: ...
