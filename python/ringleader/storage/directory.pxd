# C types for directory.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t


cdef class _File:
    cdef public object path
    cdef public bint is_log
    cdef public object fd
    cdef public int64_t end
    cdef public int64_t written
    cdef public int64_t size
    cdef public bint direct
    cdef public list parts
    cdef public bytes tail
    cdef public int64_t syncs
    cdef public bint wants_spare
    cdef public bint closes
    cdef public object then


cdef class Directory:
    cdef dict __dict__
    cdef object __weakref__
    cdef public object path
    cdef public object failed
    cdef public object observe
    cdef public int64_t _segment_bytes
    cdef public dict _files
    cdef public dict _jobs
    cdef public int64_t _token
    cdef public list _finished
    cdef public bint _is_frugal
    cdef public int64_t _synced_bytes
    cdef public bint _closed
    cdef public object _writer
    cdef public object _spares
    cdef public object _watermark

    @cython.locals(file=_File)
    cpdef append(self, name, data)
    @cython.locals(file=_File, parts=list)
    cpdef sync(self, name, done)
    @cython.locals(file=_File)
    cpdef write_watermark(self, data, after=*)
    @cython.locals(file=_File)
    cpdef make_room(self, name, int64_t count, int64_t headroom)
    @cython.locals(file=_File)
    cdef _deliver(self, token, number, nanoseconds)
    cdef _check_usable(self)
    cdef _submit(self, tuple job, fd, at, list parts, flush, lane, then=*)


cdef bytes _last(list parts, Py_ssize_t count)
