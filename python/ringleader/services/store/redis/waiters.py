"""What stands in a session's queue of replies: waiters, and long replies that are partly sent."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, Protocol, final

from ringleader.limits import (
    CLIENT_OUTPUT_PAUSE_BYTES,
    CLIENT_OUTPUT_TURN_BYTES,
    STREAM_PIECE_BYTES,
)
from ringleader.runtime.base.replies import Reply, ReplyStream, encoded
from ringleader.runtime.base.scheduler import DeferredReply
from ringleader.runtime.base.streams import bytes_of, held_bytes, in_pieces, parts_of, too_large
from ringleader.runtime.groups.routing import PENDING
from ringleader.services.store.redis.stats import Client, CommandStats
from ringleader.services.store.redis.turn import TurnBudget


class Shared(Protocol):
    """The part of a `ServerState` that long replies use."""

    stats: CommandStats
    turn: TurnBudget
    output_bytes_max: int
    errors_count: int


class Owner(Client, Protocol):
    """The part of a `RedisSession` that its queue uses."""

    is_awake: bool
    wake: Callable[[Any], None]
    flow_bytes: int

    @property
    def state(self) -> Shared: ...


@final
class _Sign:
    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


#: Instead of a reply: the command has not begun, and waits for earlier replies.
BLOCKED: Final = _Sign("BLOCKED")
#: Instead of a reply: the client has asked for none.
NO_REPLY: Final = _Sign("SILENCE")


@final
class ReplySlot:
    """A command's place in the order of its connection's replies; `reply` is PENDING at first."""

    __slots__ = ("reply", "session")

    def __init__(self, session: Owner) -> None:
        self.session = session
        self.reply: Reply = PENDING

    def resolve(self, reply: Reply) -> None:
        """Store the reply, and wake the session.  O(1)."""
        self.reply = reply
        session = self.session
        if not session.is_awake:
            session.is_awake = True
            session.wake(session)


@final
class MutedSlot:
    """The waiter of a command whose reply the client does not want."""

    __slots__ = ("_waiter",)

    def __init__(self, waiter: ReplySlot) -> None:
        self._waiter = waiter

    def resolve(self, reply: Reply) -> None:
        self._waiter.resolve(NO_REPLY)


@final
class LongReply:
    """A long reply on its way to the socket.  It advances only while the client reads."""

    __slots__ = ("_args", "_pieces", "_seconds", "_session", "_slept_s")

    def __init__(self, session: Owner, reply: Reply, protocol: int) -> None:
        self._session = session
        self._args = reply.args if isinstance(reply, ReplyStream) else []
        self._pieces = _pieces(session, parts_of(reply, protocol), protocol)
        self._seconds = self._slept_s = 0.0

    def pour(self, out: list[bytes]) -> ReplySlot | None:
        """Append pieces until the client's slice is over.  Returns a waiter for the rest, if any.

        Raises:
            CommandError: the reply broke off.
        """
        session = self._session
        stats = session.state.stats
        since_s = stats.clock_s() - self._seconds
        waiter = ReplySlot(session)
        size = 0
        for piece in self._pieces:
            if isinstance(piece, bytes):
                if piece:
                    out.append(piece)
                size += len(piece)
            elif piece is not None and not piece.is_done:
                piece.wake = partial(self._wake, waiter)
                break
            if size > CLIENT_OUTPUT_TURN_BYTES or session.state.turn.is_over():
                waiter.reply = self
                break
        else:
            if self._args:
                stats.ended(session, self._args, stats.clock_s() - since_s)
            return None
        self._slept_s = stats.clock_s()
        self._seconds = self._slept_s - since_s
        return waiter

    def _wake(self, waiter: ReplySlot) -> None:
        self._seconds += self._session.state.stats.clock_s() - self._slept_s
        waiter.resolve(self)


def _pieces(
    session: Owner, parts: Iterator[list[bytes] | ReplyStream], protocol: int
) -> Iterator[bytes | DeferredReply | None]:
    """The limit of a reply is on what it holds in memory, so most streams do not count."""
    state = session.state
    held: deque[tuple[list[bytes] | ReplyStream, int]] = deque()
    total = 0
    for part in parts:
        if isinstance(part, list):
            size = sum(map(len, part))
            # One string is freed at once, and the garbage collector does not look into it.
            held.append(([b"".join(part)] if size <= STREAM_PIECE_BYTES else part, size))
        else:
            held.append((part, size := held_bytes(part)))
        total += size
        yield None
    # The slack lets values that add up to the limit pass with their framing.
    if total > state.output_bytes_max + CLIENT_OUTPUT_PAUSE_BYTES:
        state.errors_count += 1
        yield encoded(too_large(total, state.output_bytes_max), protocol)
        return
    session.flow_bytes = total
    while held:
        part, size = held.popleft()
        yield from in_pieces(part) if isinstance(part, list) else bytes_of(part, protocol)
        session.flow_bytes -= size
