# cython: auto_pickle=False
"""The output side of a Redis connection: orders its replies, and encodes them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from ringleader.limits import (
    CLIENT_OUTPUT_TURN_BYTES,
    CLIENT_READS_BYTES_TARGET,
    CLIENT_READS_FIRST,
    CLIENT_READS_MAX,
    CLIENT_READS_MIN,
)
from ringleader.runtime.base.replies import OK, CommandError, Reply, ReplyError, encode
from ringleader.runtime.base.streams import room_after
from ringleader.runtime.groups.routing import PENDING
from ringleader.services.store.redis.client_state import ClientState
from ringleader.services.store.redis.disconnects import Disconnect, or_disconnect
from ringleader.services.store.redis.long_reply import LongReply
from ringleader.services.store.redis.state import ServerState
from ringleader.services.store.redis.waiters import NO_REPLY, ReplySlot

#: A string below this size is a short reply, which does not count against the output limit.
SHORT_BYTES: Final = 1025
#: The memory of a pushed message, besides its bytes.
_PUSH_BYTES: Final = 48
_HEADS: Final = [b"$%d\r\n" % size for size in range(SHORT_BYTES)]


class ReplyQueue(ClientState):
    """Encodes a connection's replies in the order of its commands, and limits its reads in flight.

    `RedisSession` inherits from this class instead of holding one, so that its hot loop reaches
    the queue without another attribute lookup.

    Attributes:
        wake: is called with the session when deferred replies are ready, once until `drain`.
        is_awake: True if a reply that becomes ready need not call `wake`, as when it has been
            called already.
        blocked_output: True while the socket's write buffer is full.
        long_reply_bytes: the memory of the long reply that is partly sent.
        pushed_bytes: the memory of the pushed messages that `take` has not returned yet.
    """

    __slots__ = (
        "_answered_count",
        "_held",
        "_long_rest",
        "_out",
        "_out_bytes",
        "_pending",
        "_reads_left",
        "_reads_max",
        "blocked_output",
        "is_awake",
        "long_reply_bytes",
        "pushed_bytes",
        "wake",
    )

    def __init__(
        self, state: ServerState[Any], wake: Callable[[Any], None], address: str, local_address: str
    ) -> None:
        super().__init__(state, address, local_address)
        self.wake = wake
        self.is_awake = False
        self.blocked_output = False
        #: The slots of the commands in flight, oldest first.
        self._pending: deque[ReplySlot] = deque()
        #: The encoded replies that `take` will return, and the bytes of the long ones among them.
        self._out: list[bytes] = []
        self._out_bytes = self.long_reply_bytes = 0
        #: The pushed messages that wait for room in the socket, or for the end of a long reply.
        self._held: list[bytes] = []
        self.pushed_bytes = 0
        #: The slot for the rest of the last long reply.
        self._long_rest: ReplySlot | None = None
        self._answered_count = 0
        #: The limit of reads in flight, and how many more may begin now.
        self._reads_max = self._reads_left = CLIENT_READS_FIRST

    def finish(self) -> None:
        """Begin no more commands, answer those in flight, and then close the connection."""
        raise NotImplementedError

    def take(self) -> bytes:
        """Remove and return the encoded replies, which the caller writes to the socket."""
        if self.pushed_bytes:
            self._release_pushed()
            if not self._held:
                self.pushed_bytes = 0
        data = b"".join(self._out)
        self._out.clear()
        self._out_bytes = 0
        return data

    def push(self, data: bytes) -> None:
        """Queue an encoded pub/sub message, which does not wait for the commands in flight."""
        self._held.append(data)
        self.pushed_bytes += len(data) + _PUSH_BYTES
        self._release_pushed()
        if not self.is_awake:
            self.is_awake = True
            self.wake(self)

    def _release_pushed(self) -> None:
        """Move the pushed messages to the output, unless that is full or amid a long reply."""
        if not self.blocked_output and not (self._pending and self._pending[0] is self._long_rest):
            self._out += self._held
            self._held.clear()

    @property
    def has_output(self) -> bool:
        """Return whether encoded replies are waiting for `take`."""
        return bool(self._out)

    def _answer(self) -> None:
        """Encode the ready replies at the front of the queue, up to the output limit."""
        pending = self._pending
        if self.pushed_bytes:
            self._release_pushed()
        if not pending:
            return
        count = len(pending)
        bytes_before = self._out_bytes
        while pending and not self.blocked_output:
            slot = pending[0]
            reply = slot.reply
            if reply is PENDING:
                break
            pending.popleft()
            if type(reply) is str and reply == OK:
                self._out.append(b"+OK\r\n")
            elif reply is not NO_REPLY and not self._encode(reply, self.protocol):
                break
        answered = count - len(pending)
        if answered:
            self._answered_count += answered
            self._adjust_read_limit(answered, self._out_bytes - bytes_before)

    def _adjust_read_limit(self, answered: int, size: int) -> None:
        """Adjust the limit of reads in flight, after `answered` replies of `size` bytes."""
        if not size and self._reads_left == CLIENT_READS_MAX:
            return  # the limit is at its highest, and stays there
        if self.origin.is_paused and self._pending:
            return
        self.origin.is_paused = False
        target = CLIENT_READS_BYTES_TARGET * answered // (size + 1)
        widest = min(self._reads_max + answered, target, CLIENT_READS_MAX)
        self._reads_max = max(widest, CLIENT_READS_MIN)
        left = self._reads_left + answered if self._pending else self._reads_max
        self._reads_left = min(left, self._reads_max)

    def _put(self, reply: Reply) -> None:
        """Queue a reply after those of all commands in flight."""
        if self._pending:
            waiter = ReplySlot(self)
            waiter.reply = reply
            self._pending.append(waiter)
        else:
            self._encode(reply, self.protocol)

    def _encode_short(self, reply: Reply) -> bool:
        """Append a short string, a null or an integer to the output. Return False, and do nothing,
        for any other reply."""
        if type(reply) is bytes:
            size = len(reply)
            if size >= SHORT_BYTES:
                return False
            out = self._out
            out.append(_HEADS[size])
            out.append(reply)
            out.append(b"\r\n")
        elif reply is None or type(reply) is int:
            encode(reply, self.protocol, self._out)
        else:
            return False
        return True

    def _encode(self, reply: Reply, protocol: int) -> bool:
        """Append a reply's bytes to the output, and return whether more replies may follow in this
        iteration of the event loop.

        If the reply is long, its rest goes back to the front of the queue.
        """
        out = self._out
        kind = type(reply)
        if reply is None or kind is str or kind is int:
            encode(reply, protocol, out)
            return True
        if kind is bytes and self._encode_short(reply):
            self._out_bytes += len(reply)
            return self._out_bytes <= CLIENT_OUTPUT_TURN_BYTES
        if kind is ReplyError and self.database:
            reply = or_disconnect(reply)
        if type(reply) is Disconnect:
            self.state.count_unanswered(self.address, reply.text)
            self._pending.clear()
            self.finish()
            return False
        start = len(out)
        if kind is bytes or (kind is not LongReply and room_after(reply) >= 0):
            encode(reply, protocol, out)
            size = len(reply) if kind is bytes else sum(map(len, out[start:]))
            if size <= CLIENT_OUTPUT_TURN_BYTES:
                self._out_bytes += size
                is_over = len(out) - start > SHORT_BYTES and self.state.turn.is_over()
                return self._out_bytes <= CLIENT_OUTPUT_TURN_BYTES and not is_over
            del out[start:]
        self._long_rest = None
        try:
            if rest := (reply if kind is LongReply else LongReply(self, reply, protocol)).write_to(
                out
            ):
                self._pending.appendleft(rest)
                self._long_rest = rest
                self._reads_left = 0
        except CommandError:  # RESP cannot take back half a reply
            self.state.failed_connections += 1
            self._pending.clear()
            self.finish()
        self._out_bytes += sum(map(len, out[start:]))
        return False
