# C types for group_log.py, which documents the fields.
from libc.stdint cimport int64_t


cdef class _Item:
    cdef public object ready
    cdef public object done
    cdef public object chunks
    cdef public object snapshot
    cdef public object saved


cdef class GroupLog:
    cdef dict __dict__
    cdef object __weakref__
    cdef public object wal
    cdef public object number
    cdef public object may_snapshot
    cdef public object _found
    cdef public bint _given
    cdef public list _live
    cdef public object _hard_state
    cdef public object _founding
    cdef public object _last_index
    cdef public object _last_term
    cdef public object _snapshot
    cdef public object _chunk
    cdef public object _received
    cdef public dict _aside
    cdef public object _next_aside
    cdef public object _snapshot_file
    cdef public int64_t _saving
    cdef public object _queue
    cdef public int64_t _pending
    cdef public object _prepared
    cdef public list _droppers

    cpdef _enqueue(self, _Item item)
    cpdef _take(self, list batch)
    cpdef _encode_item(self, list parts, _Item item, dict received)
    cdef _encode_block(self, list parts, block)


cdef bint _installs(_Item item) except -1
