/* Memory for keyspaces, which goes back to the system page by page.
 *
 * malloc keeps small freed blocks, and trimming it takes time in proportion to the heap.  Here a
 * page can be given back once it is empty.  Blocks never move.  So there are no size classes, in
 * which a few old blocks would keep pages from all other sizes: a freed block is joined with the
 * free space beside it, and a new one takes the smallest gap that fits.
 * There is one pool in a process: callers take turns. */
#ifndef RL_POOL_H
#define RL_POOL_H

#include "base.h"

enum { RL_POOL_SMALL_BYTES = 8000, RL_POOL_RESERVED = 128 };

/* Returns 0 if the next RL_POOL_RESERVED blocks of up to RL_POOL_SMALL_BYTES are certain, else -1.
 * Small blocks may be taken only after this.  So no change fails halfway. */
int rl_pool_reserve(void);

/* A block of size > 0, aligned to 8 bytes.  A large one is NULL when there is no memory. */
void *rl_pool_take(size_t size);
void rl_pool_give(void *block, size_t size);

/* Gives up to `count` empty pages back to the system.  Returns whether more are left. */
int rl_pool_trim(size_t count);

/* Bytes of all blocks that are taken. */
size_t rl_pool_bytes(void);

#endif
