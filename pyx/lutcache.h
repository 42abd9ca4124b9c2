/* Keeps the LUT of a ring's table (ring_lut.h), which is made once it pays for itself.
 *
 * Filling it costs about as much as it saves on four keys for each point.  So a table first looks
 * up that many keys without it, and a ring that changes often never pays for it.
 *
 * Readers call these functions with the GIL, if there is one.  Without it, no reader waits for
 * another: several may fill a LUT at once, and all but the first discard theirs. */
#ifndef RL_LUTCACHE_H
#define RL_LUTCACHE_H

#include <Python.h>

#include "namecache.h"
#include "ring_lut.h"

/* With few keys, the LUT gains nothing.  Such calls neither use it nor count. */
#define RL_LUT_CALL_KEYS_MIN 64
#define RL_LUT_KEYS_PER_POINT 4

/* Zero-initialise it. */
typedef struct rl_lut_cache {
    void *lut;            /* NULL until it is filled; then it never changes */
    Py_ssize_t key_count; /* the keys that were looked up without it */
} rl_lut_cache;

/* Add to the count of keys, and return the sum. */
static inline size_t rl_count_keys(rl_lut_cache *cache, size_t key_count) {
#ifdef Py_GIL_DISABLED
    return (size_t)_Py_atomic_add_ssize(&cache->key_count, (Py_ssize_t)key_count) + key_count;
#else
    return (size_t)(cache->key_count += (Py_ssize_t)key_count);
#endif
}

/* The LUT for a call with `key_count` keys, or NULL if it should ask the ring. */
static inline const uint8_t *rl_lut_for(rl_lut_cache *cache, const rl_ring_view *view,
                                        size_t key_count) {
    if (key_count < RL_LUT_CALL_KEYS_MIN) return NULL;
    uint8_t *lut = (uint8_t *)rl_slot_get(&cache->lut);
    if (lut != NULL) return lut;
    if (!rl_lut_pays(view)) return NULL;
    if (rl_count_keys(cache, key_count) < RL_LUT_KEYS_PER_POINT * view->ring->count) return NULL;
    if ((lut = (uint8_t *)PyMem_RawMalloc(rl_lut_bytes(view))) == NULL) return NULL;
    rl_lut_fill(view, lut);
    if (!rl_slot_fill(&cache->lut, lut)) PyMem_RawFree(lut);
    return (const uint8_t *)rl_slot_get(&cache->lut);
}

static inline int rl_has_lut(rl_lut_cache *cache) { return rl_slot_get(&cache->lut) != NULL; }

static inline void rl_lut_cache_free(rl_lut_cache *cache) { PyMem_RawFree(cache->lut); }

#endif
