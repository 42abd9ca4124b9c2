"""Gets a `LockListing` of the locks from a node of the cell.

That goes over the nodes' own connections, which TLS may protect, and never to an HTTP port.  The
node that a browser asks has checked the password.  Older releases drop these messages.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from typing import Annotated, Final

import msgspec

from ringleader.node.console.interfaces import ConsoleHost
from ringleader.node.console.tasks import CachedResult, TaskRunner, Unavailable
from ringleader.services.locks.listing import LockListing, list_locks

#: Begins the node data of consoles.
PREFIX: Final = b"c"
PART_BYTES_MAX: Final = 1024
ANSWER_S: Final = 3.5
KEEP_S: Final = 0.25
#: Questions of other nodes that wait here.  Further ones are dropped.
WAITING_MAX: Final = 16


class LockListRequest(msgspec.Struct, frozen=True, tag=0, array_like=True):
    """For the locks whose paths contain `part`."""

    id: int
    part: Annotated[bytes, msgspec.Meta(max_length=PART_BYTES_MAX)]


class LockListReply(msgspec.Struct, frozen=True, tag=1, array_like=True):
    """The answer, or why there is none."""

    id: int
    survey: LockListing | str


_MESSAGE: msgspec.msgpack.Decoder[LockListRequest | LockListReply] = msgspec.msgpack.Decoder(
    LockListRequest | LockListReply
)


class LockLister:
    """Both ends of an `LockListRequest`."""

    def __init__(self, host: ConsoleHost, runner: TaskRunner) -> None:
        self._host = host
        self._runner = runner
        self._own = CachedResult(runner, self._survey, KEEP_S)
        self._asked: dict[tuple[str, int], asyncio.Future[LockListing | str]] = {}
        self._answering: set[asyncio.Task[None]] = set()

    async def ask(self, node: str, part: bytes) -> LockListing:
        """What this node of the cell sees.  Raises `Unavailable`."""
        id, part = secrets.randbits(63), part[:PART_BYTES_MAX]
        answer = self._asked[node, id] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(ANSWER_S):
                if node == self._host.name:
                    found = await self._own.get(part)
                else:
                    self._send(node, LockListRequest(id, part))
                    found = await answer
        except TimeoutError:
            found = f"{node} does not list the locks: it is busy, or runs an older release."
        finally:
            del self._asked[node, id]
        if isinstance(found, str):
            raise Unavailable(found)
        return found

    def receive(self, peer: str, data: bytes) -> None:
        """Node data that begins with `PREFIX`."""
        try:
            message = _MESSAGE.decode(data[len(PREFIX) :])
        except (msgspec.DecodeError, UnicodeError, RecursionError):
            self._host.peers.refused["format"] += 1
            return
        if isinstance(message, LockListReply):
            if (answer := self._asked.get((peer, message.id))) and not answer.done():
                answer.set_result(message.survey)
        elif len(self._answering) < WAITING_MAX:
            self._answering.add(task := self._runner.spawn(self._answer(peer, message)))
            task.add_done_callback(self._answering.discard)

    async def _answer(self, peer: str, ask: LockListRequest) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                self._send(peer, LockListReply(ask.id, await self._own.get(ask.part)))

    def _send(self, peer: str, message: LockListRequest | LockListReply) -> None:
        if self._host.peers.connected(peer):
            self._host.peers.send_data(peer, PREFIX + msgspec.msgpack.encode(message))
            self._host.wake()

    async def _survey(self, part: bytes) -> LockListing | str:
        if (cell := self._host.locks.cell) is None:
            return f"{self._host.name} has no replica of the lock service now."
        return await self._runner.run(list_locks(cell.machine, cell.tracker, part))
