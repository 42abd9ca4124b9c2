# C types for own_repair.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class OwnRepair:
    cdef readonly bint is_active
    cdef readonly int64_t nonce
    cdef object _reply

    cpdef begin(self, int64_t nonce)
    cpdef bint is_news(self, int64_t term, round) except -1
    cpdef bint awaits_reply(self, int64_t term) except -1
    cpdef take_reply(self, reply)
    cpdef bint is_provisional(self) except -1
    cpdef try_end(self, int64_t term, int64_t durable_commit)
