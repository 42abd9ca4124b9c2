# C types for turn.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class TurnBudget:
    cdef public int64_t untimed_bytes
    cdef object _call_soon, _clock_s
    cdef bint _is_timed
    cdef double _ends_s, _slice_ends_s
    cdef int64_t _preauth_slices_left

    cpdef renew_untimed(self)
