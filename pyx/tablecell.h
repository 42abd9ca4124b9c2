/* A list as the cell that readers take a ring's table from, without a lock. Item 0 is the table.
 *
 * Without a GIL, threads that count references to one table slow each other down several times
 * over. So a cell from rl_cell_new() also has a *pin* for each thread: a tuple that holds the table,
 * and whose references only that thread counts. A pin is used only while its table is item 0. */
#ifndef RL_TABLECELL_H
#define RL_TABLECELL_H

#include <Python.h>

#include "namecache.h"

#ifdef Py_GIL_DISABLED
enum { RL_FREE_THREADED = 1, RL_PINS = RL_NAME_SETS };
#else
enum { RL_FREE_THREADED = 0, RL_PINS = 0 };
#endif

static inline PyObject *rl_cell_new(PyObject *table) {
    PyObject *cell = PyList_New(1 + RL_PINS);
    for (Py_ssize_t i = 0; cell != NULL && i < 1 + RL_PINS; i++)
        PyList_SET_ITEM(cell, i, Py_NewRef(i == 0 ? table : Py_None));
    return cell;
}

/* Replace the table of a cell from rl_cell_new(), and drop the pins of the old one. */
static inline void rl_cell_put(PyObject *cell, PyObject *table) {
    for (Py_ssize_t i = 0; i < 1 + RL_PINS; i++)
        PyList_SetItem(cell, i, Py_NewRef(i == 0 ? table : Py_None));
}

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

/* The table that a pin holds, as a borrowed reference. With a GIL, a table is its own pin. */
static inline PyObject *rl_pinned(PyObject *pin) {
    return RL_FREE_THREADED ? PyTuple_GET_ITEM(pin, 0) : pin;
}

/* A new reference to a pin of the table in a cell from rl_cell_new(), or NULL with an exception. */
static inline PyObject *rl_cell_pin(PyObject *cell) {
#ifdef Py_GIL_DISABLED
    const Py_ssize_t own = 1 + (Py_ssize_t)rl_own_name_set();
    PyObject *pin = PyList_GetItemRef(cell, own);
    /* The list never changes its size, and the pin keeps its table's address from being reused. */
    const void *current = _Py_atomic_load_ptr_acquire(((PyListObject *)cell)->ob_item);
    if (RL_LIKELY(pin != Py_None && rl_pinned(pin) == current)) return pin;
    Py_DECREF(pin);
    if ((pin = PyTuple_New(1)) == NULL) return NULL;
    PyTuple_SET_ITEM(pin, 0, rl_cell_take(cell));
    PyList_SetItem(cell, own, Py_NewRef(pin));
    return pin;
#else
    return rl_cell_take(cell);
#endif
}

/* A new reference to a name from a table's tuple of names, or NULL with an exception. Without a
 * GIL, it is this thread's copy. */
static inline PyObject *rl_table_name(rl_name_cache *names, uint32_t at) {
    return RL_FREE_THREADED ? rl_name_at(names, at) : Py_NewRef(PyTuple_GET_ITEM(names->names, at));
}

/* A new list of the names at at[0], ..., at[count - 1]. */
static inline PyObject *rl_table_names(rl_name_cache *names, const uint32_t *at, Py_ssize_t count) {
    PyObject *list = PyList_New(count);
    for (Py_ssize_t i = 0; list != NULL && i < count; i++) {
        PyObject *name = rl_table_name(names, at[i]);
        PyList_SET_ITEM(list, i, name);
        if (name == NULL) Py_CLEAR(list);
    }
    return list;
}

/* Does the caller hold the only reference?  Without a GIL nobody can tell cheaply: say no. */
static inline int rl_sole_owner(PyObject *object) {
    return !RL_FREE_THREADED && Py_REFCNT(object) == 1;
}

#endif
