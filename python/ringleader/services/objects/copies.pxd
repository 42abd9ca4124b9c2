# C types for copies.py, which documents the fields.
cimport cython

from ringleader.services.objects.fields cimport Fields
from ringleader.services.objects.signatures cimport Signature


@cython.final
cdef class LiveCopy:
    cdef readonly object model
    cdef readonly object name
    cdef public dict alarms
    cdef public object alarm_rows
    cdef public dict buffers
    cdef readonly dict flushed
    cdef readonly list writes
    cdef object _base
    cdef object _loan
    cdef bint _only_reads
    cdef dict _edits
    cdef Fields _fields
    cdef object _initial
    cdef readonly bint has_run
    cdef readonly bint is_unreadable
    cdef object _state
    cdef object _savepoints
    cdef dict _watched
    cdef object _inner
    cdef object _undo_problem
    cdef object _guard
    cdef bint _is_running
    cdef readonly bint is_command
    cdef list _is_loaded
    cdef object _rows
    cdef dict _sealed
    cdef object _lock
    cdef list _slots

    cdef _begin(self, dict attributes)
    @cython.locals(fields=Fields)
    cdef _end(self)
    cdef _lent(self)
    cdef Fields _stored(self)
    cdef _row(self, row)
    cdef read(self, Py_ssize_t at, dict attributes)
    cpdef load(self, Py_ssize_t at, dict attributes)
    @cython.locals(copy=LiveCopy)
    cpdef tuple call(self, Signature method, arguments, guard=*)
    cdef bint _must_repeat(self) except -1
    @cython.locals(copy=LiveCopy)
    cdef LiveCopy _next_copy(self, alarms)
    cdef tuple _attempt(self, Signature method, arguments)
    cdef tuple _call(self, Signature method, arguments)
    @cython.locals(running=dict, attributes=dict, has_raised=bint, is_checked=bint)
    cdef tuple _run(self, Signature method, arguments)
    @cython.locals(at=Py_ssize_t)
    cdef str _change(self, instance, dict attributes, before)
    cdef tuple _result(self, Signature method, value)
    @cython.locals(edits=dict, at=Py_ssize_t, found=Py_ssize_t, size=Py_ssize_t, fields=Fields)
    cdef dict _save(self, instance, dict attributes)


@cython.final
cdef class _Loader:
    cdef object _cls
    cdef object _name
    cdef Py_ssize_t _at

    @cython.locals(copy=LiveCopy)
    cdef _load(self, instance)
