/* The nodes that read or write a column of keys in one phase of a move, given the keys' replicas
 * in the old and the new locator. `ringleader._reference.phases.ColumnRouter` has the rules.
 *
 * Nodes are ids here, which both locators share.  The caller owns every buffer. */
#ifndef RL_ROUTES_H
#define RL_ROUTES_H

#include "base.h"

/* The sides of a move that a key uses, as bits. */
enum { RL_SIDE_OLD = 1, RL_SIDE_NEW = 2 };

/* A node's state is the phase in which it died, or one of these. */
enum { RL_NODE_DOWN = -1, RL_NODE_LIVE = -2 };

/* The replicas that one locator gives the keys. */
typedef struct rl_side {
    const uint32_t *rows; /* `width` positions for each key */
    size_t width;
    const uint32_t *ids; /* by position */
} rl_side;

typedef struct rl_routes {
    rl_side before, after;
    const uint32_t *labels;   /* by key, or NULL if all are 0 */
    const uint8_t *sides;     /* by label */
    const uint32_t *switches; /* by label, or NULL if no node is dead */
    const int64_t *states;    /* by id, or NULL if all nodes are live */
} rl_routes;

/* The greatest of `count` positions or labels, or 0. */
uint32_t rl_routes_greatest(const uint32_t *values, size_t count);

/* Write a row of `width` ids for each of `count` keys, padded with UINT32_MAX. A row must have room
 * for the replicas of all sides that its key uses. */
void rl_routes_fill(rl_routes routes, size_t count, size_t width, uint32_t *out);

#endif
