/* The replicas of all points of a ring under one rule (chooser.h), and their order by distance.
 *
 * The rows are computed backwards. A point's row is its own node, followed by the next point's row
 * without the displaced node. */
#ifndef RL_REPLICAS_H
#define RL_REPLICAS_H

#include "chooser.h"

/* --- the rows of all points ----------------------------------------------------------------- */

/* A row's number is that of its point, and for most hashes 16 bits of the tokens near them find the
 * point: of the tokens that the ring's starts put into the hash's bucket, the point is the first
 * that is not below it.  The exact tokens are asked for ties, and in buckets of more than four. */
typedef struct rl_successors {
    size_t count;     /* the ring's points */
    size_t total;     /* positions in a row */
    size_t stride;    /* positions from one row to the next; those past total mean nothing */
    int is_wide;      /* rows of u32, not u16 */
    void *rows;       /* [count + 1][stride]; the last repeats the first */
    uint16_t *splits; /* [count + RL_TOKENS_PAD]; of each token the 16 bits after its bucket's */
} rl_successors;

/* Set everything but the pointers, for a ring of `count` points. */
void rl_successors_plan(rl_successors *successors, const rl_rule *rule, size_t count);

/* Fill rows and splits, and use the chooser up. Returns 0, or -1 if the ring cannot satisfy its
 * rule. */
int rl_successors_build(const rl_successors *successors, const rl_chooser *chooser,
                        const rl_ring_view *view);

/* The row of the point that owns `hash`. */
void rl_successors_row(const rl_successors *successors, const rl_ring *ring, uint64_t hash,
                       uint32_t *row);

/* out[i * total ...] = the rows of keys[0..count), which are hashes if `hasher` is NULL, and
 * otherwise words. */
void rl_successors_rows(const rl_successors *successors, const rl_ring *ring,
                        const rl_hasher *hasher, const uint64_t *keys, size_t count, uint32_t *out);

/* out[i * total ...] = the row of point lo + i. */
void rl_successors_unpack(const rl_successors *successors, size_t lo, size_t count, uint32_t *out);

/* --- closeness ------------------------------------------------------------------------------ */

/* Each row of `width` positions in the order of their ranks[] (0, 1 or 2), equal ones as they
 * stood. */
void rl_rows_by_rank(const uint32_t *in, size_t count, size_t width, const uint8_t *ranks,
                     uint32_t *out);

#endif
