# C types for client_state.py, which documents the fields.
from ringleader.services.store.redis.requests cimport RequestParser


cdef class ClientState:
    cdef public object state
    cdef public object id
    cdef public object address
    cdef public object local_address
    cdef public object origin
    cdef public object transaction
    cdef public object subscriber
    cdef public object watched
    cdef public object shards
    cdef public object created_s
    cdef public object last_s
    cdef public object last_command
    cdef public object name
    cdef public object library
    cdef public object library_version
    cdef public int protocol
    cdef public int database
    cdef public int watched_database
    cdef public Py_ssize_t watches_in_flight
    cdef public bint is_authenticated
    cdef public bint is_plain
    cdef public bint replying
    cdef public bint skips_next
    cdef public bint evictable
    cdef public bint touches
    cdef RequestParser _parser

    cdef _require_password(self)
