#include "ring.h"

#include <assert.h>

#include "neon.h"
#include "simd.h"
#include "slices.h"

#if RL_X86_64
#include <immintrin.h>
#endif

/* --- sizes ---------------------------------------------------------------------------------- */

static uint32_t log2_ceil(size_t count) {
    uint32_t bits = 0;
    while (((size_t)1 << bits) < count) bits++;
    return bits;
}

uint32_t rl_ring_start_bits(size_t count) {
    uint32_t bits = log2_ceil(count);
    return bits < 1 ? 1 : bits > 26 ? 26 : bits;
}

uint32_t rl_ring_slice_bits(size_t count, size_t id_bound) {
    if (id_bound > RL_SLICE_IDS_MAX) return 0;
    /* 1.75 to 3.5 points a slice: more cross its room, fewer make the table large. */
    uint32_t bits = log2_ceil(count + count / 7);
    return bits < 3 ? 1 : bits - 2 > 26 ? 26 : bits - 2;
}

/* --- exact search --------------------------------------------------------------------------- */

/* Where chosen tokens crowd into one bucket; hashed ones leave one or two there. */
static RL_NOINLINE size_t crowded_find(const rl_ring *ring, uint64_t hash, size_t lo) {
    size_t hi = ring->starts[(hash >> (64 - ring->start_bits)) + 1];
    while (lo < hi) {
        size_t middle = lo + (hi - lo) / 2;
        if (ring->tokens[middle] < hash) {
            lo = middle + 1;
        } else {
            hi = middle;
        }
    }
    return lo;
}

/* The first point at or after `lo`, the start of hash's bucket, whose token is >= hash.  Without
 * a branch: tokens of later buckets and of the pad are never below hash, so they count nothing. */
RL_INLINE size_t find_from(const rl_ring *ring, uint64_t hash, size_t lo) {
    const uint64_t *tokens = ring->tokens + lo;
    size_t below = (size_t)(tokens[0] < hash) + (size_t)(tokens[1] < hash) +
                   (size_t)(tokens[2] < hash) + (size_t)(tokens[3] < hash);
    if (RL_UNLIKELY(below == 4)) return crowded_find(ring, hash, lo + below);
    return lo + below;
}

RL_INLINE size_t find(const rl_ring *ring, uint64_t hash) {
    return find_from(ring, hash, ring->starts[hash >> (64 - ring->start_bits)]);
}

size_t rl_ring_find(const rl_ring *ring, uint64_t hash) { return find(ring, hash); }

/* --- changes -------------------------------------------------------------------------------- */

void rl_ring_pad(rl_ring *ring) {
    for (size_t i = 0; i < RL_TOKENS_PAD; i++) ring->tokens[ring->count + i] = UINT64_MAX;
    /* Read from the pad itself where the ring is shorter than the pad. */
    for (size_t i = 0; i < RL_OWNERS_PAD; i++) ring->owners[ring->count + i] = ring->owners[i];
}

static void copy_points(rl_ring *ring, size_t to, const rl_ring *old, size_t from, size_t count) {
    memcpy(ring->tokens + to, old->tokens + from, count * sizeof *ring->tokens);
    memcpy(ring->owners + to, old->owners + from, count * sizeof *ring->owners);
}

/* starts of the new ring: each bucket moves by the number of changes before it, times `step`. */
static void shift_starts(rl_ring *ring, const rl_ring *old, const uint64_t *changes,
                         size_t change_count, uint32_t step) {
    const size_t buckets = (size_t)1 << ring->start_bits;
    size_t bucket = 0;
    uint32_t moved = 0;
    for (size_t i = 0; i <= change_count; i++, moved += step) {
        size_t end = i == change_count ? buckets
                                       : (size_t)(changes[i] >> (64 - ring->start_bits));
        for (; bucket <= end; bucket++) ring->starts[bucket] = old->starts[bucket] + moved;
    }
}

void rl_ring_insert(rl_ring *ring, const rl_ring *old, const uint64_t *changes,
                    size_t change_count, uint32_t id, const uint32_t *ranks) {
    size_t from = 0, to = 0;
    for (size_t i = 0; i < change_count; i++) {
        size_t place = find(old, changes[i]);
        while (place < old->count && old->tokens[place] == changes[i] &&
               ranks[old->owners[place]] <= ranks[id])
            place++;
        copy_points(ring, to, old, from, place - from);
        to += place - from;
        from = place;
        ring->tokens[to] = changes[i];
        ring->owners[to++] = id;
    }
    copy_points(ring, to, old, from, old->count - from);
    ring->count = old->count + change_count;
    rl_ring_pad(ring);
    shift_starts(ring, old, changes, change_count, 1);
}

int rl_ring_remove(rl_ring *ring, const rl_ring *old, const uint64_t *changes,
                   size_t change_count, uint32_t id) {
    size_t from = 0, to = 0;
    for (size_t i = 0; i < change_count; i++) {
        size_t place = find(old, changes[i]);
        /* A node's two equal tokens are two points: the second is found behind the first. */
        if (place < from) place = from;
        while (place < old->count && old->tokens[place] == changes[i] && old->owners[place] != id)
            place++;
        if (place == old->count || old->tokens[place] != changes[i]) return -1;
        copy_points(ring, to, old, from, place - from);
        to += place - from;
        from = place + 1;
    }
    copy_points(ring, to, old, from, old->count - from);
    ring->count = old->count - change_count;
    rl_ring_pad(ring);
    shift_starts(ring, old, changes, change_count, (uint32_t)-1);
    return 0;
}

int rl_ring_replace(rl_ring *ring, const rl_ring *old, const uint64_t *gone, size_t gone_count,
                    const uint64_t *tokens, const uint32_t *ids, size_t added_count) {
    size_t from = 0, to = 0, bucket = 0, removed = 0, added = 0;
    for (;;) {
        const int ends = removed == gone_count && added == added_count;
        const int removes =
            removed < gone_count && (added == added_count || gone[removed] <= tokens[added]);
        const uint64_t token = ends ? UINT64_MAX : removes ? gone[removed] : tokens[added];
        size_t place = ends ? old->count : find(old, token);
        if (place < from) place = from; /* the point of this token was just removed */
        copy_points(ring, to, old, from, place - from);
        to += place - from;
        from = place;
        const size_t end = (size_t)(token >> (64 - ring->start_bits)) + 1;
        const uint32_t moved = (uint32_t)(added - removed);
        for (; bucket < end; bucket++) ring->starts[bucket] = old->starts[bucket] + moved;
        if (ends) break;
        if (removes) {
            from++;
            removed++;
        } else {
            if (place < old->count && old->tokens[place] == token) return -1;
            ring->tokens[to] = token;
            ring->owners[to++] = ids[added++];
        }
    }
    ring->count = to;
    ring->starts[bucket] = (uint32_t)to;
    rl_ring_pad(ring);
    return 0;
}

void rl_ring_patch_slices(rl_ring *ring, const uint64_t *changes, size_t change_count) {
    const uint32_t shift = 64 - ring->slice_bits;
    for (size_t i = 0; i < change_count; i++) {
        size_t own = (size_t)(changes[i] >> shift);
        size_t first = ring->starts[own << (ring->start_bits - ring->slice_bits)];
        fill_slices(ring, first_to_name(ring, first), own + 1);
    }
    /* Behind the last point the circle wraps to the first, whoever owns it now. */
    fill_slices(ring, first_to_name(ring, ring->count), (size_t)1 << ring->slice_bits);
}

/* --- owners of many hashes ------------------------------------------------------------------ */

uint32_t rl_ring_owner(const rl_ring *ring, uint64_t hash) {
    if (ring->slice_bits != 0) {
        uint32_t fraction = fraction_of(hash, ring->slice_bits);
        uint32_t word = *word_at(ring->slices + (hash >> (64 - ring->slice_bits)), fraction);
        if (RL_LIKELY(!is_open(word, fraction))) return word & OWNER_MASK;
    }
    return ring->owners[find(ring, hash)];
}

/* Keys looked up together, and how far ahead of them slices are fetched.  Up to 2**13 slices are in
 * a second-level cache already. */
enum { BLOCK = 512, AHEAD = 32, CACHED_BITS = 13 };

/* Keys of a block that slices left open.  They are settled at its end, one after the other, so that
 * their cache misses overlap instead of stalling the keys between them. */
typedef struct pending {
    size_t count;
    uint32_t places[BLOCK];
} pending;

static RL_NOINLINE void settle(const rl_ring *ring, const uint64_t *hashes, const pending *open,
                               uint32_t *out) {
    for (size_t i = 0; i < open->count; i++)
        out[open->places[i]] = ring->owners[find(ring, hashes[open->places[i]])];
}

static void block_scalar(const rl_ring *ring, const uint64_t *hashes, size_t count,
                         uint32_t *out) {
    const rl_slice *slices = ring->slices;
    const uint32_t bits = ring->slice_bits, shift = 64 - bits;
    pending open;
    open.count = 0;
    for (size_t i = 0; i < count && i < AHEAD; i++) rl_prefetch(slices + (hashes[i] >> shift));
    for (size_t i = 0; i < count; i++) {
        if (i + AHEAD < count) rl_prefetch(slices + (hashes[i + AHEAD] >> shift));
        uint32_t fraction = fraction_of(hashes[i], bits);
        uint32_t word = *word_at(slices + (hashes[i] >> shift), fraction);
        out[i] = word & OWNER_MASK;
        if (RL_UNLIKELY(is_open(word, fraction))) open.places[open.count++] = (uint32_t)i;
    }
    if (open.count != 0) settle(ring, hashes, &open, out);
}

static void owners_exact(const rl_ring *ring, const uint64_t *hashes, size_t count,
                         uint32_t *out) {
    /* Three cache misses a key in a row; two distances of prefetches make them overlap. */
    enum { AHEAD = 16 };
    const uint32_t shift = 64 - ring->start_bits;
    for (size_t i = 0; i < count; i++) {
        if (i + 2 * AHEAD < count) rl_prefetch(ring->starts + (hashes[i + 2 * AHEAD] >> shift));
        if (i + AHEAD < count) rl_prefetch(ring->tokens + ring->starts[hashes[i + AHEAD] >> shift]);
        out[i] = ring->owners[find(ring, hashes[i])];
    }
}

#if RL_X86_64
/* A hash as the search wants it: its fraction, and where its slice lies, in bytes. */
typedef struct spot {
    uint32_t fraction, offset;
} spot;

/* One compare with all words of a slice, whose number below the fraction is the answer's place.
 * AVX-512 has nothing better: its gathers cost more than these loads. */
RL_TARGET_AVX2 static void block_avx2(const rl_ring *ring, const uint64_t *hashes, size_t count,
                                      uint32_t *out) {
    enum { STEP = 8 };
    const char *slices = (const char *)ring->slices;
    const __m128i to_fraction = _mm_cvtsi32_si128((int)(48 - ring->slice_bits));
    const __m256i to_offset = _mm256_set1_epi64x((long long)5 << 32); /* 2**5 bytes a slice */
    const __m256i flip = _mm256_set1_epi64x((long long)FLIP);
    const __m256i owner_mask = _mm256_set1_epi32(OWNER_MASK), zero = _mm256_setzero_si256();
    spot spots[BLOCK + AHEAD];
    pending open;
    open.count = 0;
    const size_t whole = count & ~(size_t)(STEP - 1);
    for (size_t i = 0; i < whole; i += 4) {
        __m256i hash = _mm256_loadu_si256((const __m256i *)(hashes + i));
        hash = _mm256_slli_epi64(_mm256_srl_epi64(hash, to_fraction), 16);
        hash = _mm256_xor_si256(_mm256_sllv_epi32(hash, to_offset), flip);
        _mm256_storeu_si256((__m256i *)(spots + i), hash);
    }
    const int fetches = ring->slice_bits > CACHED_BITS;
    if (fetches) {
        /* Behind the last there is nothing to fetch: the first slice. */
        memset(spots + whole, 0, AHEAD * sizeof *spots);
        for (size_t i = 0; i < AHEAD && i < whole; i++) rl_prefetch(slices + spots[i].offset);
    }
    for (size_t i = 0; i < whole; i += STEP) {
        if (fetches)
            for (size_t j = i + AHEAD; j < i + AHEAD + STEP; j++)
                rl_prefetch(slices + spots[j].offset);
        for (size_t j = i; j < i + STEP; j++) {
            const rl_slice *slice = (const rl_slice *)(slices + spots[j].offset);
            out[j] = word_at_avx2(slice, spots[j].fraction);
        }
        /* is_open() of eight words. */
        __m256 first = _mm256_loadu_ps((const float *)(spots + i));
        __m256 last = _mm256_loadu_ps((const float *)(spots + i + 4));
        __m256i fractions = _mm256_castps_si256(_mm256_shuffle_ps(first, last, 0x88));
        fractions = _mm256_permute4x64_epi64(fractions, 0xD8);
        __m256i word = _mm256_loadu_si256((const __m256i *)(out + i));
        __m256i differ = _mm256_srli_epi32(_mm256_xor_si256(word, fractions), 16);
        word = _mm256_and_si256(word, owner_mask);
        _mm256_storeu_si256((__m256i *)(out + i), word);
        __m256i is_open = _mm256_or_si256(_mm256_cmpeq_epi32(differ, zero),
                                          _mm256_cmpeq_epi32(word, owner_mask));
        uint32_t left = (uint32_t)_mm256_movemask_ps(_mm256_castsi256_ps(is_open));
        for (; RL_UNLIKELY(left != 0); left &= left - 1)
            open.places[open.count++] = (uint32_t)i + (uint32_t)_tzcnt_u32(left);
    }
    if (open.count != 0) settle(ring, hashes, &open, out);
    for (size_t i = whole; i < count; i++) out[i] = rl_ring_owner(ring, hashes[i]);
}
#elif RL_NEON
/* For each of four pairs of a slice's words, minus the number of those below `fraction`. */
RL_INLINE uint32x4_t below_neon(const rl_slice *slice, int32x4_t fraction) {
    const int32_t *words = (const int32_t *)slice->words;
    return vaddq_u32(vcltq_s32(vld1q_s32(words), fraction),
                     vcltq_s32(vld1q_s32(words + 4), fraction));
}

/* As with AVX2, the number of words below the fraction is the answer's place.  Four keys share the
 * sums.  Each pass leaves its results in memory, from which they are cheaper to take one by one. */
static void block_neon(const rl_ring *ring, const uint64_t *hashes, size_t count, uint32_t *out) {
    const rl_slice *slices = ring->slices;
    const int64x2_t to_fraction = vdupq_n_s64((int64_t)ring->slice_bits - 48);
    const uint32x4_t owner_mask = vdupq_n_u32(OWNER_MASK);
    const size_t whole = count & ~(size_t)3;
    uint32_t fractions[BLOCK], places[BLOCK + AHEAD];
    pending open;
    open.count = 0;
    for (size_t i = 0; i < whole; i += 4) {
        const rl_neon_halves spot = rl_neon_halves_of(
            vshlq_n_u64(vshlq_u64(vld1q_u64(hashes + i), to_fraction), 16),
            vshlq_n_u64(vshlq_u64(vld1q_u64(hashes + i + 2), to_fraction), 16));
        vst1q_u32(fractions + i, veorq_u32(spot.low, vdupq_n_u32(FLIP)));
        vst1q_u32(places + i, spot.high);
    }
    const int fetches = ring->slice_bits > CACHED_BITS;
    if (fetches) {
        memset(places + whole, 0, AHEAD * sizeof *places);
        for (size_t i = 0; i < AHEAD && i < whole; i++) rl_prefetch(slices + places[i]);
    }
    for (size_t i = 0; i < whole; i += 4) {
        if (fetches)
            for (size_t j = i + AHEAD; j < i + AHEAD + 4; j++) rl_prefetch(slices + places[j]);
        const int32x4_t four = vreinterpretq_s32_u32(vld1q_u32(fractions + i));
        const uint32x4_t below =
            vpaddq_u32(vpaddq_u32(below_neon(slices + places[i], vdupq_laneq_s32(four, 0)),
                                  below_neon(slices + places[i + 1], vdupq_laneq_s32(four, 1))),
                       vpaddq_u32(below_neon(slices + places[i + 2], vdupq_laneq_s32(four, 2)),
                                  below_neon(slices + places[i + 3], vdupq_laneq_s32(four, 3))));
        /* From here on, a place counts words instead of slices. */
        vst1q_u32(places + i, vsubq_u32(vshlq_n_u32(vld1q_u32(places + i), 3), below));
    }
    const uint32_t *words = (const uint32_t *)slices;
    for (size_t i = 0; i < whole; i += 4) {
        uint32x4_t word = vld1q_dup_u32(words + places[i]);
        word = vld1q_lane_u32(words + places[i + 1], word, 1);
        word = vld1q_lane_u32(words + places[i + 2], word, 2);
        word = vld1q_lane_u32(words + places[i + 3], word, 3);
        vst1q_u32(out + i, vandq_u32(word, owner_mask));
        /* is_open(): a word's upper half is the fraction's, or its lower half is the mask. */
        const uint32x4_t other = vorrq_u32(vld1q_u32(fractions + i), owner_mask);
        const uint16x8_t same =
            vceqq_u16(vreinterpretq_u16_u32(word), vreinterpretq_u16_u32(other));
        if (RL_LIKELY(vmaxvq_u32(vreinterpretq_u32_u16(same)) == 0)) continue;
        for (size_t j = i; j < i + 4; j++)
            if (is_open(words[places[j]], fractions[j])) open.places[open.count++] = (uint32_t)j;
    }
    if (open.count != 0) settle(ring, hashes, &open, out);
    for (size_t i = whole; i < count; i++) out[i] = rl_ring_owner(ring, hashes[i]);
}
#endif

void rl_ring_owners(const rl_ring *ring, const uint64_t *hashes, size_t count, uint32_t *out) {
    if (ring->slice_bits == 0) {
        owners_exact(ring, hashes, count, out);
        return;
    }
    for (size_t i = 0; i < count; i += BLOCK) {
        size_t size = count - i < BLOCK ? count - i : BLOCK;
#if RL_X86_64
        if (rl_simd() >= RL_SIMD_AVX2) {
            block_avx2(ring, hashes + i, size, out + i);
            continue;
        }
#elif RL_NEON
        if (rl_simd() == RL_SIMD_NEON) {
            block_neon(ring, hashes + i, size, out + i);
            continue;
        }
#endif
        block_scalar(ring, hashes + i, size, out + i);
    }
}

void rl_ring_word_owners(const rl_ring *ring, const rl_hasher *hasher, const uint64_t *words,
                         size_t count, uint32_t *out) {
    uint64_t hashes[BLOCK];
    for (size_t i = 0; i < count; i += BLOCK) {
        size_t size = count - i < BLOCK ? count - i : BLOCK;
        rl_hash_words(hasher, words + i, size, hashes);
        rl_ring_owners(ring, hashes, size, out + i);
    }
}

/* --- replicas ------------------------------------------------------------------------------- */

static RL_NOINLINE void walk_from(const rl_ring *ring, size_t point, size_t wanted,
                                  uint32_t *ids, uint64_t *seen) {
    size_t found = 0;
    for (size_t step = 0; step < ring->count && found < wanted; step++) {
        if (point >= ring->count) point = 0;
        uint32_t id = ring->owners[point++];
        if (wanted <= RL_WALK_LINEAR) {
            size_t i = 0;
            while (i < found && ids[i] != id) i++;
            if (i < found) continue;
        } else {
            uint64_t bit = (uint64_t)1 << (id & 63);
            if (seen[id >> 6] & bit) continue;
            seen[id >> 6] |= bit;
        }
        ids[found++] = id;
    }
    assert(found == wanted);
    if (wanted > RL_WALK_LINEAR)
        for (size_t i = 0; i < found; i++) seen[ids[i] >> 6] = 0;
}

/* Neighbours on the circle mostly belong to distinct nodes: then they are the answer. */
RL_INLINE void walk(const rl_ring *ring, size_t point, size_t wanted, uint32_t *ids,
                    uint64_t *seen) {
    const uint32_t *owners = ring->owners + point;
    if (wanted == 3) {
        uint32_t a = owners[0], b = owners[1], c = owners[2];
        ids[0] = a;
        ids[1] = b;
        ids[2] = c;
        if (RL_LIKELY((a != b) & (b != c) & (a != c))) return;
    } else if (wanted == 2) {
        ids[0] = owners[0];
        ids[1] = owners[1];
        if (RL_LIKELY(ids[0] != ids[1])) return;
    }
    walk_from(ring, point, wanted, ids, seen);
}

RL_INLINE int slices_serve(const rl_ring *ring, size_t wanted) {
    return ring->slice_bits != 0 && (wanted == 2 || wanted == FOLLOWERS);
}

/* Two or three nodes with one cache miss.  Returns 0 if the slice does not know them. */
RL_INLINE int walk_slice(const rl_ring *ring, uint64_t hash, size_t wanted, uint32_t *ids) {
    const rl_slice *slice = ring->slices + (hash >> (64 - ring->slice_bits));
    const uint32_t fraction = fraction_of(hash, ring->slice_bits);
    const uint32_t *word = word_at(slice, fraction);
    if (RL_UNLIKELY(word > slice->words + RL_SLICE_WORDS - wanted || is_open(*word, fraction)))
        return 0;
    uint32_t a = word[0] & OWNER_MASK, b = word[1] & OWNER_MASK;
    uint32_t last = word[wanted - 1] & OWNER_MASK;
    ids[0] = a;
    ids[1] = b;
    ids[wanted - 1] = last;
    return a != b && a != last && (wanted == 2 || b != last) && last != OWNER_MASK;
}

void rl_ring_walk(const rl_ring *ring, uint64_t hash, size_t wanted, uint32_t *ids,
                  uint64_t *seen) {
    if (slices_serve(ring, wanted) && walk_slice(ring, hash, wanted, ids)) return;
    size_t start = ring->starts[hash >> (64 - ring->start_bits)];
    rl_prefetch(ring->owners + start);
    walk(ring, find_from(ring, hash, start), wanted, ids, seen);
}

void rl_ring_walks(const rl_ring *ring, const uint64_t *hashes, size_t count, size_t wanted,
                   uint32_t *ids, uint64_t *seen) {
    if (slices_serve(ring, wanted)) {
        const uint32_t to_slice = 64 - ring->slice_bits;
        for (size_t i = 0; i < count; i++, ids += wanted) {
            if (i + AHEAD < count) rl_prefetch(ring->slices + (hashes[i + AHEAD] >> to_slice));
            if (RL_UNLIKELY(!walk_slice(ring, hashes[i], wanted, ids)))
                walk(ring, find(ring, hashes[i]), wanted, ids, seen);
        }
        return;
    }
    enum { CHUNK = 64 };
    uint32_t points[CHUNK];
    const uint32_t shift = 64 - ring->start_bits;
    for (size_t i = 0; i < count; i += CHUNK) {
        size_t size = count - i < CHUNK ? count - i : CHUNK;
        /* One kind of cache miss at a time, all of a chunk's in flight together. */
        for (size_t j = 0; j < size; j++) {
            points[j] = ring->starts[hashes[i + j] >> shift];
            rl_prefetch(ring->tokens + points[j]);
            rl_prefetch(ring->owners + points[j]);
        }
        for (size_t j = 0; j < size; j++)
            walk(ring, find_from(ring, hashes[i + j], points[j]), wanted, ids + (i + j) * wanted,
                 seen);
    }
}

/* --- the rest ------------------------------------------------------------------------------- */

void rl_ring_arcs(const rl_ring *ring, uint64_t *low, uint64_t *high) {
    uint64_t previous = ring->tokens[ring->count - 1];
    if (ring->tokens[0] == previous) high[ring->owners[0]]++; /* one token owns the whole circle */
    for (size_t i = 0; i < ring->count; i++) {
        uint64_t arc = ring->tokens[i] - previous;
        uint32_t id = ring->owners[i];
        previous = ring->tokens[i];
        low[id] += arc;
        high[id] += low[id] < arc;
    }
}

void rl_map_u32(uint32_t *values, size_t count, const uint32_t *map) {
    for (size_t i = 0; i < count; i++) values[i] = map[values[i]];
}
