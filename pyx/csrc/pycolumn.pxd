from cpython.ref cimport PyObject
from libc.stddef cimport ptrdiff_t
from libc.stdint cimport uint32_t
from csrc.keys cimport rl_keys

cdef extern from "pycolumn.h":
    enum: RL_FREE_THREADED
    ctypedef struct rl_objects:
        rl_keys keys
        int keeps_nulls
        PyObject *pending
    int rl_objects_mark_nulls(const rl_objects *column, uint32_t *out, size_t width) noexcept
    void rl_objects_init(
        rl_objects *column, PyObject *list, const void *cells, size_t count, ptrdiff_t stride,
        Py_ssize_t first, PyObject *size_error,
    ) noexcept
    PyObject *rl_objects_pending(const rl_objects *column, PyObject *raised) noexcept
    const void *rl_tuple_cells(object keys) noexcept
    ctypedef struct rl_strings:
        rl_keys keys
    void rl_strings_init(
        rl_strings *column, object dtype, const void *cells, size_t count, ptrdiff_t stride
    ) noexcept
