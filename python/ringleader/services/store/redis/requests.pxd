# C types for requests.py, which documents the fields.
cimport cython

# Once compiled, these names are C variables and not module attributes.
cdef Py_ssize_t STORE_KEY_BYTES_MAX
cdef object _cut


@cython.final
cdef class RequestParser:
    cdef public object limits
    cdef public object error
    cdef public bint trusted
    cdef public bint large
    cdef public bint more
    cdef tuple _step_limits
    cdef bytearray _buffer
    cdef list _args
    cdef Py_ssize_t _missing
    cdef Py_ssize_t _bulk
    cdef Py_ssize_t _consumed
    cdef bint _skips

    cpdef Py_ssize_t count_buffered(self) except -1
    @cython.locals(end=Py_ssize_t, longest=Py_ssize_t)
    cpdef list feed(self, data)
    @cython.locals(size=Py_ssize_t, position=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t)
    cdef list _strict(self)
    cdef Py_ssize_t _take_arguments(self, Py_ssize_t position) except -1
    cdef list _finished(self)
    cdef _check_size(self)
    cdef _refuse(self, why, limit, most)
    cdef _array_length(self, digits)
    cdef _bulk_length(self, digits)


cdef _number(digits)
cdef tuple _line(buffer, position, end, too_long)
