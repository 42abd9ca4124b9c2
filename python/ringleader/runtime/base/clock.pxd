# C types for clock.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class NodeClock:
    cdef dict __dict__  # the simulator replaces `wall_ms`
    cdef public object now_s
    cdef public list drivers
    cdef readonly int64_t jumps, ticks
    cdef readonly double behind_ms, tick_s
    cdef public bint is_set
    cdef bint _is_confirmed, _leads_alone
    cdef Py_ssize_t _majority
    cdef dict _readings
    cdef object _wait_until_s, _advertised_ms, _system_wall_ms
    cdef double _start_s, _seen_s, _next_s, _offset_ms

    @cython.locals(now_s=double)
    cpdef double catch_up(self) except? -1
    cdef double _own_ms(self) except? -1
