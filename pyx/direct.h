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
} rl_column_calls;

typedef struct rl_table_calls {
    PyTypeObject *type; /* of `table` below; only a snapshot may have a subtype */
    /* out[lo:hi] = the positions of the owners of keys [lo, hi). Returns 1, or 0 if a key cannot be
     * decoded (scratch->error says why) or no node has a positive weight. May release the GIL. */
    int (*owners)(PyObject *table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi,
                  rl_scratch *scratch);
    /* The name of the node at `position`: a new reference, or NULL with an exception. */
    PyObject *(*name)(PyObject *table, uint32_t position);
} rl_table_calls;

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
