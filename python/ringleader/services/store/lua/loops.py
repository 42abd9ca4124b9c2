"""Lets the loops and functions of a Lua script pause, by adding a statement to their text."""

from __future__ import annotations

import re
from itertools import cycle
from typing import Final

#: guard.lua sets these global variables to functions when a pause is due, and otherwise to false.
#: The loops of a script take them in turn.
PAUSE_VARIABLES: Final = tuple(b"__pause%d" % number for number in range(32))
#: A long string or a long comment, a short comment, a short string, or the start of a body.
_TOKEN: Final = re.compile(
    rb"""(?:--)?\[(=*)\[.*?\]\1\]|--[^\r\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'"""
    rb"|\b(do\b|repeat\b|function\b[\w\s.:]{0,200}\([\w\s,.]*\))",
    re.DOTALL,
)


def with_pauses(text: bytes) -> bytes:
    """Return a valid script with a chance to pause in each loop and function. No line moves."""
    pauses = cycle(b" if %b then %b() end " % (name, name) for name in PAUSE_VARIABLES)
    return _TOKEN.sub(lambda token: token[0] + next(pauses) if token[2] else token[0], text)
