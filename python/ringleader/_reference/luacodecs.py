"""The kernel `luacodecs` without a compiler.

Its reference implementation is in Lua: `reference_*.lua` in `services/store/lua/`.
"""

from __future__ import annotations


def bind(path: bytes, /) -> bool:
    return False
