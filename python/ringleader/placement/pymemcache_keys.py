"""The keys that pymemcache hashes in another way than we do: bytes, and text that is not ASCII.

Data may have been stored by either way, so these keys are refused until `other_keys` chooses one.
"""

from contextlib import suppress
from typing import Self, cast

from ringleader import containers
from ringleader.errors import KeyTypeError, SettingError
from ringleader.keys import Key, KeyColumn, key_bytes
from ringleader.placement.foreign import CHOICES, IntKeys
from ringleader.placement.own_keys import own_keys, readable_twice


class PymemcacheKeys(IntKeys):
    """The settings `int_keys` and `other_keys` of a `Rendezvous` with the flavor "pymemcache"."""

    def __init__(self, choice: str | None, others: str | None) -> None:
        super().__init__(choice)
        if others is not None and (not isinstance(others, str) or others not in CHOICES):
            raise SettingError(f"other_keys={others!r} is not one of {', '.join(CHOICES)}")
        self.others = others
        self.replaces_all = self.takes_own_keys = others != "bytes"

    def chosen(self, choice: str) -> Self:
        return type(self)(choice, self.others)

    def __call__(self, key: Key) -> Key:
        if isinstance(key, str) and key.isascii():
            return key
        if self.others == "bytes" or not isinstance(key, str | bytes | bytearray | memoryview):
            return super().__call__(key)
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

    replace = __call__

    def column(self, keys: KeyColumn) -> KeyColumn:
        if not self.replaces_all:
            return keys
        keys = readable_twice(keys)
        column = containers.read(keys)
        is_typed = column is not None and not column.needs_gil
        if column is not None and is_typed:
            is_ascii = column.is_text and b"".join(column.tolist()).isascii()
            if column.is_words or is_ascii:
                return cast("KeyColumn", column)
        given = cast("tuple[Key, ...]", own_keys(keys))
        with suppress(TypeError):
            if "".join(cast("tuple[str, ...]", given)).isascii():
                return given
        return [key if hasattr(key, "__index__") else self(key) for key in given]
