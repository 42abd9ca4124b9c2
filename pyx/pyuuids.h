/* The bytes of `uuid.UUID` objects. Their property `bytes` is Python code, and much slower. */
#ifndef RL_PYUUIDS_H
#define RL_PYUUIDS_H

#include <Python.h>

#include "uuids.h"

/* Write an int as 16 big-endian bytes. Returns 1, 0 if it does not fit, or -1 with an exception. */
static inline int rl_uuid_of_int(PyObject *value, uint8_t *out) {
    PyLongExport number;
    if (PyLong_Export(value, &number) < 0) return -1;
    uint64_t low = (uint64_t)number.value, high = 0;
    int fits = number.value >= 0;
    if (number.digits != NULL) { /* it needs at least 64 bits, and so three digits of 30 */
        const uint32_t *digits = (const uint32_t *)number.digits;
        const uint64_t fourth = number.ndigits > 3 ? digits[3] : 0;
        const uint64_t fifth = number.ndigits > 4 ? digits[4] : 0;
        fits = !number.negative && number.ndigits <= 5 && fifth < 256;
        low = digits[0] | (uint64_t)digits[1] << 30 | (uint64_t)digits[2] << 60;
        high = digits[2] >> 4 | fourth << 26 | fifth << 56;
        PyLong_FreeExport(&number);
    }
    rl_store64(out, rl_swap64(high));
    rl_store64(out + 8, rl_swap64(low));
    return fits;
}

/* Write the bytes of a list that no other thread has. `slot` is the attribute `int` of the class
 * `kind`. Returns 1, 0 unless all are valid and exactly of that class, or -1 with an exception. */
static int rl_uuids_pack(PyObject *items, PyObject *kind, PyObject *slot, uint8_t *out) {
    const PyLongLayout *layout = PyLong_GetNativeLayout();
    if (!Py_IS_TYPE(slot, &PyMemberDescr_Type)) return 0; /* so no Python code runs */
    if (layout->bits_per_digit != 30 || layout->digit_size != 4 || layout->digits_order != -1)
        return 0;
    int fits = 1;
    for (Py_ssize_t i = 0; fits == 1 && i < PyList_GET_SIZE(items); i++, out += RL_UUID_BYTES) {
        PyObject *key = PyList_GET_ITEM(items, i);
        if (!Py_IS_TYPE(key, (PyTypeObject *)kind)) return 0;
        PyObject *value = PyMemberDescr_Type.tp_descr_get(slot, key, kind);
        if (value == NULL) return -1;
        fits = PyLong_CheckExact(value) ? rl_uuid_of_int(value, out) : 0;
        Py_DECREF(value);
    }
    return fits;
}

#endif
