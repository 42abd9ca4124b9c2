"""Hash functions and checksums of one key, or of a column of keys.

Each function takes one key:

    str                             hashed as its UTF-8 bytes
    bytes, bytearray, memoryview    hashed as they are
    int, of Python or NumPy         hashed as 8 little-endian bytes; -2**63 ... 2**64-1

Its `_column` form takes a column of keys (a list, an iterator, a NumPy array, an Arrow array or
stream) and returns a NumPy array with the same digests. If you pass `out`, a C-contiguous array of
that dtype and shape, it is filled and returned. `threads` is how many threads share the work.

Do not use these functions for security. `siphash13` with a secret key only prevents others from
choosing keys that collide.

All functions raise:

    KeyTypeError        a key is None, bool, float, or of another type that cannot be hashed
    KeyRangeError       an int key is outside -2**63 ... 2**64-1
    KeyEncodingError    a str key contains a lone surrogate
    SettingTypeError    a seed, value or secret key has the wrong type
    SettingError        a seed, value or secret key is out of range

The `_column` forms also raise:

    ColumnError                       the column is damaged
    OutputError, OutputTypeError      `out` does not fit the digests
    SettingError, SettingTypeError    `threads` is invalid

The `_column` forms take O(bytes of all keys), and allocate only the result. They release the GIL
for NumPy and Arrow, but not for a list of Python objects.
"""

from __future__ import annotations

from ringleader._internal.hashes import HASHES, resolve_hash
from ringleader._internal.lazy import LazyModule
from ringleader.kernels import hashing as _kernel

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import typing

    import numpy as np
    import numpy.typing as npt

    from ringleader import keys as columns
else:
    typing, np, npt = LazyModule("typing"), LazyModule("numpy"), LazyModule("numpy.typing")
    columns = LazyModule("ringleader.keys")

__all__ = [
    "HASHES",
    "cassandra_token",
    "cassandra_token_column",
    "crc16_xmodem",
    "crc16_xmodem_column",
    "crc32",
    "crc32_column",
    "crc32c",
    "crc32c_column",
    "hash_column",
    "md5",
    "md5_column",
    "murmur3_x64_128",
    "murmur3_x64_128_column",
    "murmur3_x86_32",
    "murmur3_x86_32_column",
    "redis_slot",
    "redis_slot_column",
    "resolve_hash",
    "siphash13",
    "siphash13_column",
    "xxh3_64",
    "xxh3_64_column",
    "xxh64",
    "xxh64_column",
]

cassandra_token = _kernel.cassandra_token
crc16_xmodem = _kernel.crc16_xmodem
crc32 = _kernel.crc32
crc32c = _kernel.crc32c
md5 = _kernel.md5
murmur3_x64_128 = _kernel.murmur3_x64_128
murmur3_x86_32 = _kernel.murmur3_x86_32
redis_slot = _kernel.redis_slot
siphash13 = _kernel.siphash13
xxh3_64 = _kernel.xxh3_64
xxh64 = _kernel.xxh64


def hash_column(
    keys: columns.KeyColumn,
    hash: str = "xxh3",
    seed: int = 0,
    *,
    out: npt.NDArray[np.uint64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint64]:
    """The 64-bit hash of every key, by one of the hash functions for rings.

        >>> hash_column([1, 2], "xxh64").tolist() == [xxh64(1), xxh64(2)]
        True

    `hash="murmur3"` is the first (low) half of `murmur3_x64_128`.

    Args:
        hash: one of `HASHES`.
        seed: see `resolve_hash`.

    Returns:
        uint64, shape (n,).
    """
    kind, low, high = resolve_hash(hash, seed)

    def kernel(column: columns.Column, result: npt.NDArray[np.uint64], lo: int, hi: int) -> None:
        _kernel.hash_column(column, kind, low, high, result, lo, hi)

    return columns.compute(keys, kernel, np.uint64, out=out, threads=threads, by_value=True)


def xxh3_64_column(
    keys: columns.KeyColumn,
    seed: int = 0,
    *,
    out: npt.NDArray[np.uint64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint64]:
    """`xxh3_64` of every key.

    Args:
        seed: 0 ... 2**64-1.

    Returns:
        uint64, shape (n,).
    """
    return hash_column(keys, "xxh3", seed, out=out, threads=threads)


def xxh64_column(
    keys: columns.KeyColumn,
    seed: int = 0,
    *,
    out: npt.NDArray[np.uint64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint64]:
    """`xxh64` of every key.

    Args:
        seed: 0 ... 2**64-1.

    Returns:
        uint64, shape (n,).
    """
    return hash_column(keys, "xxh64", seed, out=out, threads=threads)


def murmur3_x64_128_column(
    keys: columns.KeyColumn,
    seed: int = 0,
    *,
    out: npt.NDArray[np.uint64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint64]:
    """`murmur3_x64_128` of every key: its first half in column 0, its second in column 1.

    Args:
        seed: 0 ... 2**32-1.

    Returns:
        uint64, shape (n, 2).
    """
    murmur3_x64_128(b"", seed)  # refuses it even when there are no keys

    def kernel(column: columns.Column, result: npt.NDArray[np.uint64], lo: int, hi: int) -> None:
        _kernel.murmur3_x64_128_column(column, seed, result, lo, hi)

    return columns.compute(
        keys, kernel, np.uint64, width=2, out=out, threads=threads, by_value=True
    )


def murmur3_x86_32_column(
    keys: columns.KeyColumn,
    seed: int = 0,
    *,
    out: npt.NDArray[np.uint32] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint32]:
    """`murmur3_x86_32` of every key.

    Args:
        seed: 0 ... 2**32-1.

    Returns:
        uint32, shape (n,).
    """
    murmur3_x86_32(b"", seed)  # refuses it even when there are no keys

    def kernel(column: columns.Column, result: npt.NDArray[np.uint32], lo: int, hi: int) -> None:
        _kernel.murmur3_x86_32_column(column, seed, result, lo, hi)

    return columns.compute(keys, kernel, np.uint32, out=out, threads=threads, by_value=True)


def siphash13_column(
    keys: columns.KeyColumn,
    key: bytes | bytearray | memoryview,
    *,
    out: npt.NDArray[np.uint64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint64]:
    """`siphash13` of every key.

    Args:
        key: 16 bytes that nobody else knows.

    Returns:
        uint64, shape (n,).
    """
    siphash13(b"", key)  # refuses it even when there are no keys
    number = int.from_bytes(bytes(key), "little")
    return hash_column(keys, "siphash13", number, out=out, threads=threads)


def md5_column(
    keys: columns.KeyColumn,
    *,
    out: npt.NDArray[np.uint8] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint8]:
    """`md5` of every key: the 16 bytes of its digest in a row.

    Keys of up to 311 bytes are hashed 16 or 32 at a time on AVX2, AVX-512 or NEON.

    Returns:
        uint8, shape (n, 16).
    """

    def kernel(column: columns.Column, result: npt.NDArray[np.uint8], lo: int, hi: int) -> None:
        _kernel.md5_column(column, result, lo, hi)

    return columns.compute(
        keys, kernel, np.uint8, width=16, out=out, threads=threads, by_value=True
    )


def crc16_xmodem_column(
    keys: columns.KeyColumn,
    *,
    out: npt.NDArray[np.uint16] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint16]:
    """`crc16_xmodem` of every key.

    Returns:
        uint16, shape (n,).
    """

    def kernel(column: columns.Column, result: npt.NDArray[np.uint16], lo: int, hi: int) -> None:
        _kernel.crc16_xmodem_column(column, result, lo, hi)

    return columns.compute(keys, kernel, np.uint16, out=out, threads=threads, by_value=True)


#: Number of Cassandra's hash in csrc/hash.h. It returns tokens with the sign bit flipped.
_CASSANDRA: typing.Final = 6
_SIGN: typing.Final = 1 << 63


def cassandra_token_column(
    keys: columns.KeyColumn,
    *,
    out: npt.NDArray[np.int64] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.int64]:
    """`cassandra_token` of every key.

    Returns:
        int64, shape (n,).
    """

    def kernel(column: columns.Column, result: npt.NDArray[np.int64], lo: int, hi: int) -> None:
        words = result.view(np.uint64)
        _kernel.hash_column(column, _CASSANDRA, 0, 0, words, lo, hi)
        np.bitwise_xor(words[lo:hi], _SIGN, out=words[lo:hi])

    return columns.compute(keys, kernel, np.int64, out=out, threads=threads, by_value=True)


def redis_slot_column(
    keys: columns.KeyColumn,
    *,
    out: npt.NDArray[np.uint16] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint16]:
    """`redis_slot` of every key.

    Returns:
        uint16, shape (n,).
    """

    def kernel(column: columns.Column, result: npt.NDArray[np.uint16], lo: int, hi: int) -> None:
        _kernel.redis_slot_column(column, result, lo, hi)

    return columns.compute(keys, kernel, np.uint16, out=out, threads=threads, by_value=True)


def crc32_column(
    keys: columns.KeyColumn,
    value: int = 0,
    *,
    out: npt.NDArray[np.uint32] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint32]:
    """`crc32` of every key, each continued from the same `value`.

    Args:
        value: where each CRC starts, 0 ... 2**32-1.

    Returns:
        uint32, shape (n,).
    """
    crc32(b"", value)  # refuses it even when there are no keys

    def kernel(column: columns.Column, result: npt.NDArray[np.uint32], lo: int, hi: int) -> None:
        _kernel.crc32_column(column, value, result, lo, hi)

    return columns.compute(keys, kernel, np.uint32, out=out, threads=threads, by_value=True)


def crc32c_column(
    keys: columns.KeyColumn,
    value: int = 0,
    *,
    out: npt.NDArray[np.uint32] | None = None,
    threads: int = 1,
) -> npt.NDArray[np.uint32]:
    """`crc32c` of every key, each continued from the same `value`.

    Args:
        value: where each CRC starts, 0 ... 2**32-1.

    Returns:
        uint32, shape (n,).
    """
    crc32c(b"", value)  # refuses it even when there are no keys

    def kernel(column: columns.Column, result: npt.NDArray[np.uint32], lo: int, hi: int) -> None:
        _kernel.crc32c_column(column, value, result, lo, hi)

    return columns.compute(keys, kernel, np.uint32, out=out, threads=threads, by_value=True)
