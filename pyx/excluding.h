/* The two quick ways to answer a lookup with `exclude`. placement/exclusion.py has all others. */
#ifndef RL_EXCLUDING_H
#define RL_EXCLUDING_H

#include "tablecell.h"

/* A table's cell `recent_exclusion` holds None, or the last `Exclusion` and its table.
 * In that pair, None stands for the table `own`, which must not refer to itself.
 * Returns a new reference to that table if it is that of `exclude`, or else to None. */
static inline PyObject *rl_prepared_table(PyObject *cell, PyObject *exclude, PyObject *own) {
    PyObject *recent = rl_cell_take(cell);
    if (recent == NULL) return NULL;
    const int fits = PyTuple_CheckExact(recent) && PyTuple_GET_SIZE(recent) == 2 &&
                     PyTuple_GET_ITEM(recent, 0) == exclude;
    PyObject *table = fits ? PyTuple_GET_ITEM(recent, 1) : Py_None;
    table = Py_NewRef(fits && table == Py_None ? own : table);
    Py_DECREF(recent);
    return table;
}

/* 1 if `exclude` is a built-in collection of plain str without `name`, else 0; -1 on an error. */
static int rl_surely_lacks(PyObject *exclude, PyObject *name) {
    if (!PyAnySet_CheckExact(exclude) && !PyList_CheckExact(exclude) &&
        !PyTuple_CheckExact(exclude))
        return 0;
    PyObject *items = PyObject_GetIter(exclude), *item;
    if (items == NULL) return -1;
    int are_names = 1;
    while (are_names && (item = PyIter_Next(items)) != NULL) {
        are_names = PyUnicode_CheckExact(item);
        Py_DECREF(item);
    }
    Py_DECREF(items);
    if (PyErr_Occurred()) return -1;
    if (!are_names) return 0;
    const int has = PySequence_Contains(exclude, name);
    return has < 0 ? -1 : !has;
}

#endif
