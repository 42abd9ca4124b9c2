# C types for timers.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t NEVER


@cython.final
cdef class Timers:
    cdef readonly int64_t deadline
    cdef readonly int64_t quorum_due
    cdef readonly int64_t heard
    cdef readonly int64_t election_timeout
    cdef readonly int64_t reply_timeout
    cdef readonly int64_t quorum_timeout
    cdef int64_t _extended_for
    # A node may have 10,000 groups, so these five share two words.
    cdef int _excused, _jitter
    cdef readonly short election_ticks
    cdef short _heartbeat_ticks, _multiple
    cdef tuple _slack

    cpdef void stop(self) noexcept
    cpdef void hasten(self, int64_t tick) noexcept
    cpdef void restart_election(self, int64_t now, int jitter, bint defers) noexcept
    cpdef int64_t randomized_timeout(self) noexcept
    cpdef void hear_leader(self, int64_t now) noexcept
    cpdef void postpone_election(self, int64_t tick) noexcept
    cpdef void begin_leading(self, int64_t now) noexcept
    cpdef void schedule_heartbeat(self, int64_t now) noexcept
    @cython.locals(late=int64_t)
    cpdef bint check_quorum(self, int64_t now, int64_t since) except -1
    cpdef set_slack(self, reason, int64_t ticks)
