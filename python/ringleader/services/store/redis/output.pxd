# C types for output.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.services.store.redis.admission cimport Admission

# Once compiled, these names are C variables and not module attributes.
cdef Py_ssize_t _SHORT_BYTES
cdef object BULK_HEADS


@cython.final
cdef class Output:
    cdef readonly list chunks
    cdef list _held
    cdef public int64_t size, long_reply_bytes, pushed_bytes, dropped_count
    cdef readonly object pending, long_reply
    cdef public object dropped_error
    cdef object _long_rest
    cdef Admission _admission

    cpdef bytes take(self)
    cpdef push(self, data)
    cdef release_pushed(self)
    @cython.locals(size=Py_ssize_t, out=list)
    cdef bint append_short(self, reply, int protocol) except -1
    @cython.locals(kind=object, out=list)
    cdef bint encode(self, reply, int protocol, owner) except -1
