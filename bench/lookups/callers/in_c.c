/* A loop in a user's C extension, with one call of the C API for each key. */
#include <Python.h>
#include <ringleader.h>

/* Takes a snapshot, the addresses of the keys and of the results, and their number. */
static PyObject *place(PyObject *module, PyObject *args) {
    PyObject *taken;
    Py_ssize_t keys_at, out_at, count;
    if (!PyArg_ParseTuple(args, "Onnn", &taken, &keys_at, &out_at, &count)) return NULL;
    const uint64_t *keys = (const uint64_t *)keys_at;
    uint32_t *out = (uint32_t *)out_at;
    rl_snapshot *snapshot = ringleader->acquire(taken);
    if (snapshot == NULL) return NULL;
    for (Py_ssize_t i = 0, end = count; i < end; i++) out[i] = ringleader->owner_u64(snapshot, keys[i]);
    ringleader->release(snapshot);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {{"place", place, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "in_c", NULL, -1, methods};

PyMODINIT_FUNC PyInit_in_c(void) {
    return import_ringleader() < 0 ? NULL : PyModule_Create(&definition);
}
