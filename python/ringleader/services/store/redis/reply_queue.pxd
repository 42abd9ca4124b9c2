# C types for reply_queue.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.services.store.redis.client_state cimport ClientState
from ringleader.services.store.redis.waiters cimport ReplySlot


cdef class ReplyQueue(ClientState):
    cdef public object wake
    cdef public bint is_awake
    cdef public bint blocked_output
    cdef public int64_t long_reply_bytes
    cdef public int64_t pushed_bytes
    cdef list _held
    cdef object _long_rest
    cdef object _pending
    cdef list _out
    cdef int64_t _out_bytes
    cdef int64_t _answered_count
    cdef int64_t _reads_left
    cdef int64_t _reads_max

    cpdef bytes take(self)
    cdef _release_pushed(self)
    @cython.locals(slot=ReplySlot, count=int64_t, answered=int64_t)
    cdef _answer(self)
    @cython.locals(target=int64_t, widest=int64_t, left=int64_t)
    cdef _adjust_read_limit(self, int64_t answered, int64_t size)
    cdef _put(self, reply)
    cdef bint _encode_short(self, reply) except -1
    @cython.locals(kind=object)
    cdef bint _encode(self, reply, int protocol) except -1
