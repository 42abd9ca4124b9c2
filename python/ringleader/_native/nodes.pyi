from typing import Any, final

NODE_NAME_BYTES_MAX: int

@final
class NodeMaker:
    def __new__(cls, node_type: type, no_tags: object, /) -> NodeMaker: ...
    def named(self, names: list[str], /) -> list[Any]: ...
    def read(
        self, data: bytes, at: int, end: int, count: int, what: str, /
    ) -> tuple[tuple[Any, ...], int]: ...
