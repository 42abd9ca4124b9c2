/* The functions that lookups.pyx calls in the kernels of columns and of tables. With few keys, calls
 * through Python would cost more than the lookups. Each kernel exports one struct, in the capsule
 * `_calls`. All functions need the GIL. */
#ifndef RL_DIRECT_H
#define RL_DIRECT_H

#include <Python.h>

#include "keys.h"

#define RL_COLUMN_CALLS_CAPSULE "ringleader.keys.calls"
#define RL_TABLE_CALLS_CAPSULE "ringleader.table.calls"

typedef struct rl_column_calls {
    /* A new `Column` of `keys`, or NULL with an exception. *view lives as long as the column. */
    PyObject *(*open)(PyObject *keys, const rl_keys **view);
    /* These two return 1 or 0, or -1 with an exception. */
    int (*has_ints)(PyObject *column);
    int (*overlaps)(PyObject *column, uintptr_t address, size_t nbytes);
    /* rl_hashes_by_spans(), whose code only the kernel of columns has. It needs no GIL. */
    size_t (*hashes)(const rl_keys *keys, size_t lo, size_t count, const rl_hashing *how,
                     rl_scratch *scratch);
} rl_column_calls;

typedef struct rl_table_calls {
    PyTypeObject *type; /* of `table` below. A chooser of replicas.pyx has only `replicas`. */
    /* out[lo:hi] = the positions of the owners of keys [lo, hi). Returns 1, or 0 if a key cannot be
     * decoded (scratch->error says why) or no node has a positive weight. May release the GIL.
     * It frees the memory of the scratch. */
    int (*owners)(PyObject *table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi,
                  rl_scratch *scratch);
    /* The same with `width` positions for each key, which the table can give. It returns -1 with
     * an exception if it fails for another reason. */
    int (*replicas)(PyObject *table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi,
                    size_t width, rl_scratch *scratch);
    /* The name of the node at `position`: a new reference, or NULL with an exception. */
    PyObject *(*name)(PyObject *table, uint32_t position);
} rl_table_calls;

/* A few keys of plain ASCII text, for which opening a `Column` would cost more than the lookups. */
#define RL_FEW_TEXTS_MAX 32
typedef struct rl_few_texts {
    rl_keys keys;
    rl_span spans[RL_FEW_TEXTS_MAX];
} rl_few_texts;

static inline size_t rl_few_texts_spans(const rl_keys *keys, size_t lo, size_t count, rl_span *out,
                                        rl_scratch *scratch) {
    for (size_t i = 0; i < count; i++) out[i] = ((const rl_few_texts *)keys)->spans[lo + i];
    return count;
}

/* Returns whether `keys`, exactly a list or a tuple, is such a column, and then fills `few`.
 * Its spans are borrowed, so no Python code may run while they are in use. */
static inline int rl_few_texts_init(rl_few_texts *few, PyObject *keys,
                                    const rl_column_calls *columns) {
#ifdef Py_GIL_DISABLED
    if (PyList_CheckExact(keys)) return 0; /* another thread may drop its items */
#endif
    const Py_ssize_t count = PySequence_Fast_GET_SIZE(keys);
    PyObject **items = PySequence_Fast_ITEMS(keys);
    if (count > RL_FEW_TEXTS_MAX) return 0;
    for (Py_ssize_t i = 0; i < count; i++) {
        if (!PyUnicode_CheckExact(items[i]) || !PyUnicode_IS_COMPACT_ASCII(items[i])) return 0;
        few->spans[i].data = (const uint8_t *)((PyASCIIObject *)items[i] + 1);
        few->spans[i].size = (size_t)PyUnicode_GET_LENGTH(items[i]);
    }
    few->keys = (rl_keys){.count = (size_t)count, .needs_gil = 1, .spans = rl_few_texts_spans,
                          .hashes = columns->hashes};
    return 1;
}

/* The decimal text of `number`, as a new str. */
static inline PyObject *rl_decimal(uint32_t number) {
    Py_ssize_t length = 1;
    for (uint32_t rest = number; rest >= 10; rest /= 10) length++;
    PyObject *text = PyUnicode_New(length, 127);
    if (text == NULL) return NULL;
    Py_UCS1 *digits = PyUnicode_1BYTE_DATA(text);
    for (; length > 0; number /= 10) digits[--length] = (Py_UCS1)('0' + number % 10);
    return text;
}

#endif
