"""Paths of znodes."""

from __future__ import annotations

from collections.abc import Collection, Iterator


def split(path: bytes) -> tuple[bytes, bytes]:
    """The parent's path, and the name in it."""
    parent, _, name = path.rpartition(b"/")
    return parent or b"/", name


def join(parent: bytes, name: bytes) -> bytes:
    return parent.rstrip(b"/") + b"/" + name


def path_and_ancestors(path: bytes) -> Iterator[bytes]:
    """The path and all its ancestors."""
    while len(path) > 1:
        yield path
        path = path.rpartition(b"/")[0]
    yield b"/"


def covering(path: bytes, subtrees: Collection[bytes]) -> list[bytes]:
    """Those of the subtrees that hold the path."""
    # Going up copies and hashes a long path at each step.  A comparison is far cheaper.
    if len(subtrees) > path.count(b"/") * (2 + len(path) // 256):
        return [each for each in path_and_ancestors(path) if each in subtrees]
    return [
        each
        for each in filter(path.startswith, subtrees)
        if each in (path, b"/") or path.startswith(b"/", len(each))
    ]
