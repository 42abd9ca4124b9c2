#include "routes.h"

#include <string.h>

uint32_t rl_routes_greatest(const uint32_t *values, size_t count) {
    uint32_t most = 0;
    for (size_t at = 0; at < count; at++) most = values[at] > most ? values[at] : most;
    return most;
}

/* The phase in which the last of a key's replicas died, or else RL_NODE_DOWN or RL_NODE_LIVE. */
RL_INLINE int64_t last_death(rl_side side, size_t key, const int64_t *states) {
    int64_t last = RL_NODE_DOWN;
    for (size_t at = 0; at < side.width; at++) {
        int64_t state = states[side.ids[side.rows[key * side.width + at]]];
        if (state == RL_NODE_LIVE) return RL_NODE_LIVE;
        if (state > last) last = state;
    }
    return last;
}

/* Append a key's replicas to the `listed` nodes of `row`, apart from those that are listed, and
 * from those that are down unless all are. Return the new length. */
RL_INLINE size_t append(rl_side side, size_t key, const int64_t *states, uint32_t *row,
                        size_t listed) {
    int skips = states != NULL && last_death(side, key, states) == RL_NODE_LIVE;
    /* Whether a node is listed cannot be predicted, so the usual few are compared in registers. */
    uint32_t first = listed > 0 ? row[0] : UINT32_MAX;
    uint32_t second = listed > 1 ? row[1] : UINT32_MAX;
    uint32_t third = listed > 2 ? row[2] : UINT32_MAX;
    size_t count = listed;
    for (size_t at = 0; at < side.width; at++) {
        uint32_t node = side.ids[side.rows[key * side.width + at]];
        uint32_t is_left_out = listed > 0 && ((node == first) | (node == second) | (node == third));
        for (size_t other = 3; other < listed; other++) is_left_out |= node == row[other];
        if (skips) is_left_out |= states[node] != RL_NODE_LIVE;
        row[count] = node | (0 - is_left_out);
        count += 1 - is_left_out;
    }
    return count;
}

/* A key that has lost all replicas of one side uses only one. */
RL_INLINE int sides_despite_deaths(rl_routes routes, size_t key, uint32_t label) {
    int64_t switched = routes.switches[label];
    int64_t death = last_death(routes.before, key, routes.states);
    if (death > RL_NODE_DOWN) return death < switched ? RL_SIDE_OLD : RL_SIDE_NEW;
    death = last_death(routes.after, key, routes.states);
    if (death > RL_NODE_DOWN) return death <= switched ? RL_SIDE_OLD : RL_SIDE_NEW;
    return routes.sides[label];
}

RL_INLINE void fill(rl_routes routes, const int64_t *states, size_t count, size_t width,
                    uint32_t *row) {
    for (size_t key = 0; key < count; key++, row += width) {
        uint32_t label = routes.labels == NULL ? 0 : routes.labels[key];
        int sides = states != NULL && routes.switches != NULL
                        ? sides_despite_deaths(routes, key, label)
                        : routes.sides[label];
        size_t listed = sides & RL_SIDE_OLD ? append(routes.before, key, states, row, 0) : 0;
        if (sides & RL_SIDE_NEW) append(routes.after, key, states, row, listed);
    }
}

void rl_routes_fill(rl_routes routes, size_t count, size_t width, uint32_t *out) {
    memset(out, 255, count * width * sizeof *out);
    if (routes.states == NULL) {
        fill(routes, NULL, count, width, out); /* compiled to a much shorter loop */
    } else {
        fill(routes, routes.states, count, width, out);
    }
}
