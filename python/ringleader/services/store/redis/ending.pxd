# C types for ending.py, which documents the fields.
cimport cython

from ringleader.services.store.redis.requests cimport RequestParser
from ringleader.services.store.redis.waiters cimport ReplySlot

# Once compiled, these constants are C variables and not module attributes.
cdef int SERVING, FINISHING, GIVEN_UP, CLOSED, OPEN, ENDED, LOST


@cython.final
cdef class Ending:
    cdef int _stage, _input
    cdef public ReplySlot first_write
    cdef public object repeatable_write
    cdef object _session, _backlog
    cdef RequestParser _parser

    cpdef bint is_closing(self) except -1
    cpdef bint has_input_ended(self) except -1
    cpdef bint is_lost(self) except -1
