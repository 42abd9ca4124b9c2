"""Keeps the locks of files and the listening sockets of a process from its forked children.

A child shares all descriptors with its parent. So a worker that outlives a killed program would
keep its directory locked and its ports bound, and the program could not start again.
Connections are left alone, because they keep no port from being bound.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from typing import Any, Protocol, TypeVar
from weakref import WeakKeyDictionary

_Owner = TypeVar("_Owner")


class _File(Protocol):
    def fileno(self) -> int: ...


_owners: WeakKeyDictionary[Any, Callable[[Any], Iterable[_File]]] = WeakKeyDictionary()


def keep_from_children(
    owner: _Owner, files: Callable[[Any], Iterable[_File]] = lambda it: [it]
) -> _Owner:
    """Let no forked child keep the files of `owner` open, and return `owner`.

    `files(owner)` gives those files in the child. A closed one must have the descriptor -1.
    """
    _owners[owner] = files
    return owner


def _in_child() -> None:
    """Put the null device in place of each file. Closing the file would let its owner later close
    another one that has got its number."""
    held = [file.fileno() for owner, files in _owners.items() for file in files(owner)]
    _owners.clear()
    for fd in held:
        if fd >= 0:
            os.close(fd)  # first, so that there is a free descriptor
            if (null := os.open(os.devnull, os.O_RDWR)) != fd:
                os.dup2(null, fd, inheritable=False)
                os.close(null)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_in_child)
