/* The circle of balance.h as a data structure: a linked list of points, each node's list of its
 * own, and the record of edits. balance.c decides where points go, and is the only user. */
#ifndef RL_BALANCE_CIRCLE_H
#define RL_BALANCE_CIRCLE_H

#include <stdlib.h>

#include "balance.h"

#define MASK (RL_BALANCE_CIRCLE - 1)
#define SHIFT (64 - RL_BALANCE_BITS)
#define NONE RL_BALANCE_NONE

typedef rl_balance_point point;
typedef rl_balance_node node;

static inline uint64_t distance(uint64_t from, uint64_t to) {
    uint64_t size = (to - from) & MASK;
    return size ? size : RL_BALANCE_CIRCLE;
}

static inline int grow_room(void **data, size_t cell, size_t room) {
    void *moved = realloc(*data, cell * (room ? room : 1));
    if (moved == NULL) return -1;
    *data = moved;
    return 0;
}

/* Add a point behind `after`, or the first of all. Returns it, or NONE without memory. */
uint32_t rl_circle_insert(rl_balance *balance, uint32_t after, uint64_t token, uint32_t owner);

/* Give a point another token, between those of its neighbours. */
void rl_circle_move(rl_balance *balance, uint32_t at, uint64_t token);

void rl_circle_drop(rl_balance *balance, uint32_t at);

/* Make a point's size right after it or the one before it has moved, come or gone. */
void rl_circle_measure(rl_balance *balance, uint32_t at);

#endif
