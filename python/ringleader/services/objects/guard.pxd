# C types for guard.py, which documents the fields.
cimport cython


@cython.final
cdef class MethodCounters:
    cdef public long long calls
    cdef public long long errors
    cdef public double seconds

    cpdef add(self, result, double seconds)


cdef class Guard:
    cdef readonly object timer
    cdef readonly bint is_local
    cdef public bint is_revoked
    cdef dict _running
    cdef double _paused_s
    cdef tuple _slow

    cpdef tuple begin(self, deadline_s, where)
    @cython.locals(ended=double)
    cpdef end(self, tuple ticket)
