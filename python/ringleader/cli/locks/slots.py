"""The slots in which the command of `ringleader lock --once` has succeeded.

They are the words of the znode `done` below the lock, oldest first. Only the lock's holder reads
and writes it. A write fails once the holder's session has expired, so it needs no version.
"""

from __future__ import annotations

import os
from contextlib import suppress

import click

from ringleader.errors import OutcomeUnknown, ZnodeNotFound
from ringleader.limits import ONCE_SLOT_BYTES_MAX, ONCE_SLOTS_MAX
from ringleader.locks import Cell


def slot_name(given: str) -> bytes:
    """Parse the value of `--once`."""
    slot = os.fsencode(given)
    if given.split() != [given] or len(slot) > ONCE_SLOT_BYTES_MAX:
        raise click.BadParameter(
            f"{given!r} is not one word of at most {ONCE_SLOT_BYTES_MAX} bytes, "
            "such as 2030-01-31T08."
        )
    return slot


class DoneSlots:
    """Reads the slots of a lock that `cell` holds."""

    def __init__(self, cell: Cell, lock: str) -> None:
        self._cell, self._path = cell, lock.rstrip("/") + "/done"
        self._slots: list[bytes] = []
        with suppress(ZnodeNotFound):
            self._slots = cell.get(self._path).split()

    def __contains__(self, slot: bytes) -> bool:
        return slot in self._slots

    def add(self, slot: bytes) -> None:
        """Record a slot, and forget the oldest beyond the limit.

        Raises:
            CellError: the cell has not confirmed the record.
        """
        self._slots = [*self._slots, slot][-ONCE_SLOTS_MAX:]
        data = b" ".join(self._slots)
        try:
            self._cell.set(self._path, data)
        except OutcomeUnknown:  # its node has died, and a second write does no harm
            self._cell.set(self._path, data)
