from collections.abc import Sequence
from typing import Any, Self, final

@final
class Servers:
    def __new__(cls, nodes: tuple[Any, ...], seed: int) -> Self: ...
    def owner(self, key: object) -> Any: ...

def murmur2(data: bytes | bytearray | memoryview) -> int: ...
def partitioner(
    key: bytes | bytearray | memoryview | None,
    all_partitions: Sequence[int],
    available: Sequence[int],
) -> int: ...
