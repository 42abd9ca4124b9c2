"""`Digest`: how a program turns a key into a number, and where such numbers lie on the circle."""

import hashlib
from dataclasses import KW_ONLY, dataclass
from typing import Literal

from ringleader import kernels
from ringleader.errors import SettingError, SettingTypeError, nearest
from ringleader.placement.ranges import CIRCLE, Space
from ringleader.placement.values import checked_int

#: The flags of a hasher's kind, as in csrc/digest.h.
_DIGEST, _LITTLE, _SIGNED, _INVERTED, _MODULUS = 0x8000, 0x200, 0x400, 0x800, 0x1000
#: The hasher of a table whose keys are places already.
GIVEN = (_DIGEST | _LITTLE | 8 << 4, 0, 64)
#: The digests that need no interpreter: their number in csrc/digest.h, bytes, and bits of a seed.
_COMPILED = {
    "md5": (1, 16, 0),
    "crc32": (2, 4, 32),
    "murmur3_32": (3, 4, 32),
    "murmur3_128": (4, 16, 32),
    "xxh32": (5, 4, 32),
    "xxh64": (6, 8, 64),
    "xxh3": (7, 8, 64),
}
#: SHAKE gives any number of bytes.
_SHAKE_BYTES_MAX = 64


@dataclass(frozen=True, repr=False)
class Digest:
    """The hash of a `CustomRing`: the first `size` bytes of a digest, read as a number.

    | a program's own code | the same as a `Digest` |
    | --- | --- |
    | `int(md5(key).hexdigest(), 16)` | `Digest("md5", 16, "big")` |
    | `int(md5(key).hexdigest()[:8], 16)` | `Digest("md5", 4, "big")` |
    | `int(md5(key).hexdigest(), 16) % 2**32` | `Digest("md5", 16, "big", modulus=2**32)` |
    | `struct.unpack("<I", sha1(key).digest()[:4])[0]` | `Digest("sha1", 4, "little")` |
    | `zlib.crc32(key)` | `Digest("crc32", 4, "big")` |
    | `mmh3.hash(key)` | `Digest("murmur3_32", 4, "big", signed=True)` |
    | `mmh3.hash64(key)[0]` | `Digest("murmur3_128", 8, "little", signed=True)` |
    | `mmh3.hash128(key)` | `Digest("murmur3_128", 16, "little")` |
    | `xxhash.xxh64_intdigest(key, 7)` | `Digest("xxh64", 8, "big", seed=7)` |

    Text is hashed as UTF-8. MD5, CRC-32, Murmur3 and xxHash are compiled in, and need no GIL. The
    other digests come from `hashlib`, with its default parameters. So "blake2b" has 64 bytes, and
    `blake2b(key, digest_size=8)` is no part of it; give that to the ring as a function.

    Attributes:
        name: a name that `hashlib.new` knows, or "crc32", "murmur3_32", "murmur3_128" (x64),
            "xxh32", "xxh64" or "xxh3" (64 bits). The digest of "murmur3_128" is `mmh3.hash_bytes`.
            The five others are one number each, whose most significant byte comes first.
        size: how many bytes are read, from the start of the digest.
        byteorder: "big" or "little", as for `int.from_bytes`.
        modulus: the hash is the number modulo this, as with Python's `%`. Above 2**64, it must be
            a power of two.
        signed: whether the bytes are a number in two's complement.
        seed: the seed of Murmur3 or xxHash, or the starting value of CRC-32.

    Raises:
        SettingError, SettingTypeError: an argument is invalid. The message names it.
    """

    name: str
    size: int
    byteorder: Literal["big", "little"]
    _: KW_ONLY
    modulus: int | None = None
    signed: bool = False
    seed: int = 0

    def __post_init__(self) -> None:
        for field, kind in (("name", str), ("byteorder", str), ("signed", bool)):
            if not isinstance(value := getattr(self, field), kind):
                raise SettingTypeError(
                    f"{field} must be a {kind.__name__}, not {type(value).__name__}"
                )
        for field in ("size", "seed", *(["modulus"] * (self.modulus is not None))):
            object.__setattr__(self, field, checked_int(field, getattr(self, field)))
        name, size_max, seed_bits = _algorithm(self.name)
        object.__setattr__(self, "name", name)
        if not 1 <= self.size <= size_max:
            raise SettingError(
                f"size={self.size} is not in 1 ... {size_max}, the bytes of {name}; two "
                "hexadecimal digits are one byte"
            )
        if self.byteorder not in ("big", "little"):
            raise SettingError(f"byteorder={self.byteorder!r} is not one of 'big', 'little'")
        if not 0 <= self.seed < 1 << seed_bits:
            raise SettingError(
                f"seed is outside 0 ... 2**{seed_bits}-1, the seeds of {name}"
                if seed_bits
                else f"{name} has no seed; for a salt or a key, give the ring a function as hash"
            )
        if self.modulus is not None and self.modulus < 2:
            raise SettingError(f"modulus={self.modulus} is below 2")
        if self._reading()[1] >= CIRCLE:
            raise SettingError(
                "a modulus of 2**64 or more must be a power of two that the digest reaches; for "
                "another one, give the ring a function as hash"
            )

    def __repr__(self) -> str:
        options = {"modulus": self.modulus, "signed": self.signed, "seed": self.seed}
        given = "".join(f", {name}={value}" for name, value in options.items() if value)
        return f"Digest({self.name!r}, {self.size}, {self.byteorder!r}{given})"

    @property
    def needs_gil(self) -> bool:
        """Whether the digest comes from `hashlib`. Its ring then has no snapshots."""
        return self.name not in _COMPILED

    def _reading(self) -> tuple[int, int]:
        """The flags and the limit of csrc/digest.h."""
        bits, modulus = 8 * self.size, self.modulus
        flags = _LITTLE * (self.byteorder == "little")
        if modulus is None or (modulus >= 1 << bits and not self.signed):
            return flags | _SIGNED * self.signed, bits
        if modulus.bit_count() == 1 and modulus <= 1 << bits:
            return flags, modulus.bit_length() - 1
        return flags | _MODULUS | _SIGNED * self.signed, modulus

    def _hashes(self) -> range:
        """All numbers that a key can have."""
        flags, limit = self._reading()
        if flags & _MODULUS:
            return range(limit)
        return range(-(1 << limit - 1), 1 << limit - 1) if flags & _SIGNED else range(1 << limit)

    def _space(self, is_inverted: bool) -> Space:
        hashes = self._hashes()
        count = hashes.stop - hashes.start
        bits = min(count.bit_length() - 1, 64) if count.bit_count() == 1 else 64
        return Space("hash", repr(self), self.seed, bits, is_inverted)

    def _hasher(self, is_inverted: bool) -> tuple[int, int, int]:
        """The hasher of the ring's table."""
        if self.needs_gil:
            return GIVEN
        flags, limit = self._reading()
        kind = _DIGEST | flags | _INVERTED * is_inverted | self.size << 4 | _COMPILED[self.name][0]
        return kind, self.seed, limit

    def _for_hashlib(self, is_inverted: bool) -> tuple[kernels.digests.Hashing, int, int, int]:
        """The first arguments of the kernel `DigestPlaces`."""
        flags, limit = self._reading()
        empty = hashlib.new(self.name, usedforsecurity=False)
        return empty, flags | _INVERTED * is_inverted, self.size, limit


def _algorithm(name: str) -> tuple[str, int, int]:
    """The usual spelling of a digest's name, its bytes, and the bits of its seed."""
    if name not in _COMPILED:
        try:
            empty = hashlib.new(name, usedforsecurity=False)
        except ValueError, TypeError:
            known = sorted({*_COMPILED, *hashlib.algorithms_available})
            raise SettingError(
                f"the digest {name!r} is not one of {', '.join(known)}{nearest(name, known)}"
            ) from None
        if (name := empty.name) not in _COMPILED:
            return name, empty.digest_size or _SHAKE_BYTES_MAX, 0
    return name, *_COMPILED[name][1:]
