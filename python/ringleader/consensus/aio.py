"""Awaitable forms of the requests of a `Driver`, for programs that use asyncio.

    outcome = await asyncio.wait_for(aio.propose(driver, [b"command"]), 2)

Call them on the thread that runs the driver. Each returns an `Outcome`, at the latest after twice
the driver's `patience_ticks`, or when the driver is closed.

Cancelling a call, as a timeout does, ends only the wait. The driver and all other calls go on. The
commands or the change may still take effect, so treat a cancelled call like the outcome "unknown".
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from ringleader.consensus.driver import Driver, Outcome
from ringleader.consensus.log import Commands
from ringleader.consensus.membership import ConfChange
from ringleader.errors import NotLeader, ProposalRefused

__all__ = ["change_config", "propose", "read"]


def _resolve(future: asyncio.Future[Outcome], outcome: Outcome) -> None:
    if not future.cancelled():
        future.set_result(outcome)


async def propose(driver: Driver, commands: Commands) -> Outcome:
    """Replicate commands, and return their outcome; see `Driver.propose`."""
    future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    driver.propose(commands, partial(_resolve, future))
    return await future


async def read(driver: Driver, query: Callable[[], object]) -> Outcome:
    """Call `query()` once reading the state machine is linearizable; see `Driver.read`.

    If the outcome is "applied", `results[0]` is what `query` returned. An exception in `query` is
    raised here. Read the machine in `query`, and not after the `await`: by then, a driver with a
    pacer may be in the middle of an entry or of a snapshot.
    """
    future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()

    def done(outcome: Outcome) -> None:
        if outcome.kind == "applied" and not future.cancelled():
            try:
                outcome = Outcome("applied", [query()])
            except StopIteration as error:  # a future cannot hold it
                future.set_exception(RuntimeError(f"the query raised {error!r}"))
                return
            except BaseException as error:  # asyncio's CancelledError is no Exception
                future.set_exception(error)
                return
        _resolve(future, outcome)

    driver.read(done)
    return await future


async def change_config(driver: Driver, change: ConfChange) -> Outcome:
    """Change the members, and return the outcome once they are in force on this node.

    The outcome is "refused" if this node does not lead, or cannot begin a change yet, for example
    because another one is in progress. See `Driver.change_config`.

    Raises:
        MembershipError: the change is invalid for the current members, or changes nothing.
    """
    future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    try:
        driver.change_config(change, partial(_resolve, future))
    except (NotLeader, ProposalRefused):
        return Outcome("refused", leader=driver.core.leader)
    return await future
