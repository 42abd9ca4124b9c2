#include "placer.h"

RL_INLINE int seen_before(uint64_t *seen, uint32_t position) {
    uint64_t bit = (uint64_t)1 << (position % 64);
    if (seen[position / 64] & bit) return 1;
    seen[position / 64] |= bit;
    return 0;
}

RL_INLINE uint32_t live_at(const rl_placer *placer, size_t rank) {
    return placer->live ? placer->live[rank] : (uint32_t)rank;
}

/* The rank of the first live position after `position`, cyclically. */
static size_t rank_after(const rl_placer *placer, uint32_t position) {
    size_t lo = 0, hi = placer->live_count;
    while (lo < hi) {
        size_t middle = lo + (hi - lo) / 2;
        if (live_at(placer, middle) <= position) {
            lo = middle + 1;
        } else {
            hi = middle;
        }
    }
    return lo == placer->live_count ? 0 : lo;
}

int rl_placer_is_live(const rl_placer *placer, uint32_t position) {
    if (placer->inner != NULL)
        return rl_placer_is_live(placer->inner, position) && !rl_has_bit(placer->excluded, position);
    if (placer->live == NULL) return position < placer->live_count;
    if (placer->live_count == 0) return 0;
    const size_t after = rank_after(placer, position);
    return placer->live[(after == 0 ? placer->live_count : after) - 1] == position;
}

static void row_of(const rl_placer *placer, uint64_t hash, size_t wanted, uint32_t *out,
                   uint64_t *seen) {
    placer->owners(placer, &hash, 1, out);
    size_t found = 1;
    seen_before(seen, out[0]);
    for (uint64_t turn = 1; found < wanted && turn <= RL_REHASHES_MAX; turn++) {
        uint64_t again = rl_placer_rehash(hash, turn);
        placer->owners(placer, &again, 1, out + found);
        found += !seen_before(seen, out[found]);
    }
    if (found < wanted) {
        size_t rank = rank_after(placer, out[found - 1]);
        for (; found < wanted; rank = rank + 1 == placer->live_count ? 0 : rank + 1) {
            out[found] = live_at(placer, rank);
            found += !seen_before(seen, out[found]);
        }
    }
    for (size_t r = 0; r < wanted; r++) seen[out[r] / 64] = 0;
}

/* Short rows are searched for a node, because the keys of a chunk cannot share `seen`. */
enum { CHUNK = 256, KEYS_MIN = 8, SHORT_ROW_MAX = 32 };

/* Each turn asks the placer for all keys that still lack a replica, so that it can use vectors. */
static void rows_of(const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
                    uint32_t *out, uint64_t *seen) {
    uint64_t again[CHUNK];
    uint32_t open[CHUNK], found[CHUNK], met[CHUNK];
    for (uint32_t i = 0; i < count; i++) open[i] = i, found[i] = 0;
    for (uint64_t turn = 0; count > 0 && turn <= RL_REHASHES_MAX; turn++) {
        for (size_t i = 0; turn > 0 && i < count; i++)
            again[i] = rl_placer_rehash(hashes[open[i]], turn);
        placer->owners(placer, turn == 0 ? hashes : again, count, met);
        size_t left = 0;
        for (size_t i = 0; i < count; i++) {
            uint32_t *row = out + open[i] * wanted, size = found[i], is_new = 1;
            for (uint32_t r = 0; r < size; r++) is_new &= row[r] != met[i];
            row[size] = met[i];
            open[left] = open[i];
            found[left] = size + is_new;
            left += size + is_new < wanted;
        }
        count = left;
    }
    for (size_t i = 0; i < count; i++)
        row_of(placer, hashes[open[i]], wanted, out + open[i] * wanted, seen);
}

void rl_placer_rehash_replicas(const rl_placer *placer, const uint64_t *hashes, size_t count,
                               size_t wanted, uint32_t *out, uint64_t *seen) {
    size_t i = 0;
    for (size_t size; wanted <= SHORT_ROW_MAX && count - i >= KEYS_MIN; i += size) {
        size = count - i < CHUNK ? count - i : CHUNK;
        rows_of(placer, hashes + i, size, wanted, out + i * wanted, seen);
    }
    for (; i < count; i++) row_of(placer, hashes[i], wanted, out + i * wanted, seen);
}
