# C types for buffers.py, which documents the fields.
cimport cython

from ringleader.services.objects.keys cimport KeyIndex
from ringleader.services.objects.pages cimport Pages

cdef class ItemWrites


@cython.final
cdef class TableBuffer:
    cdef readonly object name
    cdef readonly Pages pages
    cdef readonly KeyIndex index
    cdef readonly object head
    cdef readonly bint is_shared
    cdef object _rows
    cdef dict _items

    cpdef bytes item(self, number)
    cpdef add(self, ItemWrites writes)


@cython.final
cdef class ItemWrites:
    cdef readonly TableBuffer buffer
    cdef readonly dict items
    cdef readonly dict added
    cdef readonly dict gone
    cdef readonly object head
    cdef readonly Py_ssize_t size
