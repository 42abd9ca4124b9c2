/* Shuffle sharding (MacCarthaigh, "Shuffle Sharding: Massive and Magical Fault Isolation", 2014):
 * each tenant gets its own subset of the nodes, and its keys stay within that subset.
 *
 * A tenant ranks the nodes as rendezvous hashing does (rendezvous.h). A node's *round* is the number
 * of nodes of its zone that rank before it. The subset is the first nodes by (round, rank).
 *
 * That order does not depend on the size, so a larger subset contains a smaller one. A new node
 * changes no rank, and moves nodes of its own zone back by one round, in which each ranks before the
 * node that it follows there. So it displaces at most one node of a subset.
 *
 * The caller owns every buffer and keeps the state unchanged while anyone reads it. */
#ifndef RL_SHUFFLE_H
#define RL_SHUFFLE_H

#include "placer.h"

#define RL_SHUFFLE_NO_NODE UINT32_MAX

/* An entry is a node of positive weight. The entries of a zone are adjacent. */
typedef struct rl_shuffle {
    const uint64_t *salts;     /* [entries] */
    const double *weights;     /* [entries], positive and finite; NULL if all are equal */
    const double *bounds;      /* [entries]: rl_rendezvous_bound(weight) */
    const uint32_t *positions; /* [entries], distinct */
    const uint32_t *starts;    /* [zone_count + 1]; Invariant: ascending strictly, from 0 */
    size_t zone_count;         /* Invariant: >= 1 */
} rl_shuffle;

/* The working memory of one call for `count` tenants. Here and below, 1 <= size <= entries. */
size_t rl_shuffle_room_bytes(const rl_shuffle *state, size_t size, size_t count);

/* out[i * size ...] = the positions in the subset of the tenant whose hash is tenants[i]. */
void rl_shuffle_subsets(const rl_shuffle *state, const uint64_t *tenants, size_t count, size_t size,
                        uint32_t *out, void *room);

/* entries[0..size) = the entries of one tenant's subset. room: as for one tenant. */
void rl_shuffle_entries(const rl_shuffle *state, uint64_t tenant, size_t size, uint32_t *entries,
                        void *room);

/* The position of the owner of the hash `key` among `size` >= 1 entries of the tenant's subset. */
uint32_t rl_shuffle_owner(const rl_shuffle *state, uint64_t tenant, uint64_t key,
                          const uint32_t *entries, size_t size);

/* What a key's nodes are ordered by: the least draw first, and of equal ones the later position. */
uint64_t rl_shuffle_draw(const rl_shuffle *state, uint64_t tenant, uint64_t key, uint32_t entry);

/* out[i] = the position of the owner of the hash keys[i] in the subset of tenants[i].
 * excluded: NULL, or a flag for each position. A subset of excluded nodes gives NO_NODE. */
void rl_shuffle_owners(const rl_shuffle *state, const uint64_t *tenants, const uint64_t *keys,
                       size_t count, size_t size, const uint8_t *excluded, uint32_t *out,
                       void *room);

/* For each tenant of lo ... hi-1 and each tenant before it, add 1 to at_least[n] for every n from 1
 * to the number of nodes that their subsets share.
 *
 * subsets: rows of `size` distinct positions. members[starts[p] ... starts[p + 1]) are the tenants
 * whose subsets have position p, ascending. shared: a counter for each tenant, zero before and
 * after. at_least: [size + 1]. */
void rl_shuffle_overlaps(const uint32_t *subsets, size_t size, size_t lo, size_t hi,
                         const uint32_t *members, const uint64_t *starts, uint32_t *shared,
                         uint64_t *at_least);

#endif
