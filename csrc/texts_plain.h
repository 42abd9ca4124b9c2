/* The steps of texts_loop.h in plain C, and with NEON.
 *
 * NEON only sorts the keys.  It has no product of 64 bits, and XXH3 of text consists of products of
 * 128 bits, each of which takes a 64-bit ARM two scalar instructions. */
#ifndef RL_TEXTS_PLAIN_H
#define RL_TEXTS_PLAIN_H

#include "neon.h"
#include "simd.h"
#include "texts_part.h"

#define RL_TARGET
enum { STEP = 2 };

RL_INLINE int find_bounds(const rl_texts *texts, size_t at, part *keys) {
    const uint8_t *items = texts->items + at * texts->width;
    const uintptr_t data = (uintptr_t)texts->data;
    const size_t count = keys->count;
    keys->ends = keys->starts + 1;
    if (texts->layout == RL_TEXTS_SPANS) {
        const rl_span *spans = (const rl_span *)(const void *)items;
        keys->ends = keys->own_ends;
        for (size_t i = 0; i < count; i++) {
            keys->starts[i] = (uintptr_t)spans[i].data;
            keys->own_ends[i] = (uintptr_t)spans[i].data + spans[i].size;
        }
        return 1;
    }
    if (texts->layout == RL_TEXTS_VIEWS) {
        keys->ends = keys->own_ends;
        return bounds_of_each_view(items, &texts->buffers, 0, count, keys);
    }
    /* With addresses of 32 bits, an offset could wrap around. */
    if (texts->layout != RL_TEXTS_OFFSETS || sizeof data < 8 || RL_BIG_ENDIAN) return 0;
    if (texts->width == 4) {
        for (size_t i = 0; i <= count; i++) keys->starts[i] = data + rl_load32(items + 4 * i);
    } else {
        for (size_t i = 0; i <= count; i++) keys->starts[i] = data + rl_load64(items + 8 * i);
    }
    return 1;
}

RL_INLINE void measure(part *keys) {
    uint32_t least = UINT32_MAX, most = 0;
    uint64_t all = 0;
    for (size_t i = 0; i < keys->count; i++) {
        const size_t size = keys->ends[i] - keys->starts[i];
        least = (uint32_t)size < least ? (uint32_t)size : least;
        most = (uint32_t)size > most ? (uint32_t)size : most;
        all |= size;
    }
    keys->least_size = least;
    keys->most_size = all > UINT32_MAX ? SIZE_MAX : most;
}

RL_INLINE void store_sizes(part *keys) {
    const uintptr_t *ends = keys->ends;
    for (size_t i = 0, count = keys->count; i < count; i++) {
        const size_t size = ends[i] - keys->starts[i];
        keys->sizes[i] = (uint8_t)(size < 255 ? size : 255);
    }
}

/* The top bit of each byte of `sizes` that is at least `bound`, which is at most 255. */
RL_INLINE uint64_t at_least(uint64_t sizes, int bound) {
    const uint64_t ones = 0x0101010101010101u, tops = ones << 7;
    const uint64_t lower_bits = (sizes | tops) - (uint64_t)(bound & 127) * ones;
    return (bound < 128 ? lower_bits | sizes : lower_bits & sizes) & tops;
}

RL_INLINE uint32_t members(const uint8_t *sizes, int least, int most) {
    uint32_t bits = 0;
#if RL_NEON
    if (rl_simd() >= RL_SIMD_NEON) {
        const uint8x16_t weights = vreinterpretq_u8_u64(vdupq_n_u64(0x8040201008040201u));
        uint8x16_t halves[2];
        for (size_t i = 0; i < 2; i++) {
            const uint8x16_t above = vsubq_u8(vld1q_u8(sizes + 16 * i), vdupq_n_u8((uint8_t)least));
            halves[i] = vandq_u8(vcleq_u8(above, vdupq_n_u8((uint8_t)(most - least))), weights);
        }
        uint8x16_t sums = vpaddq_u8(halves[0], halves[1]);
        sums = vpaddq_u8(sums, sums);
        return vgetq_lane_u32(vreinterpretq_u32_u8(vpaddq_u8(sums, sums)), 0);
    }
#endif
    for (int i = 0; i < MEMBERS_STEP; i += 8) {
        const uint64_t eight = rl_load64(sizes + i);
        const uint64_t differ = at_least(eight, least) ^ at_least(eight, most + 1);
        bits |= (uint32_t)((differ >> 7) * 0x0102040810204080u >> 56) << i;
    }
    return least <= most ? bits : ~bits;
}

typedef struct begun_step {
    uint64_t hashes[STEP];
} begun_step;

RL_INLINE begun_step begin_step(const int most, const rl_hasher *hasher, const part *keys,
                                const uint8_t *places, size_t step) {
    begun_step begun;
    for (size_t k = 0; k < STEP; k++) {
        const size_t place = place_of(places, step, k);
        const uint8_t *data = bytes_at(keys->starts[place], 0);
        size_t size = keys->ends[place] - keys->starts[place];
        /* A shorter key is hashed again later.  C must not form the address before its start. */
        if (places == NULL && size < (size_t)most / 2) size = (size_t)most / 2;
        begun.hashes[k] =
            most == 8     ? rl_xxh3_4to8(data, size, hasher->seed)
            : most == 16  ? rl_xxh3_9to16(data, size, hasher->seed)
            : most <= 128 ? rl_xxh3_17to128(data, size, hasher->secret, (size_t)most / 32)
                          : rl_xxh3_129to240(data, size, hasher->seed, hasher->secret);
    }
    return begun;
}

RL_INLINE void end_step(const int most, begun_step begun, const uint8_t *places, size_t step,
                        uint64_t *out) {
    for (size_t k = 0; k < STEP; k++) out[place_of(places, step, k)] = begun.hashes[k];
}

/* Without vectors, short keys gain nothing from a loop of their own. */
RL_INLINE size_t hash_short(const rl_texts *texts, size_t at, progress *to) { return 0; }
RL_INLINE size_t hash_short_part(const rl_texts *texts, const part *keys, progress *to) {
    return 0;
}

#endif
