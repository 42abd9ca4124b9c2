#include "skipping.h"

#include <stdlib.h>

/* Keys are looked up as if nothing were excluded. Of each chunk, those that got an excluded node
 * are then looked up again, together. */
enum { CHUNK = 256, CANDIDATES_MIN = 4 * CHUNK };

typedef struct pending {
    size_t count;
    uint32_t rows[CHUNK];
    uint64_t hashes[CHUNK];
} pending;

RL_INLINE size_t is_excluded(const rl_skipping *state, uint32_t position) {
    return rl_has_bit(state->placer.excluded, position);
}

/* The rows of out[] that have an excluded node. No branch depends on them. */
RL_INLINE void collect(const rl_skipping *state, const uint64_t *hashes, size_t count,
                       size_t wanted, const uint32_t *out, pending *open) {
    size_t found = 0;
    for (size_t i = 0; i < count; i++) {
        size_t is_open = 0;
        for (size_t r = 0; r < wanted; r++) is_open |= is_excluded(state, out[i * wanted + r]);
        open->rows[found] = (uint32_t)i;
        found += is_open;
    }
    open->count = found;
    for (size_t i = 0; i < found; i++) open->hashes[i] = hashes[open->rows[i]];
}

/* Append `position` to row[0..found), unless it is excluded or there. Returns the new length.
 * The row has room for one more. `seen` marks it, and may be NULL if it has room for only one.
 * No branch depends on the position. */
RL_INLINE size_t meet(const rl_skipping *state, uint32_t position, uint32_t *row, size_t found,
                      uint64_t *seen) {
    size_t is_new = is_excluded(state, position) ^ 1;
    if (seen != NULL) {
        is_new &= rl_has_bit(seen, position) ^ 1;
        seen[position / 64] |= (uint64_t)is_new << position % 64;
    }
    row[found] = position;
    return found + is_new;
}

static void unmark(const uint32_t *row, size_t count, uint64_t *seen) {
    for (size_t r = 0; seen != NULL && r < count; r++) seen[row[r] / 64] = 0;
}

/* --- a ring --------------------------------------------------------------------------------- */

/* Fill a short row from the next few points, if their first nodes that are left are distinct. That
 * is mostly so, and unlike a walk, it has no branch that is hard to predict. */
RL_INLINE int short_ring_row(const rl_skipping *state, size_t point, size_t wanted, uint32_t *row) {
    enum { POINTS = 8 }; /* below RL_OWNERS_PAD */
    const rl_ring_view *view = state->placer.inner->ring;
    const uint32_t *ids = view->ring->owners + point;
    uint32_t left[POINTS];
    size_t count = 0, repeats = 0;
    const uint32_t *ranks = view->ids_are_positions ? NULL : view->ranks;
    for (size_t at = 0; at < POINTS; at++) {
        const uint32_t position = left[count] = ranks == NULL ? ids[at] : ranks[ids[at]];
        count += is_excluded(state, position) ^ 1;
    }
    if (count < wanted) return 0;
    for (size_t r = 0; r < wanted; r++) {
        for (size_t before = 0; before < r; before++) repeats |= left[before] == left[r];
        row[r] = left[r];
    }
    return !repeats;
}

static void ring_row(const rl_skipping *state, uint64_t hash, size_t wanted, uint32_t *row,
                     uint64_t *seen) {
    const rl_ring_view *view = state->placer.inner->ring;
    const rl_ring *ring = view->ring;
    rl_prefetch(ring->owners + ring->starts[hash >> (64 - ring->start_bits)]);
    size_t point = rl_ring_find(ring, hash);
    if (wanted == 2 && short_ring_row(state, point, 2, row)) return;
    if (wanted == 3 && short_ring_row(state, point, 3, row)) return;
    for (size_t found = 0; found < wanted; point++) {
        if (point == ring->count) point = 0;
        found = meet(state, view->ranks[ring->owners[point]], row, found, seen);
    }
    unmark(row, wanted, seen);
}

/* --- a placer whose replicas are rehashed --------------------------------------------------- */

/* The last new node among the owners of all rehashes. */
static RL_NOINLINE uint32_t last_rehashed(const rl_placer *inner, uint64_t hash) {
    uint32_t met[RL_REHASHES_MAX + 1];
    size_t count = 0;
    for (uint64_t turn = 0; turn <= RL_REHASHES_MAX; turn++) {
        const uint64_t again = turn == 0 ? hash : rl_placer_rehash(hash, turn);
        size_t at = 0;
        inner->owners(inner, &again, 1, met + count);
        while (met[at] != met[count]) at++;
        count += at == count;
    }
    return met[count - 1];
}

static void rehashed_row(const rl_skipping *state, uint64_t hash, size_t wanted, uint32_t *row,
                         uint64_t *seen) {
    const rl_placer *inner = state->placer.inner;
    size_t found = 0;
    uint32_t position;
    for (uint64_t turn = 0; found < wanted && turn <= RL_REHASHES_MAX; turn++) {
        const uint64_t again = turn == 0 ? hash : rl_placer_rehash(hash, turn);
        inner->owners(inner, &again, 1, &position);
        found = meet(state, position, row, found, seen);
    }
    if (found < wanted) position = last_rehashed(inner, hash);
    while (found < wanted) {
        position = (size_t)position + 1 == inner->node_count ? 0 : position + 1;
        if (rl_placer_is_live(inner, position)) found = meet(state, position, row, found, seen);
    }
    unmark(row, wanted, seen);
}

/* A turn at a time for all keys, so that the placer can use vectors. */
static void settle_rehashed(const rl_skipping *state, pending *open, uint32_t *out) {
    uint64_t again[CHUNK];
    uint32_t found[CHUNK];
    for (uint64_t turn = 1; open->count > 0 && turn <= RL_REHASHES_MAX; turn++) {
        size_t left = 0;
        for (size_t i = 0; i < open->count; i++) again[i] = rl_placer_rehash(open->hashes[i], turn);
        state->placer.inner->owners(state->placer.inner, again, open->count, found);
        for (size_t i = 0; i < open->count; i++) {
            out[open->rows[i]] = found[i];
            open->rows[left] = open->rows[i];
            open->hashes[left] = open->hashes[i];
            left += is_excluded(state, found[i]);
        }
        open->count = left;
    }
    for (size_t i = 0; i < open->count; i++)
        rehashed_row(state, open->hashes[i], 1, out + open->rows[i], NULL);
}

/* --- any other placer ----------------------------------------------------------------------- */

static size_t seen_words(const rl_skipping *state) {
    return state->placer.inner->node_count / 64 + 1;
}

static size_t candidates_max(const rl_skipping *state) {
    const size_t met_max = rl_placer_met_max(state->placer.inner);
    return met_max > CANDIDATES_MIN ? met_max : CANDIDATES_MIN;
}

size_t rl_skipping_room_bytes(const rl_skipping *state) {
    if (state->placer.inner->ring != NULL || state->rehashes) return 0;
    return seen_words(state) * sizeof(uint64_t) + candidates_max(state) * sizeof(uint32_t);
}

/* Ask for ever more replicas, until enough of them are not excluded. */
static void settle_widening(const rl_skipping *state, pending *open, size_t wanted, uint32_t *out) {
    if (open->count == 0) return;
    const rl_placer *inner = state->placer.inner;
    void *own = malloc(rl_skipping_room_bytes(state));
    uint64_t *seen = own != NULL ? own : state->borrow_spare(state);
    uint32_t *candidates = (uint32_t *)(seen + seen_words(state));
    memset(seen, 0, seen_words(state) * sizeof *seen);
    for (size_t width = wanted + 1; open->count > 0; width *= 2) {
        const int is_last = width >= rl_placer_met_max(inner);
        if (is_last) width = rl_placer_met_max(inner);
        const size_t together = candidates_max(state) / width;
        size_t left = 0;
        for (size_t lo = 0; lo < open->count; lo += together) {
            const size_t size = open->count - lo < together ? open->count - lo : together;
            inner->replicas(inner, open->hashes + lo, size, width, candidates, seen);
            for (size_t i = 0; i < size; i++) {
                uint32_t *met = candidates + i * width, *row = out + open->rows[lo + i] * wanted;
                size_t found = 0;
                for (size_t r = 0; r < width; r++) {
                    met[found] = met[r];
                    found += !is_excluded(state, met[r]);
                }
                /* Like a table of partitions, repeat the first node where there are too few. */
                for (size_t r = 0; r < wanted; r++) row[r] = met[r < found ? r : 0];
                open->rows[left] = open->rows[lo + i];
                open->hashes[left] = open->hashes[lo + i];
                left += found < wanted && !is_last;
            }
        }
        open->count = left;
    }
    if (own == NULL) state->return_spare(state);
    free(own);
}

/* --- the placer ----------------------------------------------------------------------------- */

static void settle_owners(const rl_skipping *state, pending *open, uint32_t *out) {
    if (state->placer.inner->ring != NULL) {
        for (size_t i = 0; i < open->count; i++)
            ring_row(state, open->hashes[i], 1, out + open->rows[i], NULL);
    } else if (state->rehashes) {
        settle_rehashed(state, open, out);
    } else {
        settle_widening(state, open, 1, out);
    }
}

RL_INLINE void copy_rows(const rl_skipping *state, const uint64_t *hashes, size_t count,
                         size_t wanted, uint32_t *RL_RESTRICT out) {
    const uint32_t *rows = state->rows, shift = 63 - state->power;
    const size_t width = state->row_width;
    for (size_t i = 0; i < count; i++)
        for (size_t r = 0; r < wanted; r++)
            out[i * wanted + r] = rows[(size_t)(hashes[i] >> 1 >> shift) * width + r];
}

static void owners(const rl_placer *placer, const uint64_t *hashes, size_t count, uint32_t *out) {
    const rl_skipping *state = (const rl_skipping *)placer;
    pending open;
    if (state->rows != NULL) {
        copy_rows(state, hashes, count, 1, out);
        return;
    }
    state->placer.inner->owners(state->placer.inner, hashes, count, out);
    for (size_t lo = 0; lo < count; lo += CHUNK) {
        collect(state, hashes + lo, count - lo < CHUNK ? count - lo : CHUNK, 1, out + lo, &open);
        settle_owners(state, &open, out + lo);
    }
}

static void replicas(const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
                     uint32_t *out, uint64_t *seen) {
    const rl_skipping *state = (const rl_skipping *)placer;
    pending open;
    if (state->rows != NULL && wanted <= state->row_width) {
        if (wanted == 3)
            copy_rows(state, hashes, count, 3, out);
        else
            copy_rows(state, hashes, count, wanted, out);
        return;
    }
    if (state->placer.inner->ring != NULL || state->rehashes) {
        for (size_t i = 0; i < count; i++)
            (state->rehashes ? rehashed_row : ring_row)(state, hashes[i], wanted, out + i * wanted,
                                                        seen);
        return;
    }
    state->placer.inner->replicas(state->placer.inner, hashes, count, wanted, out, seen);
    for (size_t lo = 0; lo < count; lo += CHUNK) {
        const size_t size = count - lo < CHUNK ? count - lo : CHUNK;
        collect(state, hashes + lo, size, wanted, out + lo * wanted, &open);
        settle_widening(state, &open, wanted, out + lo * wanted);
    }
}

void rl_skipping_tabulate(rl_skipping *state, uint32_t power, size_t width, uint32_t *rows,
                          uint64_t *seen) {
    const uint64_t count = (uint64_t)1 << power;
    uint64_t hashes[CHUNK];
    for (uint64_t lo = 0; lo < count; lo += CHUNK) {
        const size_t size = count - lo < CHUNK ? (size_t)(count - lo) : CHUNK;
        for (size_t i = 0; i < size; i++) hashes[i] = (lo + i) << 1 << (63 - power);
        replicas(&state->placer, hashes, size, width, rows + lo * width, seen);
    }
    state->rows = rows;
    state->power = power;
    state->row_width = width;
}

void rl_skipping_init(rl_skipping *state) {
    state->placer.hasher = state->placer.inner->hasher;
    state->placer.owners = owners;
    state->placer.replicas = replicas;
}
