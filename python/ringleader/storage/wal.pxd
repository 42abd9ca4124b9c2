# C types for wal.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

# The alias leaves the name `GroupLog` to the import in wal.py, which exports it.
from ringleader.storage.group_log cimport GroupLog as Group, _Item


cdef class Wal:
    cdef dict __dict__
    cdef object __weakref__
    cdef public object disk
    cdef public object identity
    cdef public object failed
    cdef public object on_failure
    cdef public object on_pressure
    cdef public int64_t batch_count
    cdef public int64_t written_bytes
    cdef public bint _shared
    cdef public bint _has_begun
    cdef public bint _manual
    cdef public object _segment_bytes_max
    cdef public object _segments_max
    cdef public bint _loaded
    cdef public object _sequence
    cdef public object _durable
    cdef public bint _unmarked
    cdef public object _watermarks
    cdef public int64_t _unsynced_batches
    cdef public bint _owes_watermark
    cdef public list _segments
    cdef public dict _checkpoints
    cdef public object _segment_name
    cdef public int64_t _segment_bytes
    cdef public object _segment_bytes_full
    cdef public object _version
    cdef public object _next_file
    cdef public dict _groups
    cdef public dict _waiting
    cdef public bint _busy
    cdef public list _batch
    cdef public int64_t _syncs
    cdef public int64_t _installing
    cdef public bint _marking
    cdef public int64_t _saving
    cdef public object _unsaved
    cdef public list _garbage
    cdef public bint _untidy
    cdef public set _pressed
    cdef public object _raised
    cdef public int64_t _steps

    cpdef _check_usable(self)
    cpdef _pump(self)
    cdef _step(self, step)
    cdef _raise_late(self)
    @cython.locals(group=Group, item=_Item)
    cdef _call_back(self, list batch)
    @cython.locals(group=Group, waiting=dict)
    cpdef _begin_batch(self)
    @cython.locals(group=Group, item=_Item, batch=list)
    cpdef _finish(self)
    @cython.locals(group=Group, item=_Item, batch=list)
    cdef _write(self)
    cdef _finish_empty(self)
    cdef bint _begin_segment(self, list parts, version) except -1
    cpdef _append(self, list parts)
