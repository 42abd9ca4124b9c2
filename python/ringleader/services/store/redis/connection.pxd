# C types for connection.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.services.store.redis.session cimport RedisSession
from ringleader.services.store.redis.stats cimport CommandStats
from ringleader.services.store.redis.turn cimport TurnBudget

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t SERVING, _RECEIPT_BYTES

cdef bint _begins_with_get(bytes data) except -1


@cython.final
cdef class WriteBatch:
    cdef object _call_soon
    cdef TurnBudget _turn
    cdef list _connections
    cdef int64_t _last_id

    cdef bint add(self, connection, int64_t session_id) except -1
    @cython.locals(connection=RedisConnection)
    cpdef _write(self)


@cython.final
cdef class RedisConnection:
    cdef public RedisSession session
    cdef public bint uses_sentinel
    cdef public object _transport
    cdef object _server
    cdef object _closer
    cdef object _state
    cdef CommandStats _stats
    cdef TurnBudget _turn
    cdef WriteBatch _writes
    cdef list _woken
    cdef object _deferred
    cdef bint _is_paused
    cdef bint _ends_with_reply, _was_sending
    cdef bint _has_left
    cdef double _read_since_s
    cdef double _served_s
    cdef bint _last_get_waited
    cdef bint _waits
    cdef bint _has_waited
    cdef double _since_s
    cdef double _partial_s
    cdef int64_t _partial_count
    cdef int64_t _stalled_bytes
    cdef double _stalled_s

    @cython.locals(turn=TurnBudget, size=int64_t, untimed_bytes=int64_t, is_at_gate=bint, is_timed=bint, is_get=bint, may_defer=bint, may_wait=bint)
    cpdef data_received(self, data)
    cdef _receive_deferred(self, dict leases)
    cpdef _wake(self, RedisSession session)
    cpdef write_replies(self)
    cdef _resume(self)
    cdef _update_transport(self, RedisSession session)
    cdef _wait_for_turn(self, RedisSession session)
    cdef _close(self, transport)
    cdef _toggle_reading(self, transport)
    cdef _evict(self, RedisSession session, waiting_bytes)
    cdef _fail(self, error)
    cdef _time_out(self, RedisSession session, transport, last_reply)
