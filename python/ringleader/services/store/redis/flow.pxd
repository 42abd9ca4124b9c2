# C types for flow.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t CLIENT_READS_BYTES_TARGET, CLIENT_READS_OWN_BYTES
cdef double CLIENT_ROUND_SECONDS_MAX


@cython.final
cdef class ReplyPool:
    cdef readonly int64_t free_bytes


@cython.final
cdef class Reservations:
    cdef ReplyPool _pool
    cdef object _clock_s
    cdef readonly int64_t reserved_bytes
    cdef int64_t _each_bytes, _floor_bytes, _limit_bytes, _seen_bytes
    cdef int64_t _round_bytes, _round_each_bytes
    cdef double _round_s, _shortest_s

    cpdef bint has_room(self) except -1
    cpdef int64_t reserve(self) except -1
    @cython.locals(each=int64_t)
    cpdef release(self, int64_t count, int64_t reserved, int64_t size)
    cdef _end_round(self)
    cpdef end_pipeline(self)
    @cython.locals(before=int64_t)
    cdef _set_bytes(self, int64_t size)
