# C types for incoming.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class IncomingSnapshot:
    cdef readonly tuple name
    cdef readonly int64_t received_bytes
    cdef readonly list chunks
    cdef readonly object complete
    cdef object _crc

    cpdef begin(self, tuple name)
    cpdef drop(self)
    cpdef drop_if_obsolete(self, int64_t commit)
    cpdef bint add(self, bytes data) except -1
    cpdef finish(self, membership)
    cpdef list take_chunks(self)
    cpdef take_complete(self)
