/* The quick ways to answer a lookup with `exclude` or a policy. Python has all others, and makes
 * what the cells hold (placement/exclusion.py, placement/policies.py).
 *
 * Another thread may change `exclude` at any time. With a GIL, it cannot do so while no Python code
 * runs. Without one, a collection that can change is copied or compared in one step. */
#ifndef RL_EXCLUDING_H
#define RL_EXCLUDING_H

#include "tablecell.h"

/* So few names are read again in each call. A larger frozen set is known by its identity alone, and
 * Python then keeps it in place of its equal. */
#define RL_FEW_NAMES_MAX 8

static inline int rl_is_dict_or_keys(PyObject *exclude) {
    return PyDict_CheckExact(exclude) || Py_IS_TYPE(exclude, &PyDictKeys_Type);
}

/* The next item of a set that nobody changes, borrowed, or NULL after the last. *at begins as 0.
 * An iterator would cost as much as a lookup. */
static inline PyObject *rl_set_next(PyObject *set, Py_ssize_t *at) {
    while (*at <= ((PySetObject *)set)->mask) {
        const setentry *entry = ((PySetObject *)set)->table + (*at)++;
        if (entry->key != NULL && entry->hash != -1) return entry->key; /* -1: it was removed */
    }
    return NULL;
}

static inline int rl_is_built_in(PyObject *exclude) {
    return PyAnySet_CheckExact(exclude) || PyList_CheckExact(exclude) ||
           PyTuple_CheckExact(exclude) || rl_is_dict_or_keys(exclude);
}

/* 1 if `exclude` is a built-in collection of plain str without `name`, else 0; -1 on an error. */
static int rl_surely_lacks(PyObject *exclude, PyObject *name) {
    if (!rl_is_built_in(exclude)) return 0;
    PyObject *items = PySequence_List(exclude); /* in one step */
    if (items == NULL) return -1;
    const Py_hash_t hash = PyUnicode_Type.tp_hash(name);
    int lacks = 1;
    for (Py_ssize_t at = 0; lacks && at < PyList_GET_SIZE(items); at++) {
        PyObject *item = PyList_GET_ITEM(items, at);
        lacks = PyUnicode_CheckExact(item) && PyUnicode_Type.tp_hash(item) != hash;
    }
    Py_DECREF(items);
    return lacks;
}

/* The plain str of a small built-in collection. Searching them costs less than asking it. */
typedef struct rl_few_names {
    Py_ssize_t count;
    PyObject *names[RL_FEW_NAMES_MAX]; /* strong references */
    Py_hash_t hashes[RL_FEW_NAMES_MAX];
} rl_few_names;

static inline void rl_few_names_free(rl_few_names *few) {
    while (few->count > 0) Py_DECREF(few->names[--few->count]);
}

/* Returns 1 and fills `few` if `exclude` is a built-in collection of at most `count_max` <=
 * RL_FEW_NAMES_MAX plain str. Otherwise it returns 0, or -1 on an error, and `few` is empty. */
static inline int rl_few_names_of(rl_few_names *few, PyObject *exclude, Py_ssize_t count_max) {
    few->count = 0;
    if (PyFrozenSet_CheckExact(exclude) && PySet_GET_SIZE(exclude) > count_max) return 0;
    if (!rl_is_built_in(exclude) || PyObject_Size(exclude) > count_max) return 0;
    const int is_keys = !RL_FREE_THREADED && rl_is_dict_or_keys(exclude);
    PyObject *source = is_keys            ? PyObject_GetIter(exclude)
                       : RL_FREE_THREADED ? PySequence_List(exclude)
                                          : Py_NewRef(exclude);
    if (source == NULL) return -1;
    /* An allocation may have run the garbage collector, and so another thread. */
    const Py_ssize_t count = PyObject_Size(is_keys ? exclude : source);
    int fits = count <= count_max;
    for (Py_ssize_t at = 0; fits && few->count < count;) {
        PyObject *item;
        if (is_keys) {
            item = PyIter_Next(source);
        } else if (PyAnySet_CheckExact(source)) {
            item = Py_XNewRef(rl_set_next(source, &at));
        } else {
            item = Py_NewRef(PySequence_Fast_ITEMS(source)[at++]);
        }
        if (item != NULL) few->names[few->count++] = item;
        fits = item != NULL && PyUnicode_CheckExact(item);
        if (fits) few->hashes[few->count - 1] = PyUnicode_Type.tp_hash(item);
    }
    Py_DECREF(source);
    if (fits) return 1;
    rl_few_names_free(few);
    return PyErr_Occurred() ? -1 : 0;
}

/* Whether the str `name` is one of them. */
static inline int rl_few_names_have(const rl_few_names *few, PyObject *name) {
    const Py_hash_t hash = PyUnicode_Type.tp_hash(name);
    for (Py_ssize_t at = 0; at < few->count; at++) {
        PyObject *other = few->names[at];
        if (few->hashes[at] == hash && (other == name || PyUnicode_Compare(other, name) == 0))
            return 1;
    }
    return 0;
}

/* A retry's set changes from call to call, and searching its names costs less than making a table.
 * The frozen set of a failed zone comes again and again, and a table that skips its nodes is found
 * without reading any name. So many calls in a row tell the two apart. They take about as long as
 * making that table. */
#define RL_STREAK_CALLS 256

/* The last frozen set of a few names, and how often it has come in a row. Threads may race for it,
 * because it only chooses between two ways to the same answer. */
typedef struct rl_streak {
    uintptr_t address; /* the next retry's set may have the same one, but hardly the same hash */
    Py_hash_t hash;
    uint32_t calls;
} rl_streak;

/* Count a call. Returns whether `exclude` is a frozen set of a few names that keeps coming, or -1
 * on an error. One name is found as fast without a table. */
static inline int rl_keeps_coming(rl_streak *streak, PyObject *exclude) {
    if (!PyFrozenSet_CheckExact(exclude)) return 0;
    if (PySet_GET_SIZE(exclude) < 2 || PySet_GET_SIZE(exclude) > RL_FEW_NAMES_MAX) return 0;
    const Py_hash_t hash = PyObject_Hash(exclude);
    if (hash == -1) return -1;
    if ((uintptr_t)exclude != streak->address || hash != streak->hash)
        *streak = (rl_streak){(uintptr_t)exclude, hash, 0};
    if (streak->calls >= RL_STREAK_CALLS) return 1;
    streak->calls++;
    return 0;
}

/* Whether a dict, or the view of its keys, has exactly the `names`; -1 on an error. */
static int rl_has_just_keys(PyObject *keys, PyObject *names) {
    if (PyObject_Size(keys) != PySet_GET_SIZE(names)) return 0;
    if (RL_FREE_THREADED) {
        PyObject *listed = PySequence_List(keys);
        PyObject *given = listed == NULL ? NULL : PyFrozenSet_New(listed);
        const int is_equal = given == NULL ? -1 : PyObject_RichCompareBool(given, names, Py_EQ);
        Py_XDECREF(listed);
        Py_XDECREF(given);
        return is_equal;
    }
    int has = 1;
    Py_ssize_t at = 0;
    for (Py_ssize_t left = PySet_GET_SIZE(names); has == 1 && left > 0; left--) {
        PyObject *name = rl_set_next(names, &at);
        has = PyUnicode_CheckExact(name) ? PySequence_Contains(keys, name) : 0;
    }
    return has;
}

/* Whether `exclude` is a built-in collection of exactly the `names`; -1 on an error. */
static int rl_has_just(PyObject *exclude, PyObject *names) {
    const Py_ssize_t size = PySet_GET_SIZE(names);
    if (PySet_CheckExact(exclude) || (PyFrozenSet_CheckExact(exclude) && size <= RL_FEW_NAMES_MAX))
        return PySet_Size(exclude) == size ? PyObject_RichCompareBool(exclude, names, Py_EQ) : 0;
    if (rl_is_dict_or_keys(exclude)) return rl_has_just_keys(exclude, names);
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

/* A table's cells `prepared` and `skipping` hold a tuple of pairs: a frozen set of names, and the
 * table without them. There, None stands for the table `own`, which must not refer to itself.
 * Returns a new reference to the table for `exclude`, or else to None. */
RL_INLINE PyObject *rl_prepared_table(PyObject *cell, PyObject *exclude, PyObject *own) {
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

/* The same, if the cell has this very set. */
static inline PyObject *rl_table_of_same(PyObject *cell, PyObject *exclude, PyObject *own) {
    PyObject *pairs = rl_cell_take(cell), *table = Py_None;
    if (pairs == NULL) return NULL;
    for (Py_ssize_t at = 0; table == Py_None && at < PyTuple_GET_SIZE(pairs); at++) {
        PyObject *pair = PyTuple_GET_ITEM(pairs, at);
        if (PyTuple_GET_ITEM(pair, 0) == exclude)
            table = PyTuple_GET_ITEM(pair, 1) == Py_None ? own : PyTuple_GET_ITEM(pair, 1);
    }
    Py_INCREF(table);
    Py_DECREF(pairs);
    return table;
}

/* A table's cell `recent_policies` holds a tuple for each of the last policies: the policy, whether
 * the table has too few nodes for it, two methods of its kernel, and that kernel. They are found by
 * identity, because a policy hashes in Python, which would cost as much as the lookup. */
enum { RL_POLICY, RL_IS_SHORT, RL_NAMES, RL_HANDOFFS, RL_CHOOSER };
#define RL_RECENT_POLICIES_MAX 8 /* as limits.POLICIES_CACHED_MAX */

/* Put `policy` first among the tuples `all` of the cell, if the dict `policies` has its kernel.
 * Returns a new reference to its tuple, or else to None. */
static RL_NOINLINE PyObject *rl_note_policy(PyObject *cell, PyObject *all, PyObject *policies,
                                            PyObject *policy) {
    PyObject *kernel = PyNumber_Check(policy) ? NULL : PyObject_GetItem(policies, policy);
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

/* A new reference to one of the last three if it answers for `policy`, or else to None. */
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

#endif
