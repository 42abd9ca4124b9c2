# C types for progress.py.
from libc.stdint cimport int64_t


cdef class CatchUp:
    cdef readonly int64_t until
    cdef readonly int64_t count
    cpdef bint goes_on(self, int64_t held, int64_t last)


cdef class CoreProgress:
    cdef public object id
    cdef public int64_t match
    cdef public int64_t next
    cdef public int64_t commit
    cdef public int64_t round
    cdef public int64_t round_sent
    cdef public int64_t heard
    cdef public bint active
    cdef public int64_t match_round
    cdef public int64_t counts_from
    cdef public int64_t ignored_round
    cdef public int64_t check_round
    cdef public int64_t repair_index
    cdef public int64_t nonce
