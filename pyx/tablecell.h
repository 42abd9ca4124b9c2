/* A one-item list as the cell that readers take a ring's table from, without a lock. */
#ifndef RL_TABLECELL_H
#define RL_TABLECELL_H

#include <Python.h>

/* A new reference to the cell's table. */
static inline PyObject *rl_cell_take(PyObject *cell) {
#ifdef Py_GIL_DISABLED
    return PyList_GetItemRef(cell, 0);
#else
    PyObject *table = PyList_GET_ITEM(cell, 0);
    Py_INCREF(table);
    return table;
#endif
}

/* A new list of names[at[0]], ..., names[at[count - 1]], from a table's tuple of names. */
static inline PyObject *rl_names_at(PyObject *names, const uint32_t *at, Py_ssize_t count) {
    PyObject *list = PyList_New(count);
    for (Py_ssize_t i = 0; list != NULL && i < count; i++)
        PyList_SET_ITEM(list, i, Py_NewRef(PyTuple_GET_ITEM(names, at[i])));
    return list;
}

/* Does the caller hold the only reference?  Without a GIL nobody can tell cheaply: say no. */
static inline int rl_sole_owner(PyObject *object) {
#ifdef Py_GIL_DISABLED
    (void)object;
    return 0;
#else
    return Py_REFCNT(object) == 1;
#endif
}

#endif
