/* Tells callgrind which calls to count. Outside valgrind, the wrappers only pass their calls on. */
#include <Python.h>
#include <valgrind/callgrind.h>

static int is_counting;

static PyObject *call(int counts, PyObject *function, PyObject *const *args, Py_ssize_t count,
                      PyObject *names) {
    if (counts == is_counting) return PyObject_Vectorcall(function, args, count, names);
    is_counting = counts;
    CALLGRIND_TOGGLE_COLLECT;
    PyObject *result = PyObject_Vectorcall(function, args, count, names);
    CALLGRIND_TOGGLE_COLLECT;
    is_counting = !counts;
    return result;
}

static PyObject *call_counted(PyObject *f, PyObject *const *args, Py_ssize_t n, PyObject *names) {
    return call(1, f, args, n, names);
}

static PyObject *call_uncounted(PyObject *f, PyObject *const *args, Py_ssize_t n, PyObject *names) {
    return call(0, f, args, n, names);
}

static PyMethodDef COUNTED = {
    "counted", (PyCFunction)(void (*)(void))call_counted, METH_FASTCALL | METH_KEYWORDS, NULL};
static PyMethodDef UNCOUNTED = {
    "uncounted", (PyCFunction)(void (*)(void))call_uncounted, METH_FASTCALL | METH_KEYWORDS, NULL};

/* Like a function of Python, the wrapper becomes a method if it is an attribute of a class. */
static PyObject *wrap(PyMethodDef *how, PyObject *function) {
    PyObject *wrapper = PyCFunction_New(how, function);
    PyObject *method = wrapper ? PyInstanceMethod_New(wrapper) : NULL;
    Py_XDECREF(wrapper);
    return method;
}

static PyObject *counted(PyObject *module, PyObject *function) { return wrap(&COUNTED, function); }

static PyObject *uncounted(PyObject *module, PyObject *function) {
    return wrap(&UNCOUNTED, function);
}

static PyObject *start(PyObject *module, PyObject *unused) {
    CALLGRIND_START_INSTRUMENTATION;
    CALLGRIND_ZERO_STATS;
    Py_RETURN_NONE;
}

static PyMethodDef FUNCTIONS[] = {
    {"counted", counted, METH_O, "Return a wrapper whose calls are counted."},
    {"uncounted", uncounted, METH_O, "Return a wrapper whose calls are not counted."},
    {"start", start, METH_NOARGS, "Begin to simulate the processor, and set all counts to zero."},
    {NULL, NULL, 0, NULL},
};
static PyModuleDef MODULE = {PyModuleDef_HEAD_INIT, .m_name = "meter", .m_methods = FUNCTIONS};

PyMODINIT_FUNC PyInit_meter(void) { return PyModule_Create(&MODULE); }
