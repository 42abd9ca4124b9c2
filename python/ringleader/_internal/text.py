"""Text as editors save it: UTF-8, or what its byte order mark says."""

from __future__ import annotations

import codecs


def encoding_of(head: bytes) -> str:
    """The codec for a text that begins with `head`.  It removes the mark."""
    if head.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):  # first: it begins as UTF-16
        return "utf-32"
    if head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    return "utf-8-sig"


def decoded(content: bytes) -> str:
    """The text of a whole file.  Raises UnicodeDecodeError."""
    return content.decode(encoding_of(content))
