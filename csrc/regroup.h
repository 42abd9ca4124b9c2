/* Sorting the rows of a column into groups, with the order kept within each group.
 *
 * Rows are read in order and written to where their group has got to. Taking the rows of one group
 * after the other would miss the cache at every row.
 *
 * groups[i] is the group of row i. A number of `last` or more stands for the group `last`.
 * next: [last + 1] where each group's next row or byte goes. The functions advance it. */
#ifndef RL_REGROUP_H
#define RL_REGROUP_H

#include "hash.h"

/* Add the rows of each group to totals[], or with spans their bytes. */
void rl_regroup_count(const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count,
                      uint64_t *totals);

/* Write the lowest `width` (1, 2, 4 or 8) bytes of each word to its cell of out[]. */
void rl_regroup_words(const uint32_t *groups, uint32_t last, const uint64_t *words, size_t count,
                      uint64_t *next, size_t width, void *out);

/* Copy each span into data[], and write where it begins to its cell of offsets[], which have `width`
 * (4 or 8) bytes. Returns 0, or -1 if a group's bytes would pass its end in byte_ends[]. */
int rl_regroup_spans(const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count,
                     uint64_t *next, uint64_t *next_byte, const uint64_t *byte_ends, size_t width,
                     void *offsets, uint8_t *data);

#endif
