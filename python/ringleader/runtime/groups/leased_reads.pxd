# C types for leased_reads.py, which documents the fields.
cimport cython


@cython.final
cdef class LeasedReader:
    cdef object _replica, _machine, _budget, _driver, _core, _clock

    cpdef bint check(self, bint reads_clock=*) except -1
    cpdef get(self, key)
    cpdef count(self, Py_ssize_t hits, Py_ssize_t misses)


@cython.locals(reader=LeasedReader)
cpdef leased_reader(list replicas, Py_ssize_t number, bint is_first)
