/* A placer that leaves some nodes of another placer out, without building a table.
 *
 * A key meets the nodes in the same order as before, and passes the excluded ones. Positions do not
 * change. The caller owns every buffer and keeps all of it unchanged while anyone reads it. */
#ifndef RL_SKIPPING_H
#define RL_SKIPPING_H

#include "placer.h"
#include "ring.h"

typedef struct rl_skipping rl_skipping;
struct rl_skipping {
    rl_placer placer;     /* live_count leaves the excluded nodes out; `inner` takes no spans */
    int rehashes;         /* whether the replicas of `inner` are rl_placer_rehash_replicas */
    const uint32_t *rows; /* NULL, or [2**power][row_width]: see rl_skipping_tabulate() */
    uint32_t power;
    size_t row_width;
    /* A lookup cannot fail, but those of a placer that does not rehash need working memory. If
     * malloc() has none, they wait for a spare of rl_skipping_room_bytes() and give it back. */
    void *(*borrow_spare)(const rl_skipping *state);
    void (*return_spare)(const rl_skipping *state);
    void *context; /* for these two */
};

/* Sets the functions and the hasher. The caller has set `inner`, and sets the rest. */
void rl_skipping_init(rl_skipping *state);

/* The size of the spare; 0 if none is needed. */
size_t rl_skipping_room_bytes(const rl_skipping *state);

/* For a placer whose answers depend only on the top `power` <= 32 bits of a hash: fill rows[] with
 * the first `width` <= live_count replicas of each of their values, and answer from it from now on.
 * seen: as in rl_placer.replicas. */
void rl_skipping_tabulate(rl_skipping *state, uint32_t power, size_t width, uint32_t *rows,
                          uint64_t *seen);

#endif
