# C types for pages.py, which documents the fields.
cimport cython

cdef _replaced(page, list edited, dict edits)
@cython.locals(numbers=list, raws=list, at=Py_ssize_t)
cdef dict _edited(id, page, list edited, dict edits)
cpdef page_of(list numbers, list raws)
cdef dict _pages_of(id, list numbers, list raws)


@cython.final
cdef class Pages:
    cdef readonly bint has_directory
    cdef object _rows
    cdef object _name
    cdef list _root
    cdef dict _blocks
    cdef dict _all
    cdef tuple _last

    cdef list _block(self, number)
    @cython.locals(at=Py_ssize_t, block=Py_ssize_t, position=Py_ssize_t, ids=list)
    cpdef find(self, number)
    cpdef data(self, id)
    cpdef item(self, number)
    @cython.locals(found=dict, order=list)
    cdef dict _by_page(self, dict edits)
