"""Paths of znodes."""

from __future__ import annotations

from collections.abc import Iterator


def split(path: bytes) -> tuple[bytes, bytes]:
    """The parent's path, and the name in it."""
    parent, _, name = path.rpartition(b"/")
    return parent or b"/", name


def join(parent: bytes, name: bytes) -> bytes:
    return parent.rstrip(b"/") + b"/" + name


def upwards(path: bytes) -> Iterator[bytes]:
    """The path and all its ancestors."""
    while len(path) > 1:
        yield path
        path = path.rpartition(b"/")[0]
    yield b"/"
