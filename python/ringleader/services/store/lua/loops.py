"""Lets the loops of a Lua script pause, by adding a statement to their source text."""

from __future__ import annotations

import re
from typing import Final

#: guard.lua sets this global variable to a function when a pause is due, and otherwise to false.
_PAUSE: Final = b" if __pause then __pause() end "
#: A long string or a long comment, a short comment, a short string, or the start of a loop's body.
_TOKEN: Final = re.compile(
    rb"""(?:--)?\[(=*)\[.*?\]\1\]|--[^\r\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'"""
    rb"|\b(do|repeat)\b",
    re.DOTALL,
)


def with_pauses(text: bytes) -> bytes:
    """Return a valid script with a chance to pause in each round of its loops. No line moves."""
    ends = [0, *(token.end() for token in _TOKEN.finditer(text) if token[2])]
    return _PAUSE.join(text[a:b] for a, b in zip(ends, [*ends[1:], len(text)], strict=True))
