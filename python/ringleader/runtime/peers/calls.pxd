# C types for calls.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


# Once compiled, these constants are C variables and not module attributes.
cdef int64_t _GROUP_BITS, _GROUP_MASK


cdef class Calls


cdef class Responder:
    cdef dict _refused, _last_ids
    cdef public int64_t resent_id
    cdef Calls _calls
    cdef object _peer, _incarnation

    @cython.locals(last_ids=dict, found=list)
    cpdef list unseen(self, list requests)
    cpdef bint refuses(self, shard, epoch) except -1


@cython.final
cdef class Calls:
    cdef object _dialer, _loop, _now_s, _find, _queue_bytes_max, _on_requests, _on_call
    cdef object _requests, _outcomes
    cdef dict _dirty
    cdef int64_t _next_id

    @cython.locals(calls=dict, size=int64_t, id=object)
    cpdef bint call(self, peer_name, request, done, int64_t group=*) except -1
    @cython.locals(calls=dict, outcomes=list, call=tuple)
    cpdef on_responses(self, peer, list responses)
    @cython.locals(responses=list, queued=int64_t, size=int64_t)
    cdef _respond(self, peer, response, client)
    cdef _unread_bytes(self, peer)
