/* A memory region that grows at its end. Small regions come from the allocator. Large ones are
 * mapped pages if the system can remap them (Linux), so growth copies nothing and unwritten
 * pages take no memory.
 *
 * The owner knows how much of a region is in use; nothing here is thread-safe. */
#ifndef RL_ARENA_H
#define RL_ARENA_H

#include "base.h"

typedef struct rl_region {
    uint8_t *data;   /* aligned to 16 bytes; NULL when bytes is 0 */
    size_t bytes;    /* what may be used */
    size_t mapped;   /* of a region of pages: what is reserved, bytes or more; else 0 */
    int is_huge;     /* whether those pages are advised to be huge */
} rl_region;

/* Make it hold at least `needed` bytes; the first `used` keep their content.  Grows by a factor, so
 * that a region's growth costs O(1) for each byte ever put there.  0, or -1 when there is no
 * memory, and then nothing has changed.
 *
 * With `huge`, a region of pages asks for huge ones from now on.  They cost a quarter of the time
 * to bring in, but up to 2 MiB more than `bytes` may then be in memory. */
int rl_region_grow(rl_region *region, size_t used, size_t needed, int huge);

/* Give back what is beyond `needed` (>= used) bytes, as far as that is possible. */
void rl_region_shrink(rl_region *region, size_t used, size_t needed);

/* Give back whole pages among the first `bytes` (less than the region holds).  The rest stays at
 * its address.  Returns how far `data` has advanced: 0 unless the region is pages. */
size_t rl_region_shed(rl_region *region, size_t bytes);

void rl_region_free(rl_region *region);

#endif
