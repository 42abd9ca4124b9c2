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
    cpdef commit_to(self, int64_t index, int64_t last)
    cpdef bint has_entries_to_apply(self) noexcept
    cpdef applying_to(self, int64_t index)
    cpdef applied_to(self, int64_t index)
    cpdef hand_over_to(self, int64_t index, int64_t last)
    cpdef stable_to(self, int64_t index)
    cpdef truncate_after(self, int64_t index)
    cpdef restore(self, int64_t index)
