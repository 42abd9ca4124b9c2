/* The quick ways to answer a lookup with `exclude` or a policy. Python has all others, and makes
 * what the cells hold (placement/exclusion.py, placement/policies.py). */
#ifndef RL_EXCLUDING_H
#define RL_EXCLUDING_H

#include "tablecell.h"

/* A larger frozen set is known by its identity alone. Python then keeps it in place of its equal. */
#define RL_FROZEN_COMPARED_MAX 8

/* Whether `exclude` is a built-in collection of exactly the `names`; -1 on an error. */
static int rl_has_just(PyObject *exclude, PyObject *names) {
    const Py_ssize_t size = PySet_GET_SIZE(names);
    if (PySet_CheckExact(exclude) ||
        (PyFrozenSet_CheckExact(exclude) && size <= RL_FROZEN_COMPARED_MAX))
        return PySet_Size(exclude) == size ? PyObject_RichCompareBool(exclude, names, Py_EQ) : 0;
    if (!(PyList_CheckExact(exclude) || PyTuple_CheckExact(exclude)) ||
        PySequence_Size(exclude) != size)
        return 0;
    /* Most lists of retries differ in their last name, and that is found without making a set. */
    PyObject *last = size == 0 ? NULL : PySequence_GetItem(exclude, size - 1);
    int is_equal = size == 0 ? 1 : last == NULL ? -1 : PySet_Contains(names, last);
    Py_XDECREF(last);
    if (is_equal == 1 && size > 1) {
        PyObject *given = PyFrozenSet_New(exclude);
        is_equal = given == NULL ? -1 : PyObject_RichCompareBool(given, names, Py_EQ);
        Py_XDECREF(given);
    }
    if (is_equal >= 0 || !PyErr_ExceptionMatches(PyExc_Exception)) return is_equal;
    PyErr_Clear(); /* Python says what is wrong with an item that has no hash. */
    return 0;
}

/* A table's cell `prepared` holds a tuple of pairs: a frozen set of names, and the table without
 * them. There, None stands for the table `own`, which must not refer to itself.
 * Returns a new reference to the table for `exclude`, or else to None. */
static inline PyObject *rl_prepared_table(PyObject *cell, PyObject *exclude, PyObject *own) {
    PyObject *pairs = rl_cell_take(cell), *table = Py_None;
    if (pairs == NULL) return NULL;
    int fits = 0;
    for (Py_ssize_t at = 0; !fits && at < PyTuple_GET_SIZE(pairs); at++) {
        PyObject *pair = PyTuple_GET_ITEM(pairs, at), *names = PyTuple_GET_ITEM(pair, 0);
        if ((fits = names == exclude ? 1 : rl_has_just(exclude, names)) == 1)
            table = PyTuple_GET_ITEM(pair, 1) == Py_None ? own : PyTuple_GET_ITEM(pair, 1);
    }
    table = fits < 0 ? NULL : Py_NewRef(table);
    Py_DECREF(pairs);
    return table;
}

/* A table's cell `recent_policies` holds a tuple for each of the last policies: the policy, whether
 * the table has too few nodes for it, and two methods of its kernel. They are found by identity,
 * because a policy hashes in Python, which would cost as much as the lookup. */
enum { RL_POLICY, RL_IS_SHORT, RL_NAMES, RL_HANDOFFS };
#define RL_RECENT_POLICIES_MAX 8 /* as limits.POLICIES_CACHED_MAX */

/* Put `policy` first among the tuples `all` of the cell, if the dict `policies` has its kernel.
 * Returns a new reference to its tuple, or else to None. */
static RL_NOINLINE PyObject *rl_note_policy(PyObject *cell, PyObject *all, PyObject *policies,
                                            PyObject *policy) {
    PyObject *kernel = PyIndex_Check(policy) ? NULL : PyObject_GetItem(policies, policy);
    if (kernel == NULL) { /* Python applies a new policy, and refuses what is none. */
        if (PyErr_Occurred() && !PyErr_ExceptionMatches(PyExc_Exception)) return NULL;
        PyErr_Clear();
        Py_RETURN_NONE;
    }
    PyObject *recent = PyObject_CallMethod(kernel, "recent", "(O)", policy);
    Py_DECREF(kernel);
    const Py_ssize_t kept = Py_MIN(PyTuple_GET_SIZE(all), RL_RECENT_POLICIES_MAX - 1);
    PyObject *newer = recent == NULL ? NULL : PyTuple_New(1 + kept);
    if (newer == NULL) {
        Py_XDECREF(recent);
        return NULL;
    }
    for (Py_ssize_t at = 0; at <= kept; at++)
        PyTuple_SET_ITEM(newer, at, Py_NewRef(at == 0 ? recent : PyTuple_GET_ITEM(all, at - 1)));
    PyList_SetItem(cell, 0, newer);
    return recent;
}

/* A new reference to one of these methods if it answers for `policy`, or else to None. */
static inline PyObject *rl_policy_method(PyObject *cell, PyObject *policies, PyObject *policy,
                                         int allows_fewer, int method) {
    PyObject *all = rl_cell_take(cell), *recent = NULL;
    if (all == NULL) return NULL;
    for (Py_ssize_t at = 0; recent == NULL && at < PyTuple_GET_SIZE(all); at++)
        if (PyTuple_GET_ITEM(PyTuple_GET_ITEM(all, at), RL_POLICY) == policy)
            recent = Py_NewRef(PyTuple_GET_ITEM(all, at));
    if (recent == NULL) recent = rl_note_policy(cell, all, policies, policy);
    Py_DECREF(all);
    if (recent == NULL || recent == Py_None) return recent;
    const int answers = allows_fewer || PyTuple_GET_ITEM(recent, RL_IS_SHORT) == Py_False;
    PyObject *found = Py_NewRef(answers ? PyTuple_GET_ITEM(recent, method) : Py_None);
    Py_DECREF(recent);
    return found;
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
