# C types for workers.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Workers:
    cdef public int64_t version
    cdef dict _counts, _popped
