# C types for turn.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class _Step:
    cdef object call, queues

    cdef bint is_due(self) except -1


@cython.final
cdef class Turn:
    cdef readonly object timer, proposer
    cdef public bint is_stopped
    cdef readonly int64_t count
    cdef object _clock, _catch_up
    cdef object _loop, _call_soon, _run, _registry, _router, _requests, _slow_turns, _poll_disk
    cdef list _before, _after, _needs_ticks
    cdef dict _running
    cdef bint _is_due
    cdef int64_t _heartbeat_ticks

    cpdef wake(self)
    cpdef attempt(self, call)
    @cython.locals(step=_Step)
    cdef _work(self, bint runs_all)
    cdef int64_t _ticks_until_heartbeat(self) except -1
    @cython.locals(step=_Step)
    cdef _ticks_until_due(self)
