/* NumPy arrays. NumPy is imported by the first call that needs it, which
 * `cimport numpy` would do at once. */
#ifndef RL_PYARRAYS_H
#define RL_PYARRAYS_H

#include <Python.h>
#include <numpy/arrayobject.h>

/* The package's own way to import, which a fork waits for. */
static int rl_import_numpy(void) {
    PyObject *lazy = PyImport_ImportModule("ringleader._internal.lazy");
    PyObject *numpy = lazy == NULL ? NULL : PyObject_CallMethod(lazy, "import_module", "s", "numpy");
    const int result = numpy == NULL ? -1 : PyArray_ImportNumPyAPI();
    Py_XDECREF(numpy);
    Py_XDECREF(lazy);
    return result;
}

static inline int rl_need_numpy(void) { return PyArray_API != NULL ? 0 : rl_import_numpy(); }

/* Is this exactly an ndarray? -1 with an exception if NumPy cannot be imported. */
static inline int rl_is_array(PyObject *object) {
    return rl_need_numpy() < 0 ? -1 : PyArray_CheckExact(object);
}

/* Is this exactly an ndarray, with `count` adjacent uint32 that may be written? -1 as above. */
static inline int rl_takes_positions(PyObject *object, size_t count) {
    int is_array = rl_is_array(object);
    if (is_array != 1) return is_array;
    PyArrayObject *array = (PyArrayObject *)object;
    return PyArray_TYPE(array) == NPY_UINT32 && PyArray_NDIM(array) == 1 &&
           (size_t)PyArray_DIM(array, 0) == count && PyArray_ISCARRAY(array);
}

/* A new array. The caller fills it. */
static inline PyObject *rl_array_new(size_t count, int type) {
    npy_intp length = (npy_intp)count;
    return rl_need_numpy() < 0 ? NULL : PyArray_SimpleNew(1, &length, type);
}

/* A new array of `count` rows of `width` positions. */
static inline PyObject *rl_rows_new(size_t count, size_t width) {
    npy_intp shape[] = {(npy_intp)count, (npy_intp)width};
    return rl_need_numpy() < 0 ? NULL : PyArray_SimpleNew(2, shape, NPY_UINT32);
}

/* The width of an ndarray that is `count` adjacent rows of uint32, or else 0. -1 as above. */
static inline Py_ssize_t rl_rows_width(PyObject *object, size_t count) {
    int is_array = rl_is_array(object);
    if (is_array != 1) return is_array;
    PyArrayObject *array = (PyArrayObject *)object;
    const int fits = PyArray_TYPE(array) == NPY_UINT32 && PyArray_NDIM(array) == 2 &&
                     (size_t)PyArray_DIM(array, 0) == count && PyArray_ISCARRAY(array);
    return fits ? PyArray_DIM(array, 1) : 0;
}

static inline void *rl_array_data(PyObject *array) { return PyArray_DATA((PyArrayObject *)array); }

/* array[at] = item, for an array of objects from rl_array_new(). */
static inline void rl_array_put(PyObject *array, size_t at, PyObject *item) {
    PyObject **cell = (PyObject **)rl_array_data(array) + at;
    Py_XSETREF(*cell, Py_NewRef(item));
}

/* array.take(rows) */
static inline PyObject *rl_array_take(PyObject *array, PyObject *rows) {
    return PyArray_TakeFrom((PyArrayObject *)array, rows, 0, NULL, NPY_RAISE);
}

/* array[lo:hi], for a writeable array and lo <= hi <= len(array). */
static inline PyObject *rl_array_part(PyObject *object, size_t lo, size_t hi) {
    PyArrayObject *array = (PyArrayObject *)object;
    npy_intp length = (npy_intp)(hi - lo), stride = PyArray_STRIDE(array, 0);
    Py_INCREF(PyArray_DESCR(array));
    PyObject *part = PyArray_NewFromDescr(&PyArray_Type, PyArray_DESCR(array), 1, &length, &stride,
                                          PyArray_BYTES(array) + (npy_intp)lo * stride,
                                          NPY_ARRAY_WRITEABLE, NULL);
    if (part != NULL && PyArray_SetBaseObject((PyArrayObject *)part, Py_NewRef(object)) < 0) {
        Py_CLEAR(part);
    }
    return part;
}

#endif
