/* Orders the rows of a batch of keys by the nodes that they go to. */
#ifndef RL_GROUPING_H
#define RL_GROUPING_H

#include "base.h"

/* The first half of `room` = the pairs `position << 32 | row`, ascending.  Each row has `width`
 * positions.  `room` has two words for each position, and `positions` may lie in its second half. */
void rl_sort_by_node(const uint32_t *positions, size_t rows, size_t width, uint64_t *room);

#endif
