# cython: auto_pickle=False
"""Holds the state of one Redis connection, and all ways in which it ends.

The node's side and the client's side each have a state, which only moves down its table:

    stage       what happens                                    entered by
    SERVING     commands begin
    FINISHING   none begins, and those in flight are answered   `finish`, a protocol error, or the
                                                                last command of an ENDED input
    GIVEN_UP    as FINISHING, and the shards' leaders drop the  `give_up`, which `client_left`,
                commands that still wait in their queues        `stop_waiting` and `disconnect` use
    CLOSED      late replies are ignored                        `close`

    input       what happens                                    entered by
    OPEN        the client may send more
    ENDED       what has arrived is executed and answered       `end`
    LOST        only its writes are executed, without replies   `lose_socket`

The socket may be closed once the session `is_finished`.

A client has *given up* if it closes after it has waited `CLIENT_GIVE_UP_SECONDS` for a reply. It
will send its commands again, so those that have not begun are dropped. Example: an INCR that times
out behind a long script, and is sent again, counts once. The writes of a client that closes sooner
are executed, because that client may never have wanted replies.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Protocol, Self

from ringleader.limits import CLIENT_GIVE_UP_SECONDS, CLIENT_READ_AHEAD_BYTES
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups.request_ids import SKIPPED
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.services.store.redis.admission import Admission
from ringleader.services.store.redis.blocked import BlockedCommand
from ringleader.services.store.redis.disconnects import (
    RESENDING,
    Disconnect,
    is_unanswered,
    is_unexecuted,
)
from ringleader.services.store.redis.dispatch import OpenTransaction
from ringleader.services.store.redis.options import Watches
from ringleader.services.store.redis.pubsub import Client
from ringleader.services.store.redis.redelivery import Consumer
from ringleader.services.store.redis.requests import RequestParser
from ringleader.services.store.redis.state import CountedSession, ServerState
from ringleader.services.store.redis.waiters import ReplySlot, SlotOwner
from ringleader.services.store.redis.workers import Reserve

SERVING: Final = 0
FINISHING: Final = 1
GIVEN_UP: Final = 2
CLOSED: Final = 3

OPEN: Final = 0
ENDED: Final = 1
LOST: Final = 2


class Session(Client, Consumer, CountedSession, SlotOwner, Protocol):
    """The part of a `RedisSession` that its ending uses."""

    state: ServerState[Self]
    origin: Origin
    admission: Admission
    watches: Watches
    reserve: Reserve
    transaction: OpenTransaction[Self] | None
    blocker: BlockedCommand | None
    last_s: float
    is_tracked: bool

    def encode_ready(self) -> None:
        """Encode the replies that are ready."""

    def update_is_full(self) -> None:
        """Tell the admission the session's state."""


class Ending:
    """Ends a session, whose commands that have not begun are in `parser` and `backlog`.

    Attributes:
        stage, input: see the tables above.
        first_write: the slot of the first write since the connection was last idle.
    """

    __slots__ = ("_backlog", "_parser", "_session", "first_write", "input", "stage")

    def __init__(
        self, session: Session, parser: RequestParser, backlog: deque[list[bytes]]
    ) -> None:
        self._session, self._parser, self._backlog = session, parser, backlog
        self.stage, self.input = SERVING, OPEN
        self.first_write: ReplySlot | None = None

    @property
    def is_finished(self) -> bool:
        """Return whether the session is closing and has no replies left to send."""
        return self.stage != SERVING and self._session.output.is_done()

    @property
    def may_repeat_a_write(self) -> bool:
        """Return whether the client could apply a write twice if its connection broke now."""
        return self.first_write is not None and self._session.blocker is None

    # --- the node's side ------------------------------------------------------------------------

    def stop_beginning(self) -> None:
        """Begin no more commands."""
        self.stage = max(self.stage, FINISHING)

    def finish(self) -> None:
        """Drop the commands that have not begun, answer the others, and close, as QUIT asks."""
        self.stop_beginning()
        self._backlog.clear()
        self._parser.clear()
        self._session.admission.drop_input()
        self._session.state.pubsub.drop(self._session)

    def give_up(self) -> int:
        """Drop and count the commands that have not begun, here and on their leaders. Return how
        many of them were here."""
        session, parser, count = self._session, self._parser, len(self._backlog)
        uncounted_bytes = parser.count_buffered() - 2 * CLIENT_READ_AHEAD_BYTES  # for a short turn
        while parser.more and parser.error is None and parser.count_buffered() > uncounted_bytes:
            count += len(parser.take())
        session.state.dropped_commands += count
        session.admission.note_departure()
        self.stage = max(self.stage, GIVEN_UP)
        self.finish()
        session.state.router.abandon(session.origin)
        return count

    def close(self) -> None:
        """End the session at once. Nothing more is executed, and late replies are dropped."""
        session, state = self._session, self._session.state
        self.stage, session.origin.is_closed = CLOSED, True
        state.accept_queue.senders.discard(session.id)
        state.unauthenticated.pop(session.id, None)
        session.is_awake = True  # so that `wake` is not called any more
        self._drop_replies()
        self.finish()
        session.output.clear()
        session.transaction = None
        session.watches.forget()
        session.reserve.close()
        blocker, session.blocker = session.blocker, None
        if blocker is not None:
            blocker.abandon()

    def break_off(self) -> None:
        """Close the connection amid a reply that cannot be completed."""
        self._session.state.failed_connections += 1
        self._drop_replies()
        self.finish()

    def _drop_replies(self) -> None:
        session = self._session
        session.output.drop_pending()
        session.admission.drop_replies()
        if session.receipts is not None:
            session.receipts.end()

    # --- commands without an answer -------------------------------------------------------------

    def stop_waiting(self) -> None:
        """Answer the commands in flight as unknown, refuse the others, and then close. A sender
        that reads no replies is still served."""
        session, output = self._session, self._session.output
        session.encode_ready()
        if self.input != OPEN or self.stage != SERVING or not session.options.replying:
            return
        if output.pending and output.long_reply is None:  # RESP cannot take back half a reply
            count = len(output.pending)
            session.state.errors_count += count
            session.state.blocking.redelivery.note_failure(session)
            self._drop_replies()
            output.append_errors(UNCERTAIN, count)
        output.dropped_count, output.dropped_error = self.give_up(), SKIPPED

    def in_place_of(self, error: ReplyError) -> Reply:
        """Count an error reply. Return it, or a `Disconnect` if the connection closes instead."""
        session = self._session
        session.state.errors_count += 1
        if is_unanswered(error):
            if self._closes_in_place_of(error):
                return Disconnect(error.text)
            session.state.blocking.redelivery.note_failure(session)
        return error

    def _closes_in_place_of(self, error: ReplyError) -> bool:
        session, first = self._session, self.first_write
        if self.stage == GIVEN_UP and self.input != LOST:  # it may still read its errors
            return False
        if not (is_unexecuted(error) and (session.database or session.state.policy.hides_failover)):
            return False
        is_harmless = first is None or first.reply is PENDING or is_unexecuted(first.reply)
        return is_harmless or session.options.library.startswith(RESENDING)

    def disconnect(self, reply: Disconnect) -> None:
        """Close the connection in place of a reply. The client will send the rest again."""
        session = self._session
        session.state.count_unanswered(session.address, reply.text)
        session.state.blocking.redelivery.note_failure(session)
        session.note_unsent(reply)
        for slot in session.output.pending:  # a command behind a refused one does not begin either
            session.note_unsent(reply if slot.reply is PENDING else slot.reply)
        self._drop_replies()
        self.give_up()

    # --- the client's side ----------------------------------------------------------------------

    def client_left(self, read_since_s: float, known_s: float = 0.0) -> None:
        """Note that the client has closed its socket, which was read since `read_since_s`.
        It has waited for at least `known_s`.

        A client that has waited in vain will send its commands again, so those that have not begun
        are dropped. Each gets an error, because the client may have closed only its sending
        direction. A sender that closes at once, or wants no replies, is served.
        """
        session, state = self._session, self._session.state
        is_waiting = session.output.pending or self._backlog or self._parser.more
        if not (is_waiting and session.options.replying) or self.input != OPEN:
            return
        waited_s = state.clock_s() - max(session.last_s, read_since_s)
        if max(known_s, waited_s - state.router.unpolled_s) < CLIENT_GIVE_UP_SECONDS:
            return
        if session.blocker is None:
            state.blocking.redelivery.note_failure(session)
            if state.is_overloaded:
                state.accept_queue.note_departure()
        session.output.dropped_count = self.give_up()

    def end(self) -> None:
        """Note the end of the client's input: answer all received commands, and then close."""
        session = self._session
        self.input = max(self.input, ENDED)
        if self.stage == SERVING:
            session.state.accept_queue.senders.add(session.id)
        if session.blocker is not None and not session.state.blocking.is_stopping:
            self.close()  # the client has gone, so it must not get an element
        session.update_is_full()

    def lose_socket(self) -> None:
        """Go on with the received writes although no reply can be sent, and then close."""
        session = self._session
        self.input, session.output.dropped_count = LOST, 0
        session.admission.is_output_blocked, session.is_tracked = False, True
        session.state.pubsub.drop(session)
        self.end()
