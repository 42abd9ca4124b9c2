# C types for signatures.py, which documents the fields.


cdef class Signature:
    cdef readonly object name
    cdef readonly bint is_command
    cdef readonly bint is_atomic
    cdef readonly dict defaults
    cdef public object coded
    cdef readonly object function
    cdef readonly object deadline_s
    cdef readonly object exceptions
    cdef readonly object where
    cdef readonly object types
    cdef readonly object returns
    cdef readonly object invoke
    cdef public object description
    cdef public object fingerprint
    cdef public object arguments
    cdef public object encode_result
    cdef public object check_result
    cdef public object fallback
    cdef public double fallback_until_s
    cdef public object _decode_value
    cdef readonly object _signature
    cdef list _keywords
    cdef Py_ssize_t _positional

    cpdef read_arguments(self, data)
    cpdef write_result(self, value)
    cpdef pack_all(self, args)
