# C types for reader.py, which documents the fields.
cimport cython


cdef class FrameReader:
    cdef object _layouts
    cdef object _names
    cdef Py_ssize_t _bytes_max
    cdef readonly object _buffer
    cdef object _view
    cdef readonly Py_ssize_t _start
    cdef readonly Py_ssize_t _end
    cdef Py_ssize_t _wanted

    @cython.locals(start=Py_ssize_t, have=Py_ssize_t, after=Py_ssize_t)
    cpdef next(self)
    cdef _reset(self)
    cdef _make_room(self)
