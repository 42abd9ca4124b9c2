/* The walk from a hash's first bucket, past removed buckets, to a live one.
 *
 * AnchorHash and MementoHash differ in the first bucket and in the replacement of a removed one.
 * The walk is the same (csrc/anchor.h, csrc/memento.h).
 *
 * An entry describes one bucket:
 *
 *     low half    0 if it is live; else the number of live buckets just after its removal
 *     high half   the position of its node if it is live; else the bucket that replaced it */
#ifndef RL_BUCKETS_H
#define RL_BUCKETS_H

#include "placer.h"

typedef struct rl_buckets {
    rl_placer placer;
    uint32_t bucket_count;   /* Invariant: 1 <= bucket_count <= RL_BUCKETS_MAX */
    const uint64_t *entries; /* [bucket_count] */
} rl_buckets;

#define RL_BUCKETS_MAX 0x7FFFFFFFu

/* In: buckets[i] = the first bucket of hashes[i].  Out: the position of its node.
 * At least one bucket stands.  O(log(buckets / standing)^2) steps a hash on average. */
void rl_buckets_settle(const rl_buckets *state, const uint64_t *hashes, size_t count,
                       uint32_t *buckets);

#endif
