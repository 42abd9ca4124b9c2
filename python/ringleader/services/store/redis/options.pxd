# C types for options.py, which documents the fields.
cimport cython


@cython.final
cdef class ClientOptions:
    cdef public int protocol
    cdef public bint replying, skips_next, evictable, touches
    cdef public object name, library, library_version

    cpdef bint is_answered(self) except -1


@cython.final
cdef class Watches:
    cdef public dict versions
    cdef public Py_ssize_t database, in_flight_count
    cdef public bint has_refusal
