# C types for transfer.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t NEVER, PRIORITY_MEMORY


@cython.final
cdef class LeaderTransfer:
    cdef readonly object transferee
    cdef readonly object preferred
    cdef int64_t _deadline
    cdef int64_t _preferred_since
    cdef int64_t _priority_ticks
    cdef int64_t _election_ticks
    cdef int64_t _wait_ticks
    cdef int64_t _yielded_at

    cpdef begin(self, to, int64_t deadline)
    cpdef bint is_overdue(self, int64_t now) noexcept
    cpdef abort(self)
    cpdef end_term(self)
    cpdef void forget_backoff(self) noexcept
    cpdef prefer_nobody(self)
    cpdef bint yields_to(self, best, bint is_active, int64_t now) except -1
