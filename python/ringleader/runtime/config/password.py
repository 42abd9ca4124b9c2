"""Strips the bytes that editors and shells add to a password."""

from __future__ import annotations

import codecs


def plain(given: bytes) -> bytes:
    """Return the password without a leading byte order mark and without trailing line ends.

    Apply this to both sides of a comparison, so that clients which send these extra bytes are
    accepted.
    """
    return given.removeprefix(codecs.BOM_UTF8).rstrip(b"\r\n")


def plain_text(given: str) -> str:
    """Return a password string without a leading byte order mark and trailing line ends.

    Bytes that are not valid UTF-8 are preserved.
    """
    return plain(given.encode(errors="surrogateescape")).decode(errors="surrogateescape")
