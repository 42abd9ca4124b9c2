# C types for jobs.py, which documents the fields.
cimport cython

from ringleader.services.objects.buffers cimport ItemWrites
from ringleader.services.objects.copies cimport LiveCopy
from ringleader.services.objects.guard cimport Guard, MethodCounters
from ringleader.services.objects.signatures cimport Signature


@cython.final
cdef class CommandJob:
    cdef readonly object id
    cdef readonly list runs
    cdef readonly Py_ssize_t done
    cdef readonly dict changes
    cdef readonly list indexing
    cdef readonly object claim
    cdef object _machine
    cdef object _draft
    cdef readonly object alarms
    cdef readonly list failures
    cdef Py_ssize_t _alarms_done
    cdef bint _may_have_alarms
    cdef dict _views
    cdef dict _buffers
    cdef object _kept_up
    cdef dict _forms
    cdef object _counted
    cdef MethodCounters _counters
    cdef object _newest_claim
    cdef list _ahead
    cdef Py_ssize_t _position
    cdef Py_ssize_t _size
    cdef double _seconds
    cdef object _stopped

    cdef bint _is_full(self) except -1
    @cython.locals(stored=dict, new=dict, replies=list)
    cdef _run_calls(self, run, session, Guard guard, context)
    cdef tuple _find(self, fingerprint)
    @cython.locals(copy=LiveCopy, edits=dict, ticket=tuple, seconds=double, writes=ItemWrites)
    cdef tuple _run_command(self, model, Signature method, name, arguments, Guard guard, alarm)
    cdef _keep_up(self, model, tuple key, view)
    cdef _view(self, tuple key)
    @cython.locals(earlier=tuple, merged=dict)
    cdef _record(self, tuple key, bint is_new, dict edits)
