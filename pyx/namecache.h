/* The names that a table or a snapshot returns, each fetched from a Python sequence on its first use.
 *
 * Without a GIL, threads that count references to the same strings slow each other down several
 * times over. So each thread gets copies of its own. Interning would help too, but it makes strings
 * immortal there, and would leak the names of a cluster whose nodes keep changing. */
#ifndef RL_NAMECACHE_H
#define RL_NAMECACHE_H

#include <Python.h>

#include "base.h"

/* More names than these are numbered buckets, whose names are made on demand and are not kept. */
#define RL_NAMES_CACHED_MAX (1u << 20)

#ifdef Py_GIL_DISABLED
/* Threads take the sets in turn. Two threads that share one are still right, but slower. */
#define RL_NAME_SETS 64

RL_INLINE uint32_t rl_own_name_set(void) {
    static uint32_t threads_seen;
    static _Thread_local uint32_t number; /* 0 until the thread's first lookup */
    if (RL_UNLIKELY(number == 0)) number = _Py_atomic_add_uint32(&threads_seen, 1) + 1;
    return number % RL_NAME_SETS;
}

RL_INLINE void *rl_slot_get(void **slot) { return _Py_atomic_load_ptr_acquire(slot); }

RL_INLINE int rl_slot_fill(void **slot, void *value) {
    void *empty = NULL;
    return _Py_atomic_compare_exchange_ptr(slot, &empty, value);
}
#else
#define RL_NAME_SETS 1

RL_INLINE uint32_t rl_own_name_set(void) { return 0; }
RL_INLINE void *rl_slot_get(void **slot) { return *slot; }
RL_INLINE int rl_slot_fill(void **slot, void *value) { return *slot == NULL && (*slot = value); }
#endif

/* Zero-initialise it, and set `names` and `count`. A slot is filled once, and then never changes. */
typedef struct rl_name_cache {
    PyObject *names; /* borrowed */
    uint32_t count;
    void *sets[RL_NAME_SETS]; /* each is NULL, or `count` slots that are NULL or own a str */
} rl_name_cache;

static RL_NOINLINE PyObject *rl_name_fetch(rl_name_cache *cache, uint32_t position) {
    PyObject *name = PySequence_GetItem(cache->names, (Py_ssize_t)position);
    if (name == NULL || cache->count > RL_NAMES_CACHED_MAX) return name;
#ifdef Py_GIL_DISABLED
    if (PyUnicode_CheckExact(name)) {
        Py_SETREF(name, PyUnicode_FromKindAndData(PyUnicode_KIND(name), PyUnicode_DATA(name),
                                                  PyUnicode_GET_LENGTH(name)));
        if (name == NULL) return NULL;
    }
#endif
    void **own = cache->sets + rl_own_name_set();
    if (rl_slot_get(own) == NULL) {
        void *made = PyMem_Calloc(cache->count, sizeof(void *));
        if (made == NULL) return name;
        if (!rl_slot_fill(own, made)) PyMem_Free(made);
    }
    if (!rl_slot_fill((void **)rl_slot_get(own) + position, Py_NewRef(name))) Py_DECREF(name);
    return name;
}

/* A new reference to the name at `position` < count, or NULL with an exception. */
RL_INLINE PyObject *rl_name_at(rl_name_cache *cache, uint32_t position) {
    void **set = (void **)rl_slot_get(cache->sets + rl_own_name_set());
    PyObject *name = set == NULL ? NULL : (PyObject *)rl_slot_get(set + position);
    return RL_LIKELY(name != NULL) ? Py_NewRef(name) : rl_name_fetch(cache, position);
}

static inline void rl_name_cache_free(rl_name_cache *cache) {
    for (size_t at = 0; at < RL_NAME_SETS; at++) {
        void **set = (void **)cache->sets[at];
        for (size_t i = 0; set != NULL && i < cache->count; i++) Py_XDECREF((PyObject *)set[i]);
        PyMem_Free(set);
    }
}

#endif
