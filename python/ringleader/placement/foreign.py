"""Integer keys in other systems' formats.

ringleader hashes an int as 8 bytes. Clients of memcached and Redis, nginx and Envoy hash its
decimal text. `int_keys` chooses between the two. The default stays 8 bytes, because programs have
stored data by it, but it warns.
"""

from __future__ import annotations

import sys
import warnings
from typing import Any

from numpy.typing import NDArray

from ringleader import kernels
from ringleader.errors import FormatError, SettingError
from ringleader.keys import Column, Kernel, Key, key_bytes
from ringleader.placement import saved

#: Saved locators contain the positions.
CHOICES = ("bytes", "text")


class IntKeyWarning(UserWarning):
    """An int key went to another node than the system whose format is used would choose."""


class IntKeys:
    """The setting `int_keys` of a locator. Its copies share it, and so they warn only once."""

    def __init__(self, choice: str | None) -> None:
        if choice is not None and (not isinstance(choice, str) or choice not in CHOICES):
            raise SettingError(f"int_keys={choice!r} is not one of {', '.join(CHOICES)}")
        self.choice = choice
        self._warns = choice is None

    def __call__(self, key: Key) -> Key:
        """The key to hash instead of `key`."""
        if self.choice == "text":
            key = kernels.keys.int_as_text(key)
        elif self._warns and hasattr(key, "__index__"):
            key_bytes(key)  # an invalid key gets its error, and no warning
            self._warn()
        return key

    def around(self, kernel: Kernel) -> Kernel:
        """`kernel`, with the same done to each key of its column."""

        def on_text(column: Column, out: NDArray[Any], lo: int, hi: int) -> None:
            texts = column.ints_as_text(lo, hi)
            if texts is None:
                kernel(column, out, lo, hi)
            else:
                kernel(texts, out[lo:hi], 0, hi - lo)

        def watched(column: Column, out: NDArray[Any], lo: int, hi: int) -> None:
            kernel(column, out, lo, hi)
            # Of threads that share a column, the caller's begins at 0.
            if self._warns and (lo == 0 or column.needs_gil) and column.has_ints(lo, hi):
                self._warn()

        return on_text if self.choice == "text" else watched if self._warns else kernel

    def _warn(self) -> None:
        level, frame = 1, sys._getframe()
        while frame.f_back and frame.f_globals.get("__name__", "").startswith("ringleader."):
            level, frame = level + 1, frame.f_back
        warnings.warn(
            "an int key is hashed as 8 bytes, but the system of this format hashes its decimal "
            'text, and so chooses other nodes; pass int_keys="text" to agree with it, or '
            'int_keys="bytes" to keep the present mapping',
            IntKeyWarning,
            stacklevel=level,
        )
        self._warns = False


def write_version(body: saved.Writer, choice: str | None) -> None:
    """Begin a body. Only a choice needs version 2, so older readers open all other bodies."""
    if choice is None:
        body.put("H", 1)
    else:
        body.put("HB", 2, CHOICES.index(choice))


def read_version(reader: saved.Reader) -> str | None:
    """Read what `write_version` wrote, and return the choice."""
    if reader.version(2) == 1:
        return None
    number: int = reader.take("B")[0]
    if number >= len(CHOICES):
        raise FormatError(f"int_keys {number} of the saved {reader.what} is unknown")
    return CHOICES[number]


def described(choice: str | None) -> str:
    """The choice, for the end of a repr."""
    return "" if choice is None else f", int_keys={choice!r}"
