# C types for ending.py, which documents the fields.
cimport cython

from ringleader.services.store.redis.requests cimport RequestParser
from ringleader.services.store.redis.waiters cimport ReplySlot


@cython.final
cdef class Ending:
    cdef readonly int stage, input
    cdef public ReplySlot first_write
    cdef object _session, _backlog
    cdef RequestParser _parser
