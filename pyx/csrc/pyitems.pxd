# Direct access to Python's lists, tuples and bytes, without reference counting.
from cpython.ref cimport PyObject
from libc.stdint cimport uint8_t

cdef extern from *:
    """
    #ifdef Py_GIL_DISABLED
    #define RL_FREE_THREADED 1
    #else
    #define RL_FREE_THREADED 0
    #endif
    #define RL_LIST_ITEMS(list) (((PyListObject *)(list))->ob_item)
    #define RL_TUPLE_ITEMS(tuple) (((PyTupleObject *)(tuple))->ob_item)
    """
    bint RL_FREE_THREADED
    PyObject **RL_LIST_ITEMS(object items) noexcept
    PyObject **RL_TUPLE_ITEMS(object items) noexcept

cdef extern from "Python.h":
    unsigned long long PyLong_AsUnsignedLongLong(object number) noexcept
    Py_ssize_t PyList_GET_SIZE(object items) noexcept
    Py_ssize_t PyTuple_GET_SIZE(object items) noexcept
    PyObject *PyTuple_GET_ITEM(tuple items, Py_ssize_t at) noexcept
    void PyTuple_SET_ITEM(tuple items, Py_ssize_t at, object item) noexcept  # steals item
    Py_ssize_t rl_references "Py_REFCNT"(PyObject *item) noexcept
    bint rl_is_bytes "PyBytes_CheckExact"(PyObject *item) noexcept
    Py_ssize_t rl_bytes_size "PyBytes_GET_SIZE"(PyObject *item) noexcept
    const uint8_t *rl_bytes_data "(const uint8_t *)PyBytes_AS_STRING"(PyObject *item) noexcept
