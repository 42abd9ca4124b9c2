# C types for fields.py, which documents the fields.
cimport cython

from ringleader.services.objects.cache cimport Loan
from ringleader.services.objects.tables cimport StoredTable, table_of


@cython.final
cdef class Fields:
    cdef readonly object rows
    cdef readonly bint saves
    cdef public bint compares
    cdef public bint is_lazy
    cdef public dict reused
    cdef readonly object problem
    cdef public object savepoints
    cdef readonly Py_ssize_t opened
    cdef public object field
    cdef public dict edits
    cdef public dict buffers
    cdef readonly dict flushed
    cdef readonly list writes
    cdef bint _has_ended
    cdef object _seen
    cdef tuple _unchanged
    cdef Loan _loan
    cdef dict _sources
    cdef dict _nested
    cdef list _containers
    cdef list _tables
    cdef list _exposed

    @cython.locals(loan=Loan, exposed=list, table=StoredTable)
    cpdef close(self)
    cpdef decode(self, data)
    cpdef load(self, slot)
    cdef tuple _open(self, name, codec)
    cpdef begin_saving(self, dict edits)
    cpdef save(self, slot, value)
    cpdef dict changes(self)
