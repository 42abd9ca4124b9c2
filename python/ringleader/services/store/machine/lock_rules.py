"""Answers a replica's questions about a store's locks (`runtime.groups.locks`)."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import final

from ringleader.runtime.groups.locks import Holder, Need
from ringleader.runtime.groups.request_ids import ONCE, ONCE_ALL
from ringleader.services.store.machine import two_phase
from ringleader.services.store.machine.commands import find
from ringleader.services.store.machine.footprints import (
    READS_ALL,
    WRITES_ALL,
    finding_slots,
    only_slot,
)
from ringleader.services.store.machine.participant import Participant


@final
class StoreLockRules:
    """The `LockRules` of one store. That protocol describes each member."""

    __slots__ = ("_store",)

    prepare = two_phase.PREPARE

    def __init__(self, store: Participant) -> None:
        self._store = store

    def watch(self, on_unlock: Callable[[], None]) -> None:
        """Have a function called when locks are released."""
        self._store.on_unlock = on_unlock

    def holder(self, slot: int) -> Holder | None:
        """Return the transaction that has locked a slot, or None."""
        prepared = self._store.locked.get(slot)
        return None if prepared is None else Holder(two_phase.key_of(prepared.id), prepared.age)

    def holders(self) -> dict[bytes, bytes]:
        """Return the age of each prepared transaction, by name."""
        return {name: it.age for name, it in self._store.transactions.prepared.items()}

    def is_prepared(self, name: bytes) -> bool:
        """Return whether a transaction has locks."""
        return name in self._store.transactions.prepared

    def finding_need(self, args: list[bytes]) -> Generator[None, None, Need]:
        """Return the slots that a command uses, in short steps."""
        if (slot := only_slot(args)) is not None:
            return Need((slot,))
        if args[0] in (ONCE, ONCE_ALL) and len(args) > 1 and self._store.records.has(args[1]):
            return Need(())  # a repeat is answered from its record
        slots = yield from finding_slots(args)
        if slots and args[0] == two_phase.PREPARE:
            name = two_phase.key_of(two_phase.id_in(args))
            return Need(slots, holder=Holder(name, two_phase.age_in(args)))
        if WRITES_ALL in slots or READS_ALL in slots:
            return Need(slots - {WRITES_ALL, READS_ALL}, WRITES_ALL in slots, READS_ALL in slots)
        return Need(slots)

    def is_read(self, args: list[bytes]) -> bool:
        """Return whether a command only reads."""
        return (command := find(args[0])) is not None and not command.is_write

    def is_urgent(self, args: list[bytes]) -> bool:
        """Return whether a command must never be held."""
        return args[0] in two_phase.NEVER_HELD

    def ended_by(self, args: list[bytes]) -> bytes | None:
        """Return the transaction that a commit or an abort ends, or None for another command."""
        if len(args) > 1 and args[0] in (two_phase.COMMIT, two_phase.ABORT):
            return two_phase.key_of(two_phase.id_in(args))
        return None

    def aborting(self, prepare: list[bytes]) -> list[bytes]:
        """Return the command that records the abort of a prepare which has met an older lock."""
        return two_phase.refused(prepare, two_phase.LOCKED)
