# C types for workers.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Workers:
    cdef public int64_t version
    cdef public bint is_reserved
    cdef dict counts


@cython.final
cdef class Reserve:
    cdef Workers workers
    cdef int64_t version
    cdef bint _has_right
    cdef object _origin, _key, _popped

    @cython.locals(workers=Workers)
    cdef update(self)
