# C types for cache.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Cache:
    cdef readonly int64_t memory
    cdef public int64_t memory_max
    cdef readonly dict costs
    cdef readonly dict damage
    cdef object _lock
    cdef readonly object _objects
    cdef object _oversized
    cdef readonly dict _queues

    cdef _oversized_of(self, key)
    cdef _shrink(self)


@cython.final
cdef class Loan:
    cdef readonly Cache cache
    cdef readonly object key
    cdef readonly dict entries
    cdef readonly double seconds
    cdef object _rows
    cdef object _guard
    cdef object _source
    cdef object _wakeup
    cdef bint _is_command
    cdef bint _is_queued
    cdef bint _is_paused

    @cython.locals(cache=Cache)
    cpdef take(self, kind, name, codec)
    @cython.locals(cache=Cache, memory=int64_t)
    cpdef end(self)
    cdef bint _join_queue(self) except -1
    @cython.locals(following=Loan)
    cdef _leave_queue(self)
    @cython.locals(first=Loan)
    cpdef _wait(self)
