# C types for progress.py.
from libc.stdint cimport int64_t

from ringleader.consensus.progress cimport CoreProgress


cdef class Progress(CoreProgress):
    cdef public int state
    cdef public bint paused
    cdef public bint witness
    cdef public bint full
    cdef public bint in_step
    cdef public int64_t goal
    cdef public int64_t goal_round
    cdef public int64_t late
    cdef public object snapshot
    cdef public object catch_up
    cdef public int64_t offset
    cdef public int64_t offset_round
    cdef public int64_t sent
    cdef public int64_t stalled
    cpdef void become_probe(self, int64_t next)
    cpdef void become_replicate(self)
    cpdef void become_snapshot(self, object snapshot)
    cpdef bint acknowledged(self, int64_t match)
    cpdef void keep_step(self, int64_t last, int64_t round, int64_t ticks, int64_t timeout)
