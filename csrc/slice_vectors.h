/* The steps of a search in slices (slices.h) for eight keys, in AVX2 and in NEON.  ring.c has the
 * loop around them, which is the same for both.  AVX-512 has steps of its own only for owners.
 *
 * find_spots(keys, xxh3, bits, offsets, fractions)
 *     Where the slices of eight keys lie, in bytes, and the keys' fractions.  The keys are hashes if
 *     `xxh3` is NULL.  Only the top half of a hash is computed, so with more than 2**16 slices a
 *     fraction ends with zeros, and counts as equal to all that begin like it.
 * place_in(slice, fraction)
 *     The place of word_at() in its slice.
 * take_row(slice, place, rows, key, out, count)
 *     Write the owners of `count` words from `place` on to `out`, and keep the words in the `rows`
 *     of eight keys.  A row that passes the end of its slice repeats the last word.
 * open_words(words, fractions, bits)
 *     A bit for each of eight words that is_open().  It leaves only the owners in `words`.
 * open_rows(rows, wanted, fractions, bits)
 *     A bit for each of eight rows that is open, or does not begin with `wanted` distinct owners. */
#ifndef RL_SLICE_VECTORS_H
#define RL_SLICE_VECTORS_H

#include "halves.h"
#include "neon.h"
#include "slices.h"

#define RL_HAS_SLICE_VECTORS (RL_X86_64 || RL_NEON)
enum { RL_SLICE_STEP = 8, RL_ROW_WORDS = 4, RL_SLICE_BYTES_LOG = 5 };

#if RL_X86_64
#define RL_TARGET_SLICES RL_TARGET_AVX2

RL_TARGET_AVX2 RL_INLINE __m256i load_32(const void *from) {
    return _mm256_loadu_si256((const __m256i *)from);
}

RL_TARGET_AVX2 RL_INLINE void find_spots(const uint64_t *keys, const rl_xxh3_word_keys *xxh3,
                                         uint32_t bits, uint32_t *offsets, uint32_t *fractions) {
    __m256i top;
    if (xxh3 == NULL) {
        top = rl_halves_in_order(rl_halves_of(load_32(keys), load_32(keys + 4)).high);
    } else {
        top = rl_halves_xxh3_tops(*xxh3, keys);
        top = _mm256_xor_si256(top, _mm256_srli_epi32(top, 28));
    }
    const __m256i slice = _mm256_srlv_epi32(top, _mm256_set1_epi32(32 - (int)bits));
    const __m256i rest = _mm256_andnot_si256(_mm256_set1_epi32(OWNER_MASK),
                                             _mm256_sllv_epi32(top, _mm256_set1_epi32((int)bits)));
    _mm256_storeu_si256((__m256i *)offsets, _mm256_slli_epi32(slice, RL_SLICE_BYTES_LOG));
    _mm256_storeu_si256((__m256i *)fractions, _mm256_xor_si256(rest, _mm256_set1_epi32((int)FLIP)));
}

RL_TARGET_AVX2 RL_INLINE uint32_t place_in(const rl_slice *slice, uint32_t fraction) {
    return place_in_avx2(slice, fraction);
}

RL_TARGET_AVX2 RL_INLINE void take_row(const rl_slice *slice, uint32_t place, uint32_t *rows,
                                       size_t key, uint32_t *out, size_t count) {
    static const uint32_t from[2 * RL_SLICE_WORDS] = {0, 1, 2, 3, 4, 5, 6, 7, 7, 7, 7};
    __m128i row =
        _mm256_castsi256_si128(_mm256_permutevar8x32_epi32(load_32(slice), load_32(from + place)));
    /* The keys k and k + 4 share a vector. */
    _mm_storeu_si128((__m128i *)rows + key % 4 * 2 + key / 4, row);
    row = _mm_and_si128(row, _mm_set1_epi32(OWNER_MASK));
    memcpy(out, &row, count * sizeof *out);
}

/* The lower halves of `also` are set for further keys that are open. */
RL_TARGET_AVX2 RL_INLINE uint8_t open_bits(__m256i words, __m256i also, const uint32_t *fractions,
                                           uint32_t bits) {
    /* is_open(): a word's upper half is the fraction's, or its lower half is the mask. */
    const __m256i known = _mm256_set1_epi32((int)(UINT32_MAX << bits | OWNER_MASK));
    const __m256i other = _mm256_or_si256(load_32(fractions), _mm256_set1_epi32(OWNER_MASK));
    const __m256i same = _mm256_cmpeq_epi16(_mm256_and_si256(words, known), other);
    const __m256i lower = _mm256_slli_epi32(_mm256_or_si256(same, also), 16);
    return (uint8_t)_mm256_movemask_ps(_mm256_castsi256_ps(_mm256_or_si256(same, lower)));
}

RL_TARGET_AVX2 RL_INLINE uint8_t open_words(uint32_t *words, const uint32_t *fractions,
                                            uint32_t bits) {
    const __m256i eight = load_32(words);
    _mm256_storeu_si256((__m256i *)words, _mm256_and_si256(eight, _mm256_set1_epi32(OWNER_MASK)));
    return open_bits(eight, _mm256_setzero_si256(), fractions, bits);
}

RL_TARGET_AVX2 RL_INLINE uint8_t open_rows(const uint32_t *rows, size_t wanted,
                                           const uint32_t *fractions, uint32_t bits) {
    const __m256i a = load_32(rows), b = load_32(rows + 8);
    const __m256i c = load_32(rows + 16), d = load_32(rows + 24);
    const __m256i ab = _mm256_unpacklo_epi32(a, b), cd = _mm256_unpacklo_epi32(c, d);
    const __m256i first = _mm256_unpacklo_epi64(ab, cd), second = _mm256_unpackhi_epi64(ab, cd);
    __m256i last = second, also = _mm256_cmpeq_epi16(first, second);
    if (wanted == 3) {
        last = _mm256_unpacklo_epi64(_mm256_unpackhi_epi32(a, b), _mm256_unpackhi_epi32(c, d));
        also = _mm256_or_si256(also, _mm256_cmpeq_epi16(first, last));
        also = _mm256_or_si256(also, _mm256_cmpeq_epi16(second, last));
    }
    also = _mm256_or_si256(also, _mm256_cmpeq_epi16(last, _mm256_set1_epi32(OWNER_MASK)));
    return open_bits(first, also, fractions, bits);
}

/* find_spots() for sixteen keys. */
RL_TARGET_AVX512 RL_INLINE void find_spots_avx512(const uint64_t *keys,
                                                  const rl_xxh3_word_keys *xxh3, uint32_t bits,
                                                  uint32_t *offsets, uint32_t *fractions) {
    const __m512i odd = _mm512_set_epi32(31, 29, 27, 25, 23, 21, 19, 17, 15, 13, 11, 9, 7, 5, 3, 1);
    __m512i first = _mm512_loadu_si512(keys), last = _mm512_loadu_si512(keys + 8);
    if (xxh3 != NULL) {
        first = rl_xxh3_words_avx512(*xxh3, first);
        last = rl_xxh3_words_avx512(*xxh3, last);
    }
    const __m512i top = _mm512_permutex2var_epi32(first, odd, last);
    const __m512i slice = _mm512_srlv_epi32(top, _mm512_set1_epi32(32 - (int)bits));
    const __m512i rest = _mm512_andnot_si512(_mm512_set1_epi32(OWNER_MASK),
                                             _mm512_sllv_epi32(top, _mm512_set1_epi32((int)bits)));
    _mm512_storeu_si512(offsets, _mm512_slli_epi32(slice, RL_SLICE_BYTES_LOG));
    _mm512_storeu_si512(fractions, _mm512_xor_si512(rest, _mm512_set1_epi32((int)FLIP)));
}

/* Of each two neighbours in `a` and `b`, the first unless it is below its key's fraction.  The
 * result has 2**`log` words for each key from `key` on. */
RL_TARGET_AVX512 RL_INLINE __m512i halved(__m512i a, __m512i b, __m512i fractions, int key,
                                          int log) {
    const __m512i lanes = _mm512_set_epi32(15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1, 0);
    const __m512i even = _mm512_add_epi32(lanes, lanes);
    const __m512i keys =
        _mm512_add_epi32(_mm512_srlv_epi32(lanes, _mm512_set1_epi32(log)), _mm512_set1_epi32(key));
    const __m512i first = _mm512_permutex2var_epi32(a, even, b);
    const __m512i second =
        _mm512_permutex2var_epi32(a, _mm512_add_epi32(even, _mm512_set1_epi32(1)), b);
    if (log != 0) fractions = _mm512_permutexvar_epi32(keys, fractions);
    return _mm512_mask_blend_epi32(_mm512_cmplt_epi32_mask(first, fractions), first, second);
}

/* Write the owners of sixteen keys, and return a bit for each that is open.  No word leaves the
 * vectors, and there is no gather, which would cost more than these loads. */
RL_TARGET_AVX512 RL_INLINE uint16_t owners_avx512(const char *slices, const uint32_t *offsets,
                                                  const uint32_t *fractions, uint32_t bits,
                                                  uint32_t *out) {
    const __m512i own = _mm512_loadu_si512(fractions), mask = _mm512_set1_epi32(OWNER_MASK);
#define TWO(key)                                                                \
    _mm512_inserti64x4(_mm512_castsi256_si512(load_32(slices + offsets[key])), \
                       load_32(slices + offsets[key + 1]), 1)
#define FOUR(key) halved(TWO(key), TWO(key + 2), own, key, 2)
#define EIGHT(key) halved(FOUR(key), FOUR(key + 4), own, key, 1)
    const __m512i words = halved(EIGHT(0), EIGHT(8), own, 0, 0);
#undef TWO
#undef FOUR
#undef EIGHT
    const __m512i owners = _mm512_and_si512(words, mask);
    const __m512i known = _mm512_set1_epi32((int)(UINT32_MAX << bits & ~OWNER_MASK));
    _mm512_storeu_si512(out, owners);
    return (uint16_t)(_mm512_cmpeq_epi32_mask(_mm512_and_si512(words, known), own) |
                      _mm512_cmpeq_epi32_mask(owners, mask));
}

#elif RL_NEON
#define RL_TARGET_SLICES

/* The top halves of the XXH3 of four words, as in rl_xxh3_word(). */
RL_INLINE uint32x4_t xxh3_tops(rl_xxh3_word_keys keys, const uint64_t *words) {
    const rl_neon_halves given = rl_neon_load(words);
    const uint32x4_t low = veorq_u32(given.low, vdupq_n_u32((uint32_t)keys.flip));
    const uint32x4_t high = veorq_u32(given.high, vdupq_n_u32((uint32_t)(keys.flip >> 32)));
    /* Each half of the rotations by 32, 17 and 56 bits. */
    rl_neon_halves x = {
        veorq_u32(veorq_u32(high, vsriq_n_u32(vshlq_n_u32(low, 17), high, 15)),
                  vsriq_n_u32(vshlq_n_u32(high, 24), low, 8)),
        veorq_u32(veorq_u32(low, vsriq_n_u32(vshlq_n_u32(high, 17), low, 15)),
                  vsriq_n_u32(vshlq_n_u32(low, 24), high, 8)),
    };
    x = rl_neon_product(x, RL_XXH3_WORD_MULTIPLIER, 0);
    x.low = veorq_u32(x.low, vsraq_n_u32(vdupq_n_u32(8), x.high, 3));
    const uint32x4_t top = rl_neon_product(x, RL_XXH3_WORD_MULTIPLIER, 0).high;
    return veorq_u32(top, vshrq_n_u32(top, 28));
}

RL_INLINE void find_spots(const uint64_t *keys, const rl_xxh3_word_keys *xxh3, uint32_t bits,
                          uint32_t *offsets, uint32_t *fractions) {
    for (size_t i = 0; i < RL_SLICE_STEP; i += 4) {
        const uint32x4_t top =
            xxh3 == NULL ? rl_neon_load(keys + i).high : xxh3_tops(*xxh3, keys + i);
        const uint32x4_t slice = vshlq_u32(top, vdupq_n_s32((int32_t)bits - 32));
        const uint32x4_t rest =
            vbicq_u32(vshlq_u32(top, vdupq_n_s32((int32_t)bits)), vdupq_n_u32(OWNER_MASK));
        vst1q_u32(offsets + i, vshlq_n_u32(slice, RL_SLICE_BYTES_LOG));
        vst1q_u32(fractions + i, veorq_u32(rest, vdupq_n_u32(FLIP)));
    }
}

/* The number of words below the fraction. */
RL_INLINE uint32_t place_in(const rl_slice *slice, uint32_t fraction) {
    const int32_t *words = (const int32_t *)slice->words;
    const int32x4_t own = vdupq_n_s32((int32_t)fraction);
    return 0 - vaddvq_u32(vaddq_u32(vcltq_s32(vld1q_s32(words), own),
                                    vcltq_s32(vld1q_s32(words + 4), own)));
}

RL_INLINE void take_row(const rl_slice *slice, uint32_t place, uint32_t *rows, size_t key,
                        uint32_t *out, size_t count) {
    /* The bytes of the words 0 to 7, and three more times those of the last. */
    static const uint32_t from[] = {0x03020100, 0x07060504, 0x0B0A0908, 0x0F0E0D0C,
                                    0x13121110, 0x17161514, 0x1B1A1918, 0x1F1E1D1C,
                                    0x1F1E1D1C, 0x1F1E1D1C, 0x1F1E1D1C};
    const uint8_t *bytes = (const uint8_t *)slice;
    const uint8x16x2_t table = {{vld1q_u8(bytes), vld1q_u8(bytes + 16)}};
    uint32x4_t row =
        vreinterpretq_u32_u8(vqtbl2q_u8(table, vreinterpretq_u8_u32(vld1q_u32(from + place))));
    vst1q_u32(rows + RL_ROW_WORDS * key, row);
    row = vandq_u32(row, vdupq_n_u32(OWNER_MASK));
    memcpy(out, &row, count * sizeof *out);
}

RL_INLINE uint32x4_t same_halves(uint32x4_t a, uint32x4_t b) {
    return vreinterpretq_u32_u16(vceqq_u16(vreinterpretq_u16_u32(a), vreinterpretq_u16_u32(b)));
}

/* Not zero for each of four words that is_open(): its upper half is the fraction's, or its lower
 * half is the mask. */
RL_INLINE uint32x4_t open_lanes(uint32x4_t words, const uint32_t *fractions, uint32_t bits) {
    return same_halves(vandq_u32(words, vdupq_n_u32(UINT32_MAX << bits | OWNER_MASK)),
                       vorrq_u32(vld1q_u32(fractions), vdupq_n_u32(OWNER_MASK)));
}

/* A bit for each of eight lanes that is not zero. */
RL_INLINE uint8_t bits_of(const uint32x4_t lanes[2]) {
    static const uint16_t bits[] = {1, 2, 4, 8, 16, 32, 64, 128};
    const uint16x8_t eight = vcombine_u16(vqmovn_u32(lanes[0]), vqmovn_u32(lanes[1]));
    return (uint8_t)vaddvq_u16(vandq_u16(eight, vld1q_u16(bits)));
}

RL_INLINE uint8_t open_words(uint32_t *words, const uint32_t *fractions, uint32_t bits) {
    uint32x4_t lanes[2];
    for (size_t i = 0; i < 2; i++) {
        const uint32x4_t four = vld1q_u32(words + 4 * i);
        vst1q_u32(words + 4 * i, vandq_u32(four, vdupq_n_u32(OWNER_MASK)));
        lanes[i] = open_lanes(four, fractions + 4 * i, bits);
    }
    return bits_of(lanes);
}

RL_INLINE uint8_t open_rows(const uint32_t *rows, size_t wanted, const uint32_t *fractions,
                            uint32_t bits) {
    const uint32x4_t mask = vdupq_n_u32(OWNER_MASK);
    uint32x4_t lanes[2];
    for (size_t i = 0; i < 2; i++) {
        const uint32x4x4_t words = vld4q_u32(rows + 4 * RL_ROW_WORDS * i);
        const uint32x4_t first = words.val[0], second = words.val[1];
        const uint32x4_t last = wanted == 3 ? words.val[2] : second;
        uint32x4_t also = vorrq_u32(same_halves(first, last), same_halves(last, mask));
        if (wanted == 3)
            also = vorrq_u32(also, vorrq_u32(same_halves(first, second), same_halves(second, last)));
        lanes[i] = vorrq_u32(open_lanes(first, fractions + 4 * i, bits), vandq_u32(also, mask));
    }
    return bits_of(lanes);
}
#endif

#endif
