# The types under which memory.py is compiled.
cimport cython

cimport ringleader._native.log as kernel
from ringleader.consensus.ready cimport Ready


cdef class MemoryStorage:
    cdef public object failed
    cdef object _hard_state
    cdef kernel.Log _log
    cdef object _snapshot
    cdef object _partial
    cdef object _received
    cdef list _aside

    @cython.locals(block=kernel.Block)
    cpdef write(self, Ready ready, done)
    cdef _receive(self, chunk)
    cdef _install(self, snapshot)
    cdef _drop_aside(self)
