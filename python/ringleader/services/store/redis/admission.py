# cython: auto_pickle=False
"""Decides whether a Redis connection may begin another command, and whether its socket is read.

A gate bounds the bytes that all connections have in flight to a shard (`gate.py`), and each
connection has one *state* towards the gates. The state concerns only writes, and only while more
than `CLIENT_SHORT_BYTES` of the connection's commands are outstanding, so a small write never waits
behind a bulk load.

    OPEN       Its next write must ask the gate.
    WAITING    It is in the gate's queue, and begins nothing.
    ONE        It may begin one write, and keeps its place in the queue. The reply keeps its client
               from timing out.
    ADMITTED   It may begin all the input that had arrived when it was admitted. The gate reserves
               room for that input.
    COVERED    It may still begin that input, but waits for a hold (see below) or for one of its own
               slow reads, such as LRANGE. So it has given its reserved room back, for others.

A COVERED connection would lose its turn if others took the room that its own writes set free. So
when one of its writes is answered, it reserves that write's bytes again for its next writes. It
gives those bytes back when a hold keeps it from beginning. Example: a pipeline alternates between
SET and LRANGE. When 64 KiB of its SETs are answered, those 64 KiB go to its next SETs, and not to
the first connection in the queue.

    from                event                                                   to
    OPEN                a write finds room                                      ADMITTED
    OPEN                a write finds no room                                   WAITING
    any in the queue    the gate has room, and it is this connection's turn     ADMITTED
    WAITING             the gate has room, and the client has heard nothing     ONE
    WAITING             its pipeline becomes long, and so needs the other gate  OPEN
    ONE                 its one write begins, or a hold prevents that           OPEN
    ADMITTED, COVERED   it first lacks room for replies, and becomes *paced*    OPEN
    ADMITTED            a hold begins, or a slow read does                      COVERED
    ADMITTED, COVERED   later input is parsed, or twice a limit is in flight    OPEN
    any                 the connection selects another database                 OPEN
    any                 it has no input, a blocking command or a full socket    OPEN

Each database has one gate for the pipelines above `CLIENT_LONG_BYTES`, and another for the shorter
ones, so that an application does not queue behind a bulk load.

A connection is *paced* once it has had to wait for room for its replies (`flow.py`), as a pipeline
of scripts does. It must then ask the gate again, under rule 4 of `gate.py`, and stays paced until
the event of the table's last row. While it is ADMITTED or COVERED, its input that has not begun
counts in the gate's sum for paced pipelines. That input does not count while one of its commands
runs alone, because that command may take long.

Whatever the state, no command begins during a *hold*:

    hold                  begins when                           ends when
    is_at_barrier         a command waits for the earlier ones  replies have come
    awaits_reply          a command must run alone              that command is answered
    is_output_blocked     the socket's write buffer is full     that buffer has drained
    its own limits        too many commands, bytes or reserved  replies have come
                          replies (`flow.py`) are in flight
    unconfirmed users     the node may have missed a change of  the node has confirmed its users
                          a user's password or rights

Two further things delay a connection without being holds. It yields to others when its slice of the
event loop is over (`turn.py`), or when it has encoded enough replies for one write to its socket.
And its socket is not read while it `is_throttled`, because clients use too much memory
(`memory_limiter.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from ringleader.limits import (
    BLOCKING_INPUT_BYTES_MAX,
    CLIENT_LONG_BYTES,
    CLIENT_OUTPUT_TURN_BYTES,
    CLIENT_READ_AHEAD_BYTES,
    CLIENT_SHORT_BYTES,
    CLIENT_UNANSWERED_BYTES_MAX,
)
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.runtime.users import Users
from ringleader.services.store.redis.flow import ReplyPool, Reservations
from ringleader.services.store.redis.gate import Charge, Gate, Shards
from ringleader.services.store.redis.turn import TurnBudget
from ringleader.services.store.redis.waiters import ReplySlot

OPEN: Final = "OPEN"
WAITING: Final = "WAITING"
ONE: Final = "ONE"
ADMITTED: Final = "ADMITTED"
COVERED: Final = "COVERED"


class SharedLimits(Protocol):
    """The part of the `ServerState` that decides about admission."""

    gates: Mapping[tuple[int, bool], Gate]
    reply_pool: ReplyPool
    turn: TurnBudget
    users: Users
    unanswered_max: int
    clock_s: Callable[[], float]


class Admission:
    """Holds all reasons for which one connection's commands, or its socket, have to wait.

    Its owner begins commands in steps. It calls `may_begin` and `begin_step` before a step,
    `may_write` before a write, `may_go_on` after a command, and `end_step` after the step. It
    calls `update` whenever it has finished with an event.

    Args:
        origin: the router's record of the connection.
        wake: makes the owner try again soon.

    Attributes:
        state: see above, also for the holds.
        replies: the bytes that are reserved for the replies in flight.
        backlog_bytes: the size of the input whose commands are parsed, and wait to begin.
        unanswered_bytes: the size of the input whose commands are in flight.
        in_flight_count: the number of those commands at the last `update`, for the gate.
        is_full: True if more input could not begin at the last `update`.
    """

    __slots__ = (
        "_begun",
        "_buffered_bytes",
        "_chunks",
        "_command_bytes",
        "_covered_bytes",
        "_database",
        "_gate",
        "_is_paced",
        "_origin",
        "_paced_input",
        "_passed",
        "_queued_bytes",
        "_reservation",
        "_shared",
        "_unanswered_bytes_max",
        "_users",
        "_wake",
        "_write_bytes",
        "_write_shards",
        "awaits_reply",
        "backlog_bytes",
        "in_flight_count",
        "is_at_barrier",
        "is_full",
        "is_output_blocked",
        "is_throttled",
        "replies",
        "state",
        "unanswered_bytes",
    )

    def __init__(self, shared: SharedLimits, origin: Origin, wake: Callable[[], None]) -> None:
        self._shared, self._origin, self._wake = shared, origin, wake
        self._users = shared.users
        self.state = OPEN
        self.awaits_reply = self.is_at_barrier = False
        self.is_output_blocked = self.is_throttled = self.is_full = False
        self.replies = Reservations(shared.reply_pool, shared.clock_s)
        self.backlog_bytes = self.unanswered_bytes = self.in_flight_count = 0
        self._unanswered_bytes_max = CLIENT_UNANSWERED_BYTES_MAX
        #: For each unanswered chunk of input: the number of its last reply, and its size.
        self._chunks: deque[tuple[int, int]] = deque()
        #: The unparsed input, and the commands of an open transaction, as last reported.
        self._buffered_bytes = self._queued_bytes = 0
        #: The average size of the commands that were parsed last.
        self._command_bytes = 1
        self._database = 0
        #: The gate that was asked last, until the connection is idle.
        self._gate: Gate | None = None
        #: The unparsed input that the admission covers.
        self._covered_bytes = 0
        #: What counts at the gate for input that has not begun. WAITING never has one.
        self._reservation: Charge | None = None
        #: Whether the pipeline is paced, and what counts for its admitted input if so.
        self._is_paced = False
        self._paced_input: Charge | None = None
        #: The last write that has asked.
        self._write_shards: Shards = ()
        self._write_bytes = 0
        #: The shards to which the present step may write.
        self._passed: set[Shards] = set()
        #: The writes of the present step by their shards: their cost, and the last one's slot.
        self._begun: dict[Shards, tuple[int, ReplySlot]] = {}

    # --- may a command begin? -------------------------------------------------------------------

    def may_ask(self) -> bool:
        """Return whether the replies in flight allow another command to begin."""
        return not self.awaits_reply and self._has_reply_room()

    def _has_reply_room(self) -> bool:
        return not self.replies.reserved_bytes or self.replies.has_room()  # which saves a call

    def may_begin(self, in_flight_count: int, out_bytes: int) -> bool:
        """Return whether a step may begin, given the bytes of the replies that are not written."""
        return (
            self.state is not WAITING
            and not self.is_output_blocked
            and self.unanswered_bytes < self._unanswered_bytes_max
            and self.may_ask()
            and out_bytes <= CLIENT_OUTPUT_TURN_BYTES
            and in_flight_count < self._shared.unanswered_max
            and self._users.is_confirmed(self._wake)
        )

    def may_receive(self, in_flight_count: int, out_bytes: int, now_s: float) -> bool:
        """Return whether new input may begin at once. This is quicker than `may_begin`."""
        if self.is_full:
            return self.may_begin(in_flight_count, out_bytes)
        is_confirmed = now_s <= self._users.confirmed_until_s
        return is_confirmed and not self.is_output_blocked and self.may_ask()

    def may_go_on(self, out_bytes: int, may_be_late: bool) -> bool:
        """Return whether a step may go on after a command, which `may_be_late` if it was slow."""
        if not self.may_ask() or out_bytes > CLIENT_OUTPUT_TURN_BYTES:
            return False
        return not may_be_late or self.has_time()

    def has_time(self) -> bool:
        """Return whether the connection's slice of the event loop goes on."""
        return not self._shared.turn.is_over()

    def begin_step(self, buffered_bytes: int, queued_bytes: int) -> bool:
        """Note the sizes of the unparsed input and of an open transaction. Return whether the
        writes of this step must call `may_write`."""
        self._buffered_bytes, self._queued_bytes = buffered_bytes, queued_bytes
        return self.state is not OPEN or self._outstanding_bytes() > CLIENT_SHORT_BYTES

    def _outstanding_bytes(self) -> int:
        """Return the size of all received commands that are not executed yet."""
        size = self.unanswered_bytes + self.backlog_bytes
        return size + self._buffered_bytes + self._queued_bytes

    def is_single(self) -> bool:
        """Return whether the last parsed command of a connection with none in flight is no part of
        a pipeline."""
        return not self._buffered_bytes and self.state is OPEN

    def is_long(self) -> bool:
        """Return whether so much is outstanding that it belongs to the gate of long pipelines."""
        return self._outstanding_bytes() > CLIENT_LONG_BYTES

    def may_write(self, shards: Shards, size: int) -> bool:
        """Return whether a write may begin. If not, the connection is WAITING."""
        self._write_shards, self._write_bytes = shards, size
        if self.state is ONE:
            self.state = OPEN
            return True
        if self._may_continue(shards):
            return True
        self._end_admission()
        if self.state is ADMITTED:  # that has made room, and its place in the queue was the first
            return True
        gate = self._shared.gates[self._database, self.is_long()]
        if self._gate is not None and self._gate is not gate:
            self._gate.leave(self)
        self._gate = gate
        self._origin.is_refusable = False  # the rest might run without its beginning
        if gate.enter(self, shards, self._is_paced):
            self._cover()
            return True
        self.state = WAITING
        return False

    def may_write_together(self, shards: Shards, is_first: bool) -> bool:
        """Return whether all writes of a step to these shards may begin at once, given whether the
        step begins with one of them. If not, its writes must call `may_write` one by one."""
        if is_first and self.state is OPEN:
            return self.may_write(shards, 0)
        return self._may_continue(shards)

    def _may_continue(self, shards: Shards) -> bool:
        """Return whether the present admission lets a write to these shards begin."""
        if self.state is not ADMITTED and self.state is not COVERED:
            return False
        if shards not in self._passed:
            assert self._gate is not None
            own = self._reservation if self.state is ADMITTED else None
            is_reserved = own is not None and own.shards == shards
            if not (is_reserved or self._gate.lets_continue(self, shards)):
                return False
            self._passed.add(shards)
        return True

    # --- what has happened ----------------------------------------------------------------------

    def note_parsed(self, size: int, count: int) -> None:
        """Note that `count` commands of `size` bytes have been parsed."""
        if count:
            self.backlog_bytes += size
            self._command_bytes = max(1, size // count)
        if self.state is ADMITTED or self.state is COVERED:
            self._covered_bytes -= size
            if self._covered_bytes < 0:
                self._end_admission()

    def note_write(self, shards: Shards, size: int, slot: ReplySlot, count: int = 1) -> None:
        """Note that `count` writes of `size` bytes in all have begun. They count at the gate until
        the last one's slot has a reply."""
        if slot.reply is PENDING:
            assert self._gate is not None
            before = self._begun.get(shards)
            size += count * self._gate.command_bytes
            self._begun[shards] = (size if before is None else size + before[0]), slot

    def note_database(self, database: int) -> None:
        """Note the database of the following commands, whose gates they must ask."""
        if database != self._database:
            self._database = database
            self._passed.clear()
            self._leave_gate()

    def note_slow_read(self) -> None:
        """Note a read that may take long, so that the admitted input may not begin soon."""
        if self.state is ADMITTED or self.state is COVERED:
            self.state = COVERED
            self._release_reservation()

    def end_step(self) -> None:
        """Charge the gate for the writes that have begun since the last call."""
        self._passed.clear()
        if self._begun:
            assert self._gate is not None
            begun, self._begun, total = self._begun, {}, 0
            for shards, (size, slot) in begun.items():
                if slot.reply is PENDING:
                    slot.charge = self._gate.charge(self, shards, size)
                    total += size
            if self._reservation is not None:
                self._reserve(max(0, self._reservation.size - total))

    def hold_input(self, size: int, last_reply: int) -> None:
        """Count `size` bytes of input until the reply with the number `last_reply` is encoded."""
        self._chunks.append((last_reply, size))
        self.unanswered_bytes += size

    def note_backlog_begun(self, in_flight_count: int, answered_count: int) -> None:
        """Note that all parsed commands have begun, and count them until they are answered."""
        if self.backlog_bytes and in_flight_count:
            self.hold_input(self.backlog_bytes, answered_count + in_flight_count)
        self.backlog_bytes = 0

    def note_answered(self, last_reply: int) -> None:
        """Note that the replies up to this number are encoded, so that a barrier may try again."""
        self.is_at_barrier = False
        chunks = self._chunks
        while chunks and chunks[0][0] <= last_reply:
            self.unanswered_bytes -= chunks.popleft()[1]

    def note_departure(self) -> None:
        """Note that the client has given up."""
        if self._gate is not None:
            self._gate.note_departure()

    def drop_input(self) -> None:
        """Note that the commands which have not begun never will."""
        self.backlog_bytes = 0
        self._leave_gate()

    def drop_replies(self) -> None:
        """Note that nobody waits for the commands in flight any more."""
        self.replies.end_pipeline()
        self._begun.clear()
        self._leave_gate()
        for gate in self._shared.gates.values():
            gate.release_all(self)

    def update(
        self,
        has_more: bool,
        in_flight_count: int,
        buffered_bytes: int,
        queued_bytes: int,
        is_blocking: bool,
        is_authenticated: bool,
    ) -> None:
        """Recompute `state` and `is_full`.

        Args:
            has_more: whether received commands wait to begin.
            buffered_bytes, queued_bytes: as for `begin_step`.
            is_blocking: whether a blocking command is in flight.
        """
        if self._gate is not None:
            self.in_flight_count = in_flight_count
            self._buffered_bytes, self._queued_bytes = buffered_bytes, queued_bytes
            self._update_state(has_more and not is_blocking and not self.is_output_blocked)
        if is_blocking:  # only reading shows that its client has gone
            self.is_full = self.is_throttled or buffered_bytes > BLOCKING_INPUT_BYTES_MAX
        elif self.is_output_blocked and is_authenticated:  # it may read only when it has sent all
            self.is_full = False
        else:
            count_max = self._shared.unanswered_max
            self.is_full = (
                has_more
                or self.is_output_blocked
                or self.is_throttled
                or not self._has_reply_room()
                or in_flight_count >= (count_max // 2 if self.is_full else count_max)
                or self.unanswered_bytes >= self._unanswered_bytes_max
            )

    def must_pause(self, buffered_bytes: int, may_read_ahead: bool) -> bool:
        """Return whether the socket of a connection that `is_full` should not be read. It may be
        read a little further, because only reading shows that its client has given up."""
        return self.is_throttled or not may_read_ahead or buffered_bytes > CLIENT_READ_AHEAD_BYTES

    # --- the gate -------------------------------------------------------------------------------

    def is_at_gate(self) -> bool:
        """Return whether the next command waits for an admission."""
        return self.state is WAITING

    def keep_room(self, size: int) -> None:
        """See `gate.Applicant`."""
        if self.state is COVERED:
            self._reserve(size if self._reservation is None else size + self._reservation.size)

    def admit(self, is_whole: bool) -> None:
        """See `gate.Applicant`."""
        if is_whole:
            self._cover()
        elif self.state is WAITING:
            assert self._gate is not None
            self.state = ONE
            self._reserve(self._write_bytes + self._gate.command_bytes)
        self._wake()

    def _cover(self) -> None:
        """Admit all input that has arrived."""
        self.state, self._covered_bytes = ADMITTED, self._buffered_bytes
        cost = self._covered_cost()
        if self._is_paced:
            assert self._gate is not None
            self._paced_input = self._gate.charge(self, self._write_shards, cost, True)
        self._reserve(cost)

    def _reserve(self, size: int) -> None:
        assert self._gate is not None
        if self._reservation is None:
            self._reservation = self._gate.charge(self, self._write_shards, size)
        else:
            self._gate.resize(self._reservation, size)

    def _covered_cost(self) -> int:
        """Estimate with how many bytes the admitted input will count once it has begun."""
        assert self._gate is not None
        size = self.backlog_bytes + self._covered_bytes
        return size + size // self._command_bytes * self._gate.command_bytes + self._queued_bytes

    def _update_state(self, wants_to_begin: bool) -> None:
        """Follow the events of the last rows of the table, and keep the reservation up to date."""
        gate = self._gate
        assert gate is not None
        if not wants_to_begin:
            self._leave_gate()
            self._is_paced = False
            if not self.in_flight_count:
                self._gate = None
        elif self.state is WAITING:
            is_long = self._outstanding_bytes() > CLIENT_LONG_BYTES
            if gate is not self._shared.gates[self._database, is_long]:
                self._leave_gate()
        elif self.state is OPEN:
            self._release_reservation()
        elif not (self._is_paced or self.awaits_reply or self._has_reply_room()):
            self._is_paced = True
            self._end_admission()
        elif self._reservation is not None:
            if self.is_at_barrier or not self.may_begin(self.in_flight_count, 0):
                self.state = OPEN if self.state is ONE else COVERED
                self._release_reservation()
            elif self.state is ADMITTED:
                self._reserve(self._covered_cost())
        if self._paced_input is not None:
            gate.resize(self._paced_input, 0 if self.awaits_reply else self._covered_cost())

    def _release_reservation(self) -> None:
        self.end_step()  # first, or the gate would see room that is taken
        reservation, self._reservation = self._reservation, None
        if reservation is not None:
            reservation.gate.release(reservation)

    def _end_admission(self) -> None:
        self.state = OPEN
        paced_input, self._paced_input = self._paced_input, None
        self._release_reservation()
        if paced_input is not None:
            paced_input.gate.release(paced_input)

    def _leave_gate(self) -> None:
        if self._gate is not None:
            self._gate.leave(self)
            self._end_admission()
