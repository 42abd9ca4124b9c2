# C types for copies.py, which documents the fields.
cimport cython

from ringleader.services.objects.signatures cimport Signature


@cython.final
cdef class _LiveField:
    cdef readonly object field
    cdef object slot
    cdef object name
    cdef object key
    cdef tuple head
    cdef bint is_immutable
    cdef object scalar

    cdef compare(self, value, dict seen)
    @cython.locals(rows=dict, size=Py_ssize_t)
    cdef Py_ssize_t save(self, value, difference, dict edits) except -1


@cython.final
cdef class LiveCopy:
    cdef readonly object model
    cdef readonly object instance
    cdef readonly bint exists
    cdef readonly bint is_complete
    cdef readonly bint is_large
    cdef readonly bint is_valid
    cdef bint _is_custom
    cdef frozenset _declared
    cdef list _fields
    cdef dict _unsaved

    cdef _built(self)
    @cython.locals(live=_LiveField)
    cdef list _attributes(self)
    cdef bint _has_other_attributes(self) except -1
    @cython.locals(edits=dict)
    cpdef tuple command(self, name, Signature method, arguments)
    @cython.locals(running=dict)
    cpdef tuple invoke(self, name, Signature method, arguments)
    @cython.locals(live=_LiveField, values=list, at=Py_ssize_t, size=Py_ssize_t)
    cpdef dict save(self)
    @cython.locals(live=_LiveField)
    cpdef undo(self)
    @cython.locals(live=_LiveField)
    cpdef follow(self, edits)
