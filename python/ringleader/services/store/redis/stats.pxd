# C types for stats.py, which documents the fields.
cimport cython


@cython.final
cdef class _Total:
    cdef public long long calls
    cdef public double seconds


@cython.final
cdef class CommandStats:
    cdef public object clock_s
    cdef public object slow
    cdef public long long bytes_in, bytes_out, sends_count
    cdef object _wall_s
    cdef object _slow_count
    cdef dict _totals

    @cython.locals(each_s=double, calls=Py_ssize_t, name=bytes)
    cpdef count(self, list commands, double seconds)
    @cython.locals(total=_Total)
    cpdef count_by_name(self, name, Py_ssize_t calls, double seconds)
