# C types for simple.py, which documents the fields.
cimport cython


@cython.final
cdef class SimpleRecord:
    cdef object _cls
    cdef list _names
    cdef list _classes
    cdef bint _has_identity
    cdef object _dump
    cdef object _load

    @cython.locals(at=Py_ssize_t)
    cdef bint _fits(self, dict attributes) except -1
    cpdef dump(self, value, seen)
    cpdef load(self, plain)
