/* A user's extension that calls every function of the C API. It is valid as C99 and as C++. */
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <pthread.h>
#include <ringleader.h>

static rl_snapshot *snapshot_at(PyObject *address) {
    return (rl_snapshot *)PyLong_AsVoidPtr(address);
}

static PyObject *list_of(const uint32_t *positions, size_t count) {
    PyObject *list = PyList_New((Py_ssize_t)count);
    for (size_t i = 0; list != NULL && i < count; i++)
        PyList_SetItem(list, (Py_ssize_t)i, PyLong_FromUnsignedLong(positions[i]));
    return list;
}

static PyObject *acquire(PyObject *module, PyObject *locator) {
    rl_snapshot *snapshot = ringleader->acquire(locator);
    return snapshot == NULL ? NULL : PyLong_FromVoidPtr(snapshot);
}

static PyObject *retain(PyObject *module, PyObject *address) {
    ringleader->retain(snapshot_at(address));
    Py_RETURN_NONE;
}

static void *release_there(void *snapshot) {
    ringleader->release((rl_snapshot *)snapshot);
    return NULL;
}

/* It releases in a thread that Python does not know. */
static PyObject *release(PyObject *module, PyObject *address) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, release_there, snapshot_at(address)) != 0)
        return PyErr_NoMemory();
    Py_BEGIN_ALLOW_THREADS
    pthread_join(thread, NULL);
    Py_END_ALLOW_THREADS
    Py_RETURN_NONE;
}

static rl_snapshot *kept;
static void release_kept(void) { ringleader->release(kept); }

/* It releases after the interpreter has ended, as a static object of C++ would. */
static PyObject *release_at_exit(PyObject *module, PyObject *address) {
    kept = snapshot_at(address);
    atexit(release_kept);
    Py_RETURN_NONE;
}

static PyObject *nodes(PyObject *module, PyObject *address) {
    const rl_snapshot *snapshot = snapshot_at(address);
    return Py_BuildValue("IN", ringleader->node_count(snapshot), ringleader->names(snapshot));
}

enum { KEYS_MAX = 2048 };

/* Takes a list of keys, and 'u', 'i' or 'b' for their kind. Returns their owners one by one, their
 * owners in one call, and the `wanted` replicas of the last key. */
static PyObject *look_up(PyObject *module, PyObject *args) {
    static uint64_t words[KEYS_MAX];
    static const char *texts[KEYS_MAX];
    static size_t sizes[KEYS_MAX];
    static uint32_t single[KEYS_MAX], together[KEYS_MAX], replicas[KEYS_MAX];
    PyObject *address, *keys;
    int kind;
    Py_ssize_t wanted;
    if (!PyArg_ParseTuple(args, "OCO!n", &address, &kind, &PyList_Type, &keys, &wanted)) return NULL;
    const rl_snapshot *snapshot = snapshot_at(address);
    size_t count = (size_t)PyList_Size(keys), last = count - 1, found;
    if (last >= KEYS_MAX || wanted > KEYS_MAX) return PyErr_Format(PyExc_ValueError, "bad count");
    for (size_t i = 0; i < count; i++) {
        PyObject *key = PyList_GetItem(keys, (Py_ssize_t)i);
        if (kind == 'b') {
            texts[i] = PyBytes_AsString(key);
            sizes[i] = (size_t)PyBytes_Size(key);
        } else {
            words[i] = PyLong_AsUnsignedLongLongMask(key);
        }
        if (PyErr_Occurred()) return NULL;
    }
    Py_BEGIN_ALLOW_THREADS
    if (kind == 'b') {
        for (size_t i = 0; i < count; i++)
            single[i] = ringleader->owner_bytes(snapshot, texts[i], sizes[i]);
        ringleader->owners_bytes(snapshot, texts, sizes, count, together);
        found = ringleader->replicas_bytes(snapshot, texts[last], sizes[last], wanted, replicas);
    } else if (kind == 'u') {
        for (size_t i = 0; i < count; i++) single[i] = ringleader->owner_u64(snapshot, words[i]);
        ringleader->owners_u64(snapshot, words, count, together);
        found = ringleader->replicas_u64(snapshot, words[last], wanted, replicas);
    } else {
        const int64_t *numbers = (const int64_t *)words;
        for (size_t i = 0; i < count; i++) single[i] = ringleader->owner_i64(snapshot, numbers[i]);
        ringleader->owners_i64(snapshot, numbers, count, together);
        found = ringleader->replicas_i64(snapshot, numbers[last], wanted, replicas);
    }
    Py_END_ALLOW_THREADS
    return Py_BuildValue("NNN", list_of(single, count), list_of(together, count),
                         list_of(replicas, found));
}

static PyMethodDef methods[] = {
    {"acquire", acquire, METH_O, NULL},
    {"retain", retain, METH_O, NULL},
    {"release", release, METH_O, NULL},
    {"release_at_exit", release_at_exit, METH_O, NULL},
    {"nodes", nodes, METH_O, NULL},
    {"look_up", look_up, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};
static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "user", NULL, -1, methods, NULL, NULL, NULL, NULL,
};

PyMODINIT_FUNC PyInit_user(void) {
    if (import_ringleader() < 0) return NULL;
    PyObject *module = PyModule_Create(&definition);
#ifdef Py_GIL_DISABLED
    if (module != NULL) PyUnstable_Module_SetGIL(module, Py_MOD_GIL_NOT_USED);
#endif
    return module;
}
