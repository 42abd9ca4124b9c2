from cpython.ref cimport PyObject
from libc.stdint cimport uint32_t

from csrc.namecache cimport rl_name_cache

cdef extern from "tablecell.h":
    enum: RL_FREE_THREADED
    list rl_cell_new(object table)
    void rl_cell_put(list cell, object table) noexcept
    object rl_cell_take(list cell)
    object rl_cell_pin(PyObject *cell)  # Cython would count a reference to a `list`
    PyObject *rl_pinned(object pin) noexcept
    object rl_table_name(rl_name_cache *names, uint32_t at)
    list rl_table_names(rl_name_cache *names, const uint32_t *at, Py_ssize_t count)
    bint rl_sole_owner(object o) noexcept
