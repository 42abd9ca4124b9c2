"""The keys that pymemcache hashes in another way than we do: bytes, and text that is not ASCII.

Data may have been stored by either way, so these keys are refused until `other_keys` chooses one.
"""

from contextlib import suppress
from typing import Self, cast

from ringleader import containers, kernels
from ringleader.errors import ColumnError, KeyTypeError, SettingError
from ringleader.keys import Column, Key, KeyColumn, key_bytes
from ringleader.placement.foreign import CHOICES, IntKeys
from ringleader.placement.own_keys import own_keys, readable_twice


class PymemcacheKeys(kernels.digests.AsciiKeys, IntKeys):
    """The settings `int_keys` and `other_keys` of a `Rendezvous` with the flavor "pymemcache"."""

    def __init__(self, choice: str | None, others: str | None) -> None:
        IntKeys.__init__(self, choice)
        if others is not None and (not isinstance(others, str) or others not in CHOICES):
            raise SettingError(f"other_keys={others!r} is not one of {', '.join(CHOICES)}")
        self.others = others
        self.replaces_all = self.takes_own_keys = others != "bytes"

    def chosen(self, choice: str) -> Self:
        return type(self)(choice, self.others)

    def _replaced(self, key: Key) -> Key:
        if self.others == "bytes" or not isinstance(key, str | bytes | bytearray | memoryview):
            return IntKeys.__call__(self, key)
        if self.others is None:
            raise KeyTypeError(
                "say how this locator hashes keys that are bytes, or text that is not ASCII: "
                'other_keys="text" agrees with pymemcache, and other_keys="bytes" hashes their '
                'bytes, as our other locators do. Keep "bytes" for data that was placed without '
                "other_keys, and for keys that you convert yourself. Pass it to the class, write "
                "it into the ring file, or assign it to the attribute of a loaded locator"
            )
        if isinstance(key, str):
            return bytes([ord(letter) & 255 for letter in key])
        return repr(key_bytes(key))

    leaves = staticmethod(kernels.digests.are_ascii)

    def column(self, keys: KeyColumn) -> KeyColumn:
        if not self.replaces_all:
            return keys
        if type(keys) is not list and type(keys) is not tuple:
            keys = readable_twice(keys)
            column = containers.read(keys)
            if column is not None and not column.needs_gil and _stays(column):
                return cast("KeyColumn", column)
        given = cast("tuple[Key, ...]", own_keys(keys))
        if kernels.digests.are_ascii(given):
            return given
        return [key if hasattr(key, "__index__") else self.replace(key) for key in given]


def _stays(column: Column) -> bool:
    """Whether a typed column has only integers, or only text that is ASCII."""
    if not column.is_text:
        return column.is_words
    # A value that no key has may be null, damaged or not ASCII. Then the keys themselves decide.
    with suppress(KeyTypeError, ColumnError):
        if (values := column.dictionary()) is not None and kernels.digests.is_ascii(values):
            return True
    return kernels.digests.is_ascii(column)
