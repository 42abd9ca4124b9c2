# C types for memory.py.
cimport cython

cdef int _SHARED_REFERENCES, _PADDING_BYTES, _HEADER_BYTES, _SHORT_BYTES
cdef int _LEAF, _CONTAINER, _DICT, _RING, _PROGRAM
cdef dict _KINDS

@cython.locals(total=Py_ssize_t, size=Py_ssize_t, kind=int, seen=set, containers=list, keys=list)
cpdef Py_ssize_t memory_of(list values, excluded=*) except -1
