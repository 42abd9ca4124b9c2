"""The client of the lock service.  It needs no extra, and also works with ZooKeeper 3.6 and later.

::

    with locks.connect("10.0.1.1,10.0.2.1,10.0.3.1") as cell:
        with cell.lock("/backup") as held:
            store.write(block, held.sequencer)

`ringleader.locks.aio` is the same client for asyncio.
"""

from typing import TYPE_CHECKING

from ringleader._internal.lazy import lazy_exports

if TYPE_CHECKING:
    from ringleader.locks.cache import Cache
    from ringleader.locks.client import Cell, connect
    from ringleader.locks.election import Election
    from ringleader.locks.jute import Stat
    from ringleader.locks.lock import Contender, Held
    from ringleader.locks.watch import Change, Watch

#: The module of each name, which is imported on first use. A node needs the wire format alone.
_HOMES = {
    "Cache": "cache",
    "Cell": "client",
    "Change": "watch",
    "Contender": "lock",
    "Election": "election",
    "Held": "lock",
    "Stat": "jute",
    "Watch": "watch",
    "connect": "client",
}

__all__ = ["Cache", "Cell", "Change", "Contender", "Election", "Held", "Stat", "Watch", "connect"]

if not TYPE_CHECKING:  # a type checker that saw `__getattr__` would accept every misspelled name
    __getattr__, __dir__ = lazy_exports(globals(), _HOMES)
