from libc.stdint cimport uint32_t

cdef extern from "tablecell.h":
    object rl_cell_take(list cell)
    bint rl_sole_owner(object o) noexcept
    list rl_names_at(tuple names, const uint32_t *at, Py_ssize_t count)
