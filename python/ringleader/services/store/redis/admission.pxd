# C types for admission.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.services.store.redis.flow cimport Reservations
from ringleader.services.store.redis.waiters cimport ReplySlot

# Once compiled, these names are C variables and not module attributes.
cdef int64_t BLOCKING_INPUT_BYTES_MAX, CLIENT_LONG_BYTES, CLIENT_OUTPUT_TURN_BYTES
cdef int64_t CLIENT_READ_AHEAD_BYTES, CLIENT_SHORT_BYTES
cdef object OPEN, WAITING, ONE, ADMITTED, COVERED, PENDING


@cython.final
cdef class Admission:
    # The fields that every command reads come first, so that they share a cache line.
    cdef readonly Reservations replies
    cdef object _shared, _users, _gate
    cdef public bint awaits_reply, is_at_barrier, is_output_blocked, is_throttled
    cdef readonly bint is_full
    cdef readonly int64_t unanswered_bytes
    cdef int64_t _unanswered_bytes_max
    cdef readonly object state
    cdef readonly int64_t backlog_bytes, in_flight_count
    cdef object _chunks, _origin, _wake, _reservation
    cdef int64_t _buffered_bytes, _queued_bytes, _command_bytes, _covered_bytes, _write_bytes
    cdef object _database
    cdef tuple _write_shards
    cdef set _passed
    cdef dict _begun
    cdef object _paced_input
    cdef bint _is_paced

    cpdef bint may_ask(self) except -1
    cdef bint _has_reply_room(self) except -1
    cpdef bint may_begin(self, int64_t in_flight_count, int64_t out_bytes) except -1
    @cython.locals(is_confirmed=bint)
    cpdef bint may_receive(self, int64_t in_flight_count, int64_t out_bytes, now_s) except -1
    cpdef bint may_go_on(self, int64_t out_bytes, bint may_be_late) except -1
    cpdef bint has_time(self) except -1
    cpdef bint begin_step(self, int64_t buffered_bytes, int64_t queued_bytes) except -1
    @cython.locals(size=int64_t)
    cdef int64_t _outstanding_bytes(self) except -1
    cpdef bint is_single(self) except -1
    cpdef bint is_long(self) except -1
    cpdef bint may_write(self, tuple shards, int64_t size) except -1
    cpdef bint may_write_together(self, tuple shards, bint is_first) except -1
    @cython.locals(is_reserved=bint)
    cdef bint _may_continue(self, tuple shards) except -1
    cpdef note_parsed(self, int64_t size, int64_t count)
    @cython.locals(before=tuple)
    cpdef note_write(self, tuple shards, int64_t size, ReplySlot slot, int64_t count=*)
    cpdef note_slow_read(self)
    @cython.locals(slot=ReplySlot, begun=dict, size=int64_t, total=int64_t)
    cpdef end_step(self)
    cpdef hold_input(self, int64_t size, int64_t last_reply)
    cpdef note_backlog_begun(self, int64_t in_flight_count, int64_t answered_count)
    cpdef note_answered(self, int64_t last_reply)
    @cython.locals(count_max=int64_t)
    cpdef update(
        self,
        bint has_more,
        int64_t in_flight_count,
        int64_t buffered_bytes,
        int64_t queued_bytes,
        bint is_blocking,
        bint is_authenticated,
    )
    cpdef bint must_pause(self, int64_t buffered_bytes, bint may_read_ahead) except -1
    cpdef bint is_at_gate(self) except -1
    cdef _cover(self)
    cdef _reserve(self, int64_t size)
    @cython.locals(size=int64_t)
    cdef int64_t _covered_cost(self) except -1
    cdef _update_state(self, bint wants_to_begin)
    cdef _release_reservation(self)
    cdef _end_admission(self)
    cdef _leave_gate(self)
