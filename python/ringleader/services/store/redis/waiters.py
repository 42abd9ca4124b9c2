# cython: auto_pickle=False
"""The placeholders (slots) in a Redis connection's queue for replies that are not ready."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol, final

from ringleader.runtime.base.replies import Reply
from ringleader.runtime.groups.routing import PENDING
from ringleader.services.store.redis.gate import Charge


class SlotOwner(Protocol):
    """The part of a `RedisSession` that its reply slots use."""

    is_awake: bool
    wake: Callable[[Any], None]

    def unpause(self) -> None:
        """Let further commands begin, although the router has paused the connection."""

    def note_unsent(self, reply: Reply) -> None:
        """Note a reply that the client will not get."""


@final
class _Sentinel:
    """A named marker that a command returns in place of a reply."""

    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


#: Stands in place of a reply if the command has not begun, and waits for earlier replies.
BLOCKED: Final = _Sentinel("BLOCKED")
#: Stands in place of a reply if the client has asked for none.
NO_REPLY: Final = _Sentinel("SILENCE")


class ReplySlot:
    """Holds a command's place in the order of its connection's replies, until it is answered.

    `reply` is PENDING until then. `reserved_bytes` is what `flow.py` has reserved for it, and
    `charge` is what counts at a gate until the reply comes.
    """

    __slots__ = ("charge", "reply", "reserved_bytes", "session")

    def __init__(self, session: SlotOwner) -> None:
        self.session = session
        self.reply: Reply = PENDING
        self.reserved_bytes = 0
        self.charge: Charge | None = None

    def resolve(self, reply: Reply) -> None:
        """Store the reply, and wake the session. O(1)."""
        self.reply = reply
        session = self.session
        if not session.is_awake:
            session.is_awake = True
            session.wake(session)
        if self.charge is not None:
            self.charge.release()

    def unpause(self) -> None:
        """Let the session begin further commands before this one is answered, and wake it."""
        self.session.unpause()
        self.resolve(self.reply)


@final
class MutedSlot:
    """Receives and drops the reply to a command that the client has muted with CLIENT REPLY."""

    __slots__ = ("_waiter",)

    def __init__(self, waiter: ReplySlot) -> None:
        self._waiter = waiter

    def resolve(self, reply: Reply) -> None:
        """Drop the reply, and mark the command as answered."""
        self._waiter.session.note_unsent(reply)
        self._waiter.resolve(NO_REPLY)
