"""The kernel `keyspace` in plain Python, on dicts. It copies and sorts where C need not."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from ringleader._reference.hashing import redis_slot, xxh3_64

_encode = msgspec.msgpack.Encoder().encode
_decode_batch = msgspec.msgpack.Decoder(tuple[int, list[tuple[bytes, bytes, bytes]]]).decode
_NEVER = 2**63


def sweep(work: int) -> bool:
    return False


def trim(count: int) -> bool:
    return False


def held_bytes() -> int:
    return 0


def _check(texts: list[Any], step: int = 1) -> None:
    if len(texts) % step:
        raise ValueError("a key has no value")
    for text in texts:
        if type(text) is not bytes:
            raise TypeError(f"{text!r} is not bytes")


class Table(Mapping[bytes, Any]):
    def __init__(self) -> None:
        self._values: dict[bytes, Any] = {}
        self._expiries: dict[bytes, int] = {}
        self._sorted: list[tuple[int, bytes]] | None = None
        self.key_bytes = self.value_bytes = self.hash_count = self.field_count = 0

    def __len__(self) -> int:
        return len(self._values)

    def __getitem__(self, key: bytes) -> Any:
        _check([key])
        return self._values[key]

    def __iter__(self) -> Iterator[bytes]:
        return (key for _, key in self._by_hash())

    def __repr__(self) -> str:
        return f"{type(self).__name__}({dict(self)!r})"

    def _copy(self) -> Any:
        made = type(self)()
        vars(made).update(vars(self), _values=dict(self._values), _expiries=dict(self._expiries))
        return made

    def _set(self, key: bytes, value: Any) -> None:
        """None removes the key."""
        for sign, each in ((-1, self._values.get(key)), (1, value)):
            if each is None:
                self._sorted = None
                continue
            self.key_bytes += sign * len(key)
            if type(each) is bytes:
                self.value_bytes += sign * len(each)
            else:
                self.value_bytes += sign * (each.key_bytes + each.value_bytes)
                self.hash_count += sign
                self.field_count += sign * len(each)
        self._values[key] = value
        if value is None:
            del self._values[key]
            self._expiries.pop(key, None)

    def _by_hash(self) -> list[tuple[int, bytes]]:
        if self._sorted is None:
            self._sorted = sorted((xxh3_64(key), key) for key in self._values)
        return self._sorted

    def _by_number(self) -> list[bytes]:
        return sorted(self._expiries, key=lambda key: (self._expiries[key], key))

    def _shows(self, key: bytes, hide_ms: int) -> bool:
        return key in self and self._expiries.get(key, _NEVER) > hide_ms

    def strings(self, keys: list[bytes], hide_ms: int = -1) -> list[bytes | None]:
        values = [self[key] if self._shows(key, hide_ms) else None for key in keys]
        return [value if type(value) is bytes else None for value in values]

    def position_of(self, cursor: int) -> int:
        return bisect_left(self._by_hash(), (cursor << 16, b""))

    def cursor_at(self, position: int) -> int:
        return self._by_hash()[position][0] >> 16

    def walk(
        self, position: int, count: int, size: int, hide_ms: int = -1, slot: int = -1
    ) -> tuple[int, list[bytes]]:
        found = []
        for _, key in self._by_hash()[position : position + count]:
            if size <= 0:
                break
            if self._shows(key, hide_ms) and (slot < 0 or redis_slot(key) == slot):
                found.append(key)
            position += 1
            size -= len(key)
        return position, found

    def listed(
        self, start: int, count: int, size: int, keys: bool = True, values: bool = False
    ) -> tuple[int, list[bytes]]:
        found = []
        for key in self._by_number()[start : start + count]:
            if size <= 0:
                break
            parts = [key] * keys + [self[key]] * values
            found += parts
            start += 1
            size -= sum(map(len, parts))
        return start, found


class Fields(Table):
    def __iter__(self) -> Iterator[bytes]:
        return iter(self._values)

    def _by_number(self) -> list[bytes]:
        return list(self._values)


class Keyspace(Table):
    @property
    def expiry_count(self) -> int:
        return len(self._expiries)

    @property
    def next_due(self) -> int | None:
        return min(self._expiries.values(), default=None)

    def copy(self) -> Any:
        return self._copy()

    def clear(self) -> None:
        Table.__init__(self)

    def divide(
        self,
        position: int,
        count: int,
        size: int,
        slot: int,
        lower: Keyspace,
        upper: Keyspace,
        without: Keyspace | None = None,
    ) -> int:
        position, keys = self.walk(position, count, size)
        for key in keys:
            half = lower if redis_slot(key) < slot else upper
            is_same = without and without.get(key) is self[key]
            if without and is_same and without.expiry(key) == self.expiry(key):
                continue
            if key not in half:
                half._set(key, self[key])
                half.expire(key, self.expiry(key))
        return position

    def is_hash(self, key: bytes) -> bool:
        return type(self.get(key)) is Fields

    def count_of(self, keys: list[bytes], hide_ms: int = -1) -> int:
        return sum(self._shows(key, hide_ms) for key in keys)

    def count_in_slot(self, slot: int, skipped: int) -> int:
        keys = self._values.keys() - self._by_number()[:skipped]
        return sum(redis_slot(key) == slot for key in keys)

    def lasting_key(self, number: int) -> bytes:
        return [key for key in self if key not in self._expiries][number]

    def put(self, key: bytes, value: bytes, keeps_expiry: bool, /) -> None:
        _check([key, value])
        self._set(key, value)
        if not keeps_expiry:
            self._expiries.pop(key, None)

    def set_all(self, pairs: list[bytes]) -> None:
        _check(pairs, 2)
        for at in range(0, len(pairs), 2):
            self.put(pairs[at], pairs[at + 1], False)

    def remove_all(self, keys: list[bytes], due_ms: int | None = None) -> list[bytes]:
        _check(keys)
        removed = []
        for key in keys:
            if key in self and (due_ms is None or not self._shows(key, due_ms)):
                self._set(key, None)
                removed.append(key)
        return removed

    def _change_fields(self, key: bytes, texts: list[bytes], step: int) -> int:
        old = self.get(key, Fields())
        _check(texts, step)
        if type(old) is bytes:
            raise TypeError(f"{key!r} holds a string")
        fields = old._copy()
        for at in range(0, len(texts), step):
            fields._set(texts[at], texts[at + 1] if step == 2 else None)
        self._set(key, fields or None)
        return abs(len(fields) - len(old))

    def set_fields(self, key: bytes, pairs: list[bytes]) -> int:
        return self._change_fields(key, pairs, 2)

    def remove_fields(self, key: bytes, fields: list[bytes]) -> int:
        return self._change_fields(key, fields, 1)

    def expiry(self, key: bytes) -> int | None:
        _check([key])
        return self._expiries.get(key)

    def expire(self, key: bytes, moment: int | None) -> bool:
        exists = key in self
        if moment is None:
            self._expiries.pop(key, None)
        elif not 0 <= moment < _NEVER:
            raise OverflowError(f"{moment} is no expiry")
        elif exists:
            self._expiries[key] = moment
        return exists

    def due_count(self, moment: int) -> int:
        return sum(each <= moment for each in self._expiries.values())

    def set_batch(self, payload: bytes, count_max: int, number_max: int) -> tuple[int, int] | None:
        try:
            number, commands = _decode_batch(payload)
        except (msgspec.DecodeError, ValueError, RecursionError):
            return None
        if len(commands) > count_max or not 0 <= number <= number_max:
            return None
        if any(name not in (b"SET", b"set") for name, _, _ in commands):
            return None
        for _, key, value in commands:
            self.put(key, value, False)
        return number, len(commands)

    def pieces(self, size: int) -> Iterator[bytes]:
        if size < 1:
            raise ValueError("a piece has at least one byte")
        data = _encode({key: dict(self[key]) if self.is_hash(key) else self[key] for key in self})
        data += _encode({key: self._expiries[key] for key in self._by_number()})
        for at in range(0, len(data), size):
            yield data[at : at + size]

    # These three are shortcuts that may stop at any pair.  The caller then reads it in Python.

    def load(self, data: bytes, count: int) -> tuple[int, int]:
        return 0, 0

    def load_fields(self, key: bytes, data: bytes, count: int) -> tuple[int, int]:
        return 0, 0

    def load_expiries(self, data: bytes, count: int) -> tuple[int, int]:
        return 0, 0


class Glob:
    def __init__(self, masks: list[int], stars: int, length: int) -> None:
        if len(masks) != 256 or length >= 8192:
            raise ValueError("not the masks of a pattern")
        self._masks, self._stars, self._length = masks, stars, length

    def matches(self, key: bytes, /) -> bool:
        _check([key])
        state = int(bool(key) or not self._stars)
        for byte in key:
            state = state << 1 & self._masks[byte] | state & self._stars
        return bool(state >> self._length & 1)
