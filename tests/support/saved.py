"""Gives a saved locator a valid header and checksum, so that a test reaches the later checks."""

import struct

from ringleader.kernels import hashing


def sealed(body: bytes, *, version: int = 1, kind: int = 1) -> bytes:
    """Return `body` between a header and a checksum."""
    head = struct.pack("<4sHHQ", b"RLRG", version, kind, 16 + len(body) + 4)
    return resealed(head + body + bytes(4))


def resealed(data: bytes) -> bytes:
    """Return a saved locator with its length and checksum corrected."""
    body = data[:8] + struct.pack("<Q", len(data)) + data[16:-4]
    return body + struct.pack("<I", hashing.crc32c(body))
