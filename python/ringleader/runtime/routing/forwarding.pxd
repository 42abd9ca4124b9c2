# C types for forwarding.py, which documents the fields.
cimport cython

from ringleader.runtime.routing.pending cimport PendingCommand


@cython.final
cdef class Forwarder:
    cdef readonly dict in_flight
    cdef public object read_ms_max
    cdef object _leaders, _peers, _attachments, _clock, _next_number
    cdef list _generations
    cdef dict _epochs

    @cython.locals(remote=dict)
    cpdef send(self, PendingCommand pending, leader, list args)
    cdef _left_ms(self, PendingCommand pending)
    @cython.locals(commands=dict)
    cdef bint _call(self, PendingCommand pending, peer, request) except -1
