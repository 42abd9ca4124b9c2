/* Points that divide a circle evenly as nodes join, grow, shrink and leave.
 *
 * A node's *due* is its share of the circle by weight, and its *level* is its load over its due.
 * Ranges move only to or from the node that changes:
 *
 * grow    The node takes exactly the amount it lacks. Each new point goes to a *site*, a boundary
 *         between two ranges, and cuts both, so it relieves two nodes. Sites are chosen one by
 *         one: among the fullest node's larger ranges, the one with the fullest neighbour. Then
 *         all amounts are computed together, bringing the fullest of these nodes down to one
 *         level. A node that has points takes the rest on both sides of its own ranges.
 *
 * shrink  Each freed range is split between its two neighbours, to make their levels as equal as
 *         possible (a relaxation). If that would lift a node above its due by more than a quarter
 *         of a range, the excess goes to the emptiest nodes as an extra point. The ring may grow
 *         this way to RL_BALANCE_ROOM times the points that the weights ask for.
 *
 * The circle has size 2**62 here, so that its length fits in a word. Levels are in units of
 * 2**-32. All arithmetic is on integers and every order is total: the same history gives the same
 * points on every machine.
 *
 * A node has an *id*, its place in nodes[], which points store and which never changes. It also has
 * a *position* in the order of names. Ties between nodes go by position, and nothing depends on ids
 * or on where points lie in memory. So a circle that is kept between changes gives the same points
 * as one that is loaded for each. */
#ifndef RL_BALANCE_H
#define RL_BALANCE_H

#include "base.h"

#define RL_BALANCE_BITS 62
#define RL_BALANCE_CIRCLE ((uint64_t)1 << RL_BALANCE_BITS)
#define RL_BALANCE_NONE UINT32_MAX

/* How many of a node's largest ranges are weighed against each other for a new site. */
#define RL_BALANCE_WINDOW 32
/* Rounds of bringing donors to one level, and of the relaxation; each stops when it is done. */
#define RL_BALANCE_FILLS 8
#define RL_BALANCE_SWEEPS 64
#define RL_BALANCE_ROOM 4

/* A point ends a range of its owner's, which begins where the point before it stands. */
typedef struct rl_balance_point {
    uint64_t token; /* in the circle */
    uint64_t size;  /* Invariant, between changes: from the point before it; never 0 */
    uint32_t owner;
    uint32_t prev, next;
    uint32_t slot; /* its place in the owner's list */
    uint32_t used; /* the round in which its range was last cut */
    uint32_t site; /* the round in which a site was last chosen where it stands */
} rl_balance_point;

typedef struct rl_balance_node {
    uint64_t weight; /* 0: none of its own */
    uint64_t due;
    uint64_t load; /* numbers of the circle that it owns */
    uint64_t guess, level;
    uint32_t count; /* points that its weight asks for; 0 if weight is */
    uint32_t have, room;
    uint32_t position; /* NONE for an id that is free */
    uint32_t *points; /* [have], in no order */
    uint64_t *sizes;  /* [have] of those points once more, to be read without a cache miss each */
    /* For choosing sites: a heap of its ranges, largest first, and the largest unused of all. The
     * rest, those less than half as large as the largest was, enter the heap when it is empty. */
    struct rl_balance_range *heap;
    uint32_t heap_count, rest_count, window_count;
    uint64_t largest;
    uint32_t chosen; /* the round in which the two above were made */
    uint32_t window[RL_BALANCE_WINDOW];
} rl_balance_node;

/* A point that a change has added or removed. Moving a point removes one and adds another. */
typedef struct rl_balance_edit {
    uint64_t token; /* with 64 bits */
    uint32_t owner;
    int32_t sign; /* 1: added; -1: removed */
} rl_balance_edit;

/* Everything in it is its own: rl_balance_free gives it back. */
typedef struct rl_balance {
    rl_balance_node *nodes;
    size_t node_count;
    size_t asked_end; /* Invariant, during a change: nodes from here on have no weight or points */
    uint64_t weight;  /* of all nodes */
    rl_balance_point *points;
    uint32_t point_count; /* Invariant: those in the circle, the sum of all `have` */
    uint32_t point_end;   /* places in points[] that were ever used */
    uint32_t point_room;
    uint32_t spare; /* the first free place below point_end, linked by next; or NONE */
    uint32_t round;
    uint64_t points_max;
    struct rl_balance_range *ranges; /* [range_room], from which the heaps are taken */
    size_t range_room;
    rl_balance_edit *edits; /* [edit_count], of the last change */
    size_t edit_count, edit_room;
    int edits_lost; /* there was no memory for one of them */
} rl_balance;

/* A circle of no points, and nodes that ask for none, whose ids are their positions.  0, or -1
 * without memory (then free it all the same). */
int rl_balance_init(rl_balance *balance, size_t node_count, uint64_t points_max);

/* Fill an empty circle.  The tokens have 64 bits, and their upper 62 bits ascend strictly. */
int rl_balance_load(rl_balance *balance, const uint64_t *tokens, const uint32_t *owners,
                    size_t count);

/* Add a node that asks for nothing at `position`; later nodes move up.  0, or -1 without memory. */
int rl_balance_insert(rl_balance *balance, uint32_t position);

/* Remove a node that asks for nothing and has no points; later nodes move down. */
void rl_balance_delete(rl_balance *balance, uint32_t node);

/* The id of the node at `position`, which exists.  O(nodes). */
uint32_t rl_balance_id(const rl_balance *balance, uint32_t position);

/* Set what a node asks for: both 0 or neither; the sum of all weights is below 2**63. */
void rl_balance_ask(rl_balance *balance, uint32_t node, uint64_t weight, uint32_t count);

/* Give `node` its due.  The first node's points stand at equal distances from `offset` (a number
 * of the circle).  0, or -1 without memory: the circle is then of no more use. */
int rl_balance_change(rl_balance *balance, uint32_t node, uint64_t offset);

/* Sort the edits of the last change by token, and drop those that undo each other. */
void rl_balance_net_edits(rl_balance *balance);

/* The tokens, with 64 bits, by the position of their node, and each node's ascending.  haves[i] is
 * the number of those at position i, for all `position_count` nodes. */
void rl_balance_store(const rl_balance *balance, uint64_t *tokens, uint32_t *haves,
                      size_t position_count);

void rl_balance_free(rl_balance *balance);

#endif
