# C types for tickets.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class AnsweredTickets:
    cdef dict _tickets
    cdef dict _floors

    cpdef bint is_new(self, sender, int64_t ticket) except -1
    cpdef add(self, sender, int64_t ticket)
