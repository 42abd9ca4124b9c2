/* The table of functions that other extensions import (include/ringleader.h). */
#ifndef RL_APITABLE_H
#define RL_APITABLE_H

#include <Python.h>
#include <stdlib.h>

#include "ringleader.h"
#include "snapshot.h"

static void rl_api_drop(rl_snapshot *snapshot) {
    /* A static object of C++ may release its snapshot after the interpreter has ended. */
    if (Py_IsInitialized()) {
        PyGILState_STATE state = PyGILState_Ensure();
        Py_DECREF((PyObject *)snapshot->owner);
        PyGILState_Release(state);
    }
    free(snapshot);
}

/* A copy of `model` with its own count of references. It keeps `owner`, the Python snapshot, alive,
 * and so the table: a ring reuses the buffers of a retired table that nobody holds. */
static rl_snapshot *rl_api_share(const rl_snapshot *model, PyObject *owner) {
    rl_snapshot *snapshot = (rl_snapshot *)malloc(sizeof *snapshot);
    if (snapshot == NULL) {
        PyErr_NoMemory();
        return NULL;
    }
    *snapshot = *model;
    snapshot->owner = Py_NewRef(owner);
    snapshot->drop = rl_api_drop;
    return snapshot;
}

static PyObject *rl_api_names(const rl_snapshot *snapshot) {
    return PyObject_GetAttrString((PyObject *)snapshot->owner, "names");
}

static rl_api rl_api_table = {
    .version = RL_API_VERSION,
    .size = sizeof(rl_api),
    .retain = rl_retain,
    .release = rl_release,
    .node_count = rl_node_count,
    .names = rl_api_names,
    .owner_u64 = rl_owner_u64,
    .owner_i64 = rl_owner_i64,
    .owner_bytes = rl_owner_bytes,
    .owners_u64 = rl_owners_u64,
    .owners_i64 = rl_owners_i64,
    .owners_bytes = rl_owners_bytes,
    .replicas_u64 = rl_replicas_u64,
    .replicas_i64 = rl_replicas_i64,
    .replicas_bytes = rl_replicas_bytes,
};

/* Complete the table and return its capsule. Call it once, under the import lock. */
static PyObject *rl_api_capsule(rl_snapshot *(*acquire)(PyObject *)) {
    rl_api_table.acquire = acquire;
    ringleader = &rl_api_table;
    return PyCapsule_New((void *)ringleader, RL_API_CAPSULE, NULL);
}

#endif
