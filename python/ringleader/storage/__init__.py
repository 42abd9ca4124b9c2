"""Durable storage for consensus cores, and `DurableLog` for a log without consensus.

`files` is the interface of a disk, and `directory` (with `spares` and `room`) a real one. `record`
frames records. `wal` (with `group_log`) writes the log of a node's groups, and `recovery` reads it
at a start. `examine` reads a log without changing it. `memory` is storage without a disk.
"""

from typing import TYPE_CHECKING

from ringleader._internal.lazy import lazy_exports

__all__ = ["DurableLog", "Loss", "SalvageWarning"]

if TYPE_CHECKING:
    from ringleader.storage.durable_log import DurableLog
    from ringleader.storage.salvage import Loss, SalvageWarning
else:  # a type checker that saw `__getattr__` would accept every misspelled name
    __getattr__, __dir__ = lazy_exports(
        globals(), {"DurableLog": "durable_log", "Loss": "salvage", "SalvageWarning": "salvage"}
    )
