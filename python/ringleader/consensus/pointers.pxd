# C types for pointers.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class LogPointers:
    cdef readonly int64_t commit
    cdef readonly int64_t applying
    cdef readonly int64_t applied
    cdef readonly int64_t handed_over
    cdef readonly int64_t stable
    cdef readonly object failure

    cpdef fail(self, str what)
    cdef int _refuse(self, str step, int64_t first, int64_t second, int64_t third=*) except -1
    cpdef int commit_to(self, int64_t index, int64_t last) except -1
    cpdef int applying_to(self, int64_t index) except -1
    cpdef int applied_to(self, int64_t index) except -1
    cpdef int hand_over_to(self, int64_t index, int64_t last) except -1
    cpdef int stable_to(self, int64_t index) except -1
    cpdef int truncate_after(self, int64_t index) except -1
    cpdef int restore(self, int64_t index) except -1
