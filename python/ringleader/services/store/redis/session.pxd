# C types for session.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.services.store.redis.reply_queue cimport ReplyQueue
from ringleader.services.store.redis.requests cimport RequestParser
from ringleader.services.store.redis.stats cimport CommandStats
from ringleader.services.store.redis.waiters cimport ReplySlot


@cython.final
cdef class RedisSession(ReplyQueue):
    cdef public object blocker
    cdef public bint closing
    cdef public bint is_full
    cdef public bint is_on_second_port
    cdef public bint is_throttled
    cdef public int64_t taken_count
    cdef object _redirects
    cdef dict _table
    cdef object _execute
    cdef dict _queries
    cdef int64_t _queried_count
    cdef ReplySlot _spare
    cdef object _backlog
    cdef int64_t _backlog_bytes
    cdef object _chunks
    cdef int64_t _unanswered_bytes
    cdef bint _is_blocked
    cdef bint _large
    cdef bint _ending

    @cython.locals(held=int64_t, commands=list)
    cpdef receive(self, data, dict leases=*)
    cdef _count_taken(self, int64_t taken)
    cdef _count_unanswered(self, int64_t taken)
    cdef _begin_all(self, list commands)
    cdef _begin_buffered(self)
    cdef bint _has_room(self) except -1
    cpdef drain(self, bint begins=*)
    cpdef resume(self, bint begins=*)
    @cython.locals(is_over=bint)
    cdef _begin_waiting(self)
    cdef _drop_input(self)
    cdef _only_shard(self)
    @cython.locals(stats=CommandStats, began_s=double, count=Py_ssize_t, args=list)
    cdef list _answer_gets(self, list commands, dict leases)
    @cython.locals(count=Py_ssize_t, name=bytes, by_shard=dict, part=tuple)
    cdef bint _begin_pipeline(self, list commands) except -1
    @cython.locals(slot=ReplySlot, at=Py_ssize_t)
    cdef _begin_writes(self, number, list commands, list slots)
    @cython.locals(
        stats=CommandStats,
        began_s=double,
        last_s=double,
        now_s=double,
        is_plain=bint,
        is_slow=bint,
        begun=Py_ssize_t,
        count=Py_ssize_t,
        entry=tuple,
        spare=ReplySlot,
    )
    cdef list _run(self, list commands)
    cdef _begin_slow_path(self, args, waiter)
    cdef _begin(self, command, local, args, waiter)
    @cython.locals(has_more=bint, limit=int64_t)
    cdef _update_is_full(self)
