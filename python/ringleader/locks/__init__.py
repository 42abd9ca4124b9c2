"""The client of the lock service.  It needs no extra, and also works with ZooKeeper 3.6 and later.

::

    with locks.connect("10.0.1.1,10.0.2.1,10.0.3.1") as cell:
        with cell.lock("/backup") as held:
            store.write(block, held.sequencer)

`ringleader.locks.aio` is the same client for asyncio.
"""

from ringleader.locks.cache import Cache
from ringleader.locks.client import Cell, connect
from ringleader.locks.election import Election
from ringleader.locks.jute import Stat
from ringleader.locks.lock import Contender, Held
from ringleader.locks.watch import Change, Watch

__all__ = ["Cache", "Cell", "Change", "Contender", "Election", "Held", "Stat", "Watch", "connect"]
