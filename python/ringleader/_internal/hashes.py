"""The names and seeds of the hash functions for rings. `ringleader.hashing` exports them."""

from __future__ import annotations

from operator import index

from ringleader.errors import SettingError, SettingTypeError, nearest

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

#: Names of the hash functions for rings. Saved rings contain the numbers.
HASHES: Final = {"xxh3": 0, "xxh64": 1, "murmur3": 2, "siphash13": 3}

_SEED_BITS: Final = {"xxh3": 64, "xxh64": 64, "murmur3": 32, "siphash13": 128}


def resolve_hash(name: str, seed: int) -> tuple[int, int, int]:
    """Convert the name of a hash function and its seed to the numbers that the kernels use.

    Args:
        name: one of `HASHES`.
        seed: 0 ... 2**64-1 for xxh3 and xxh64; 0 ... 2**32-1 for murmur3; 0 ... 2**128-1 for
            siphash13, whose 16-byte key is this number in little-endian order.

    Returns:
        The number of the hash function, and the low and high 64 bits of the seed.

    Raises:
        SettingError: `name` is unknown, or `seed` is out of range.
        SettingTypeError: `name` is not a str, or `seed` is not an int.
    """
    if not isinstance(name, str):
        raise SettingTypeError(f"hash must be a str, not {type(name).__name__}")
    if name not in HASHES:
        raise SettingError(
            f"hash {name!r} is not one of {', '.join(HASHES)}{nearest(name, HASHES)}"
        )
    if isinstance(seed, bool):
        raise SettingTypeError("seed must be an int, not bool")
    try:
        seed = index(seed)
    except TypeError:
        raise SettingTypeError(f"seed must be an int, not {type(seed).__name__}") from None
    bits = _SEED_BITS[name]
    if not 0 <= seed < 2**bits:
        raise SettingError(f"seed is outside 0 ... 2**{bits}-1, the seeds of {name}")
    return HASHES[name], seed % 2**64, seed >> 64
