# C types for wal.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

# The alias leaves the name `GroupLog` to the import in wal.py, which exports it.
from ringleader.storage.group_log cimport GroupLog as Group, _Item

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t WAL_JOIN_BYTES_MAX, WAL_WATERMARK_BATCHES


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
    cdef public bint _resumes
    cdef public bint _owes_checkpoint
    cdef public object _segment_bytes_max
    cdef public object segments_max
    cdef public bint _loaded
    cdef public int64_t _sequence
    cdef public int64_t _durable
    cdef public bint _unmarked
    cdef public object _watermarks
    cdef public int64_t _unsynced_batches
    cdef public bint _owes_watermark
    cdef public list _segments
    cdef public dict _checkpoints
    cdef public object _segment_name
    cdef public int64_t _segment_bytes
    cdef public double _segment_bytes_full
    cdef public int64_t _version
    cdef public object _next_file
    cdef public dict _groups
    cdef public dict waiting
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
    cdef _advance(self, bint is_synced)
    cdef _raise_late(self)
    @cython.locals(item=_Item)
    cdef _call_back(self, list batch)
    @cython.locals(group=Group, groups=list)
    cdef _begin_batch(self)
    @cython.locals(item=_Item, batch=list, witnessed=int64_t)
    cdef _finish(self)
    cdef _write_watermark(self, after)
    @cython.locals(
        item=_Item,
        batch=list,
        version=int64_t,
        has_records=bint,
        is_new=bint,
        is_marked=bint,
        has_names=bint,
    )
    cdef _write(self)
    cdef _finish_empty(self)
    cdef bint _begin_segment(self, list parts, int64_t version) except -1
    @cython.locals(size=int64_t)
    cpdef _append(self, list parts)
