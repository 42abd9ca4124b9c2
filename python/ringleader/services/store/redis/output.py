# cython: auto_pickle=False
"""Encodes the replies of one Redis connection, and holds them until the socket takes them."""

from __future__ import annotations

from collections import deque
from typing import Final

from ringleader.limits import CLIENT_OUTPUT_TURN_BYTES
from ringleader.runtime.base.replies import BULK_HEADS, NULLS, Reply, ReplyError, encode
from ringleader.runtime.base.streams import room_after
from ringleader.runtime.groups.shedding import ABANDONED
from ringleader.services.store.redis.admission import Admission
from ringleader.services.store.redis.long_reply import LongReply, LongReplyOwner
from ringleader.services.store.redis.waiters import ReplySlot

#: A string below this size is a short reply, which does not count against the output limit.
_SHORT_BYTES: Final = len(BULK_HEADS)
#: The memory of a pushed message, besides its bytes.
_PUSH_BYTES: Final = 48


class Output:
    """Holds one connection's replies: those in flight, the encoded ones, and pushed messages.

    Attributes:
        pending: the slots of the commands in flight, oldest first.
        chunks, size: the encoded replies that wait for `take`, and the bytes of the longer ones.
        long_reply, long_reply_bytes: the reply that is partly sent, and its memory.
        pushed_bytes: the memory of the pushed messages that `take` has not returned yet.
        dropped_count: the dropped commands, each of which gets `dropped_error` after `pending`.
    """

    __slots__ = (
        "_admission",
        "_held",
        "_long_rest",
        "chunks",
        "dropped_count",
        "dropped_error",
        "long_reply",
        "long_reply_bytes",
        "pending",
        "pushed_bytes",
        "size",
    )

    def __init__(self, admission: Admission) -> None:
        self._admission = admission
        self.pending: deque[ReplySlot] = deque()
        self.size = self.long_reply_bytes = self.pushed_bytes = self.dropped_count = 0
        self.dropped_error = ABANDONED
        self.chunks: list[bytes] = []
        #: The pushed messages that wait for room in the socket, or for the end of a long reply.
        self._held: list[bytes] = []
        self.long_reply: LongReply | None = None
        #: The slot for the rest of that reply.
        self._long_rest: ReplySlot | None = None

    def is_done(self) -> bool:
        """Return whether no reply is left to send."""
        return not (self.pending or self.chunks or self.dropped_count)

    def take(self) -> bytes:
        """Remove and return the encoded replies, which the caller writes to the socket."""
        if self.pushed_bytes:
            self.release_pushed()
            if not self._held:
                self.pushed_bytes = 0
        if self.dropped_count and not (self.pending or self._admission.is_output_blocked):
            room = CLIENT_OUTPUT_TURN_BYTES // (len(self.dropped_error.text) + 3)
            self.append_errors(self.dropped_error, count := min(self.dropped_count, room))
            self.dropped_count -= count
        data = b"".join(self.chunks)
        self.chunks.clear()
        self.size = 0
        return data

    def push(self, data: bytes) -> None:
        """Queue an encoded pub/sub message, which does not wait for the commands in flight."""
        self._held.append(data)
        self.pushed_bytes += len(data) + _PUSH_BYTES
        self.release_pushed()

    def release_pushed(self) -> None:
        """Move the pushed messages to the output, unless that is full or amid a long reply."""
        if not self._admission.is_output_blocked and not (
            self.pending and self.pending[0] is self._long_rest
        ):
            self.chunks += self._held
            self._held.clear()

    def append_errors(self, error: ReplyError, count: int) -> None:
        """Append the same error for so many commands."""
        self.chunks.append(f"-{error.text}\r\n".encode() * count)

    def append_short(self, reply: Reply, protocol: int) -> bool:
        """Append a short string, a null or an integer to the output. Return False, and do nothing,
        for any other reply."""
        if type(reply) is bytes:
            size = len(reply)
            if size >= _SHORT_BYTES:
                return False
            out = self.chunks
            out.append(BULK_HEADS[size])
            out.append(reply)
            out.append(b"\r\n")
        elif reply is None:
            self.chunks.append(NULLS[protocol])
        elif type(reply) is int:
            encode(reply, protocol, self.chunks)
        else:
            return False
        return True

    def encode(self, reply: Reply, protocol: int, owner: LongReplyOwner) -> bool:
        """Append any reply, and return whether more may follow in this iteration of the event loop.
        If the reply is long, its rest goes back to the front of `pending`.

        Raises:
            CommandError: a long reply broke off.
        """
        out, kind = self.chunks, type(reply)
        start = len(out)
        if kind is bytes or (kind is not LongReply and room_after(reply) >= 0):
            encode(reply, protocol, out)
            size = len(reply) if kind is bytes else sum(map(len, out[start:]))
            if size <= CLIENT_OUTPUT_TURN_BYTES:
                self.size += size
                is_over = len(out) - start > _SHORT_BYTES and not self._admission.has_time()
                return self.size <= CLIENT_OUTPUT_TURN_BYTES and not is_over
            del out[start:]
        self.long_reply = self._long_rest = None
        long_reply = reply if kind is LongReply else LongReply(owner, self, reply, protocol)
        try:
            if rest := long_reply.write_to(out):
                self.pending.appendleft(rest)
                self.long_reply, self._long_rest = long_reply, rest
                self._admission.awaits_reply = True
        finally:
            self.size += sum(map(len, out[start:]))
        return False

    def drop_long_reply(self) -> None:
        """Free a reply that is partly sent, and let its leader forget the rest."""
        if self.long_reply is not None:
            self.long_reply.close()
        self.long_reply = self._long_rest = None

    def drop_pending(self) -> None:
        """Drop the replies that are not encoded yet."""
        self.pending.clear()
        self.dropped_count = 0
        self.drop_long_reply()

    def clear(self) -> None:
        """Drop the encoded replies and the pushed messages."""
        self.chunks.clear()
        self._held.clear()
