/* Keeps the cells of a ring's table (ring_cells.h), which are made once they pay for themselves.
 *
 * Filling them costs about as much as they save on four keys for each point.  So a table first
 * looks up that many keys without them, and a ring that changes often never pays for them.
 *
 * Readers call these functions with the GIL, if there is one.  Without it, no reader waits for
 * another: several may fill cells at once, and all but the first discard theirs. */
#ifndef RL_CELLCACHE_H
#define RL_CELLCACHE_H

#include <Python.h>

#include "namecache.h"
#include "ring_cells.h"

/* With few keys, the cells gain nothing.  Such calls neither use them nor count. */
#define RL_CELLS_CALL_KEYS_MIN 64
#define RL_CELLS_KEYS_PER_POINT 4

/* Zero-initialise it. */
typedef struct rl_cell_cache {
    void *cells;          /* NULL until they are filled; then they never change */
    Py_ssize_t key_count; /* the keys that were looked up without them */
} rl_cell_cache;

/* Add to the count of keys, and return the sum. */
static inline size_t rl_count_keys(rl_cell_cache *cache, size_t key_count) {
#ifdef Py_GIL_DISABLED
    return (size_t)_Py_atomic_add_ssize(&cache->key_count, (Py_ssize_t)key_count) + key_count;
#else
    return (size_t)(cache->key_count += (Py_ssize_t)key_count);
#endif
}

/* The cells for a call with `key_count` keys, or NULL if it should ask the ring. */
static inline const uint8_t *rl_cells_for(rl_cell_cache *cache, const rl_ring_view *view,
                                          size_t key_count) {
    if (key_count < RL_CELLS_CALL_KEYS_MIN) return NULL;
    uint8_t *cells = (uint8_t *)rl_slot_get(&cache->cells);
    if (cells != NULL) return cells;
    if (!rl_cells_pay(view)) return NULL;
    if (rl_count_keys(cache, key_count) < RL_CELLS_KEYS_PER_POINT * view->ring->count) return NULL;
    if ((cells = (uint8_t *)PyMem_RawMalloc(rl_cells_bytes(view))) == NULL) return NULL;
    rl_cells_fill(view, cells);
    if (!rl_slot_fill(&cache->cells, cells)) PyMem_RawFree(cells);
    return (const uint8_t *)rl_slot_get(&cache->cells);
}

static inline int rl_has_cells(rl_cell_cache *cache) { return rl_slot_get(&cache->cells) != NULL; }

static inline void rl_cell_cache_free(rl_cell_cache *cache) { PyMem_RawFree(cache->cells); }

#endif
