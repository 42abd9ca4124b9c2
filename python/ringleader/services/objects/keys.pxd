# C types for keys.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cpdef hash_of(key)
cpdef dict hashes_of(dict keys)


@cython.final
cdef class KeyIndex:
    cdef readonly int64_t size
    cdef public int64_t duplicates
    cdef readonly bint is_stored
    cdef readonly bint is_usable
    cdef object _rows
    cdef object _name
    cdef object _scheme
    cdef int64_t _count
    cdef int64_t _stored_count
    cdef dict _buckets
    cdef set _changed

    @cython.locals(mask=int64_t, address=int64_t)
    cdef int64_t _address(self, int64_t hash) except -1
    cdef list _bucket(self, address)
    @cython.locals(hashes=list, numbers=list, at=Py_ssize_t)
    cpdef list candidates(self, hash)
    cpdef add(self, dict hashes)
    @cython.locals(hashes=list, numbers=list)
    cpdef remove(self, hash, number)
    @cython.locals(hashes=list, numbers=list)
    cdef _put(self, hash, number)
    cdef _spread(self, address)
