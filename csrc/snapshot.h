/* A snapshot: one state of a ring or of a placer, with all that it takes to look up keys in it.
 *
 * Any number of threads may look up keys in one snapshot, because a lookup writes nothing to it.
 * A snapshot has at least one node that owns keys, so the lookup of an owner cannot fail. Results
 * are positions: indexes into the names of the nodes as they were when the snapshot was taken.
 *
 * This layout is private. Users see the opaque type of include/ringleader.h, which also explains
 * the functions that both headers have. */
#ifndef RL_SNAPSHOT_H
#define RL_SNAPSHOT_H

#include "placer.h"
#include "ring.h"

/* The last two are for rings with slices that hash an integer's 8 bytes with XXH3. */
enum { RL_WORDS_AS_BYTES = 0, RL_WORDS_SCALAR, RL_WORDS_AVX2 };

typedef struct rl_snapshot rl_snapshot;
struct rl_snapshot {
    rl_ring ring;            /* unused if there is a placer; the arrays are borrowed */
    const uint32_t *ranks;   /* id -> position, or NULL if ids are positions; borrowed */
    const rl_placer *placer; /* NULL for a ring; borrowed */
    uint64_t word_flip;      /* what the seed contributes to the XXH3 of a word */
    int word_path;           /* how one integer is looked up: one of RL_WORDS_* */
    int ints_as_text;        /* whether an integer key stands for its decimal text */
    int lacks_spread;        /* whether more than one replica is refused */
    uint32_t node_count;     /* every position is below it */
    uint32_t live_count;     /* nodes that own keys; Invariant: 1 <= live_count <= node_count */
    size_t id_bound;         /* every id is below it */
    rl_hasher hasher;
    void *owner;                 /* keeps all that is borrowed alive and unchanged */
    void (*drop)(rl_snapshot *); /* the last release calls it to free the owner and the snapshot */
    char gap[64];                /* so that counting references does not slow down the readers */
    long references;
};

/* Fill a snapshot in the caller's memory. It has one reference, and neither an owner nor `drop`.
 * The view and its hasher are copied. */
void rl_snapshot_of_ring(rl_snapshot *snapshot, const rl_ring_view *view, uint32_t node_count,
                         uint32_t live_count, int ints_as_text);
void rl_snapshot_of_placer(rl_snapshot *snapshot, const rl_placer *placer, uint32_t node_count,
                           int ints_as_text);

/* The owner of a text of `length` code points of `width` (1, 2 or 4) bytes each, or one of these. */
#define RL_OWNER_SURROGATE UINT32_MAX
#define RL_OWNER_NO_MEMORY (UINT32_MAX - 1)
uint32_t rl_owner_text(const rl_snapshot *snapshot, const void *text, size_t length, size_t width);

void rl_retain(rl_snapshot *snapshot);
void rl_release(rl_snapshot *snapshot);
uint32_t rl_node_count(const rl_snapshot *snapshot);

uint32_t rl_owner_u64(const rl_snapshot *snapshot, uint64_t key);
uint32_t rl_owner_i64(const rl_snapshot *snapshot, int64_t key);
uint32_t rl_owner_bytes(const rl_snapshot *snapshot, const void *key, size_t size);

void rl_owners_u64(const rl_snapshot *snapshot, const uint64_t *keys, size_t count, uint32_t *out);
void rl_owners_i64(const rl_snapshot *snapshot, const int64_t *keys, size_t count, uint32_t *out);
void rl_owners_bytes(const rl_snapshot *snapshot, const char *const *keys, const size_t *sizes,
                     size_t count, uint32_t *out);

size_t rl_replicas_u64(const rl_snapshot *snapshot, uint64_t key, size_t wanted, uint32_t *out);
size_t rl_replicas_i64(const rl_snapshot *snapshot, int64_t key, size_t wanted, uint32_t *out);
size_t rl_replicas_bytes(const rl_snapshot *snapshot, const void *key, size_t size, size_t wanted,
                         uint32_t *out);

#endif
