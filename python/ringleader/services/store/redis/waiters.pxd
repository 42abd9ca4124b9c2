# C types for waiters.py, which documents the fields.
cimport cython


@cython.final
cdef class ReplySlot:
    cdef public object session
    cdef public object reply
    cdef public object charge
    cdef Py_ssize_t reserved_bytes
