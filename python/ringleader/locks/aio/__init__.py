"""The client of the lock service for asyncio.  It has the names and rules of `ringleader.locks`.

::

    async with aio.connect("10.0.1.1,10.0.2.1,10.0.3.1") as cell:
        async with cell.lock("/backup") as held:
            await store.write(block, held.sequencer)

Every call can be cancelled, and a cancelled wait for a lock withdraws its claim.  A session belongs
to the event loop that opened it, and needs that loop to run: a loop that is blocked for most of
the session's timeout loses its locks.  Callbacks may be coroutine functions.
"""

from ringleader.locks.aio.client import Cache, Cell, Election, Held, connect
from ringleader.locks.jute import Stat
from ringleader.locks.lock import Contender
from ringleader.locks.watch import Change, Watch

__all__ = ["Cache", "Cell", "Change", "Contender", "Election", "Held", "Stat", "Watch", "connect"]
