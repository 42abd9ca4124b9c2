# C types for pipelines.py, which documents the fields.
cimport cython


@cython.locals(writes=list, write=list, name=bytes)
cpdef list unpack_commands(list args, find)
@cython.locals(at=Py_ssize_t)
cpdef deliver(waiters, list answers, dict failed)


@cython.final
cdef class ServedPipeline:
    cdef object request
    cdef object respond
    cdef Py_ssize_t missing_count
    cdef list replies
    cdef list failures

    cdef finish(self)


@cython.final
cdef class PipelineWaiter:
    cdef ServedPipeline _pipeline
    cdef Py_ssize_t _at
