# C types for read_only.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t NEVER


@cython.final
cdef class ReadOnly:
    cdef readonly int64_t round
    cdef readonly int64_t round_acked
    cdef readonly bint wants_round
    cdef readonly list postponed
    cdef readonly list unconfirmed

    cpdef Py_ssize_t count(self) except -1
    cpdef void begin_term(self) noexcept
    cpdef void request_round(self) noexcept
    cpdef void begin_round(self) noexcept
    cpdef postpone(self, bytes context, requester)
    cpdef list take_postponed(self)
    cpdef add(self, int64_t index, bytes context, requester)
    @cython.locals(count=Py_ssize_t)
    cpdef list acknowledge(self, int64_t round)
    cpdef list end_term(self)


@cython.final
cdef class Lease:
    cdef int64_t _start
    cdef int64_t _ticks
    cdef int64_t _ticks_max
    cdef bint _is_given_up
    cdef list _sent

    cpdef bint holds(self, int64_t now) noexcept
    cpdef bint awaits_round(self) except -1
    cpdef round_sent(self, int64_t round, int64_t now)
    cpdef round_acked(self, int64_t round)
    cpdef void renew(self, int64_t sent) noexcept
    cpdef void limit(self, int64_t ticks) noexcept
    cpdef void revoke(self) noexcept
    cpdef void give_up(self) noexcept
    cpdef end_term(self)
