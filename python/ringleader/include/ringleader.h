/* The C API of ringleader: lookups in a snapshot of a ring, without the interpreter.
 *
 * `ringleader.get_include()` returns the folder of this header. It compiles as C99 and as C++.
 * The manual's page "Look up keys from compiled code" has complete examples.
 *
 * A snapshot is immutable and reference-counted. Any number of threads may use one at the same
 * time. Lookups return positions, which are indexes into the names of the same snapshot. */
#ifndef RINGLEADER_H
#define RINGLEADER_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct rl_snapshot rl_snapshot;

/* --- In a Python extension: include Python.h first, and link against nothing. --------------- */
#ifdef Py_PYTHON_H

/* The version changes only if a function changes or goes. New functions are appended to the table,
 * so a module that was built with this header also works with later releases. */
#define RL_API_VERSION 1

/* Only `acquire` and `names` need the GIL, and only they set Python exceptions. */
typedef struct rl_api {
    uint32_t version;
    uint32_t size; /* of the table in the installed release, in bytes */

    /* Take a snapshot of a locator in O(1), or a new reference to a `ringleader.Snapshot`.
     * Returns NULL with an exception if the object is neither, if no node owns keys, or if the
     * locator has another system's format and no `int_keys`. */
    rl_snapshot *(*acquire)(PyObject *locator);
    /* Add a reference, for example for another thread. */
    void (*retain)(rl_snapshot *snapshot);
    /* Drop a reference; NULL is ignored. The last release takes the GIL, so do not call it while
     * you hold a lock that a Python thread may wait for, or while the interpreter shuts down. */
    void (*release)(rl_snapshot *snapshot);

    /* The number of nodes. Every position is below it. */
    uint32_t (*node_count)(const rl_snapshot *snapshot);
    /* A new reference to the tuple of the nodes' names by position, or NULL with an exception. */
    PyObject *(*names)(const rl_snapshot *snapshot);

    /* The position of the owner of one key. Text is passed as UTF-8. Integers follow the locator's
     * `int_keys`: as decimal text, -1 and 2**64 - 1 are different keys. */
    uint32_t (*owner_u64)(const rl_snapshot *snapshot, uint64_t key);
    uint32_t (*owner_i64)(const rl_snapshot *snapshot, int64_t key);
    uint32_t (*owner_bytes)(const rl_snapshot *snapshot, const void *key, size_t size);

    /* Write the position of the owner of keys[i] to out[i]. The arrays must not overlap. */
    void (*owners_u64)(const rl_snapshot *snapshot, const uint64_t *keys, size_t count,
                       uint32_t *out);
    void (*owners_i64)(const rl_snapshot *snapshot, const int64_t *keys, size_t count,
                       uint32_t *out);
    void (*owners_bytes)(const rl_snapshot *snapshot, const char *const *keys, const size_t *sizes,
                         size_t count, uint32_t *out);

    /* Write the positions of the key's first `wanted` distinct nodes to out[], owner first, and
     * return their number. It is lower if fewer nodes own keys, and 0 if memory ran out.
     * If the nodes are in several datacenters or zones, it is also 0 for `wanted` above 1, unless
     * you have acquired `locator.snapshot(spread="node")`. */
    size_t (*replicas_u64)(const rl_snapshot *snapshot, uint64_t key, size_t wanted, uint32_t *out);
    size_t (*replicas_i64)(const rl_snapshot *snapshot, int64_t key, size_t wanted, uint32_t *out);
    size_t (*replicas_bytes)(const rl_snapshot *snapshot, const void *key, size_t size,
                             size_t wanted, uint32_t *out);
} rl_api;

#define RL_API_CAPSULE "ringleader.capi"

/* The table. Each source file has its own pointer, and calls import_ringleader() to set it. */
static const rl_api *ringleader;

/* Call this once with the GIL, when your module is imported. Returns 0, or -1 with an exception. */
static inline int import_ringleader(void) {
    PyObject *module = PyImport_ImportModule("ringleader.capi");
    if (module == NULL) return -1;
    PyObject *capsule = PyObject_CallMethod(module, "_capsule", NULL);
    Py_DECREF(module);
    if (capsule == NULL) return -1;
    const rl_api *found = (const rl_api *)PyCapsule_GetPointer(capsule, RL_API_CAPSULE);
    Py_DECREF(capsule);
    if (found == NULL) return -1;
    if (found->version != RL_API_VERSION || found->size < sizeof(rl_api)) {
        PyErr_Format(PyExc_ImportError,
                     "this module was built for version %d of ringleader's C API with a table of "
                     "%zu bytes, but the installed ringleader has version %u with %u bytes; "
                     "upgrade ringleader, or build the module again",
                     RL_API_VERSION, sizeof(rl_api), (unsigned)found->version,
                     (unsigned)found->size);
        return -1;
    }
    ringleader = found;
    return 0;
}

#endif /* Py_PYTHON_H */

/* --- Without Python: compile the files of `ringleader.get_c_sources()` with your program. ---- */

/* Map a file that `ringleader.save_mapped` wrote, check all of it, and return a snapshot with one
 * reference. It needs POSIX. Nobody may overwrite the file in place while it is mapped.
 *
 * On failure it returns NULL and sets errno, which is EINVAL if the file is damaged or of another
 * kind or version. Unless `error` is NULL, it gets a message of at most `error_size` bytes. */
rl_snapshot *rl_open_mapped(const char *path, char *error, size_t error_size);

/* Whether `path` no longer leads to the file of this snapshot. It costs one stat(). */
int rl_is_replaced(const rl_snapshot *snapshot, const char *path);

/* The name of a node in UTF-8, which ends with a zero byte and lives as long as the snapshot.
 * Unless `size` is NULL, it gets the length in bytes. Returns NULL if there is no such position. */
const char *rl_node_name(const rl_snapshot *snapshot, uint32_t position, size_t *size);

/* These do the same as the members of rl_api above. The last release unmaps the file. */
void rl_retain(rl_snapshot *snapshot);
void rl_release(rl_snapshot *snapshot);
uint32_t rl_node_count(const rl_snapshot *snapshot);

uint32_t rl_owner_u64(const rl_snapshot *snapshot, uint64_t key);
uint32_t rl_owner_i64(const rl_snapshot *snapshot, int64_t key);
uint32_t rl_owner_bytes(const rl_snapshot *snapshot, const void *key, size_t size);

void rl_owners_u64(const rl_snapshot *snapshot, const uint64_t *keys, size_t count, uint32_t *out);
void rl_owners_i64(const rl_snapshot *snapshot, const int64_t *keys, size_t count, uint32_t *out);
void rl_owners_bytes(const rl_snapshot *snapshot, const char *const *keys, const size_t *sizes,
                     size_t count, uint32_t *out);

size_t rl_replicas_u64(const rl_snapshot *snapshot, uint64_t key, size_t wanted, uint32_t *out);
size_t rl_replicas_i64(const rl_snapshot *snapshot, int64_t key, size_t wanted, uint32_t *out);
size_t rl_replicas_bytes(const rl_snapshot *snapshot, const void *key, size_t size, size_t wanted,
                         uint32_t *out);

#ifdef __cplusplus
}
#endif

#endif
