/* Place the points of a ring (ring.h): make their tokens, sort them, and fill the index.
 *
 * The caller owns every buffer, the scratch too. */
#ifndef RL_RING_BUILD_H
#define RL_RING_BUILD_H

#include "ring.h"

/* tokens[i] = hash(node_hash as 8 little-endian bytes, then first + i as 8 little-endian bytes).
 * first + count <= 2**32. */
void rl_ring_node_tokens(const rl_hasher *hasher, uint64_t node_hash, uint64_t first, size_t count,
                         uint64_t *tokens);

/* Sort `count` hashed tokens with the ids of their owners.  `scratch` has 20 bytes for each, and
 * 8 more, and is aligned to 8 bytes.  Tokens that crowd together would take quadratic time. */
void rl_ring_sort_points(uint64_t *tokens, uint32_t *ids, size_t count, void *scratch);

/* The nodes of a new ring, in the order of their names, which equal tokens keep.  A node's id is
 * its index here. */
typedef struct rl_ring_nodes {
    size_t count;
    const uint32_t *point_counts; /* [count] */
    const uint64_t *tokens;       /* those of id 0, then those of id 1 and so on; or NULL */
    /* Without tokens, a node has those of rl_ring_node_tokens() from 0 on. */
    const rl_hasher *hasher;
    const uint64_t *name_hashes; /* [count] */
} rl_ring_nodes;

/* The size of the scratch for a ring whose count and bits are set. */
size_t rl_ring_scratch_bytes(const rl_ring *ring, size_t node_count);

/* Fill ring->tokens, owners and starts, and the slices if there are any.  The caller has set
 * ring->count, which is the sum of the point counts, and the bits.
 *
 * ring->tokens has room for `token_room` >= count + RL_TOKENS_PAD tokens, all of which may be
 * overwritten.  With an eighth more than that, each token is usually hashed only once.
 * `scratch` is aligned to 8 bytes. */
void rl_ring_build(rl_ring *ring, size_t token_room, const rl_ring_nodes *nodes, void *scratch);

#endif
