/* Vectors of RL_LANES 64-bit numbers under one set of names: 4 for AVX2, or 8 for AVX-512.  So a
 * kernel is written once, and compiled once for each.  The including file defines RL_LANES.
 *
 * There is no gather here.  On a Skylake, it was slower than plain loads. */
#ifndef RL_LANES_H
#define RL_LANES_H

#include "xxh3_words.h"

/* An address for each lane. */
typedef struct addresses {
    uintptr_t of[RL_LANES];
} addresses;

#define LANE_16(at, k, offset) _mm_loadu_si128((const __m128i *)((at).of[k] + (uintptr_t)(offset)))
#define LANE_32(at, k, offset) \
    _mm256_loadu_si256((const __m256i *)((at).of[k] + (uintptr_t)(offset)))
#define JOIN_16(low, high) _mm256_inserti128_si256(_mm256_castsi128_si256(low), high, 1)

/* The 4 or 8 bytes at an offset from four addresses, each filling its lane.  A broadcast is only a
 * load, and any vector unit can blend. */
RL_TARGET_AVX2 RL_INLINE __m256i four_words(const uintptr_t *at, ptrdiff_t offset, const int size) {
#define WORD(k)                                                                              \
    (size == 4 ? _mm256_set1_epi32((int)rl_load32((const void *)(at[k] + (uintptr_t)offset))) \
               : rl_all64_avx2(rl_load64((const void *)(at[k] + (uintptr_t)offset))))
    return _mm256_blend_epi32(_mm256_blend_epi32(WORD(0), WORD(1), 0x0C),
                              _mm256_blend_epi32(WORD(2), WORD(3), 0xC0), 0xF0);
#undef WORD
}

/* out[places[k]] = lane k. */
RL_TARGET_AVX2 RL_INLINE void scatter_four(uint64_t *out, const uint8_t *places, __m256i words) {
    const __m128i halves[2] = {_mm256_castsi256_si128(words), _mm256_extracti128_si256(words, 1)};
    for (size_t k = 0; k < 2; k++) {
        _mm_storel_epi64((__m128i *)(void *)(out + places[2 * k]), halves[k]);
        _mm_storeh_pi((__m64 *)(void *)(out + places[2 * k + 1]), _mm_castsi128_ps(halves[k]));
    }
}

#if RL_LANES == 4

#define RL_TARGET RL_TARGET_AVX2
#define V(name) _mm256_##name          /* an intrinsic that both widths have */
#define WHOLE(name) _mm256_##name##_si256 /* the same for one that ignores lanes */
typedef __m256i lanes;
typedef __m256i flags; /* the result of a comparison */

#define all(value) rl_all64_avx2(value)
#define all_16(sixteen) _mm256_broadcastsi128_si256(sixteen)
#define all_32(thirty_two) (thirty_two)
#define widened(from) _mm256_cvtepu32_epi64(_mm_loadu_si128((const __m128i *)(const void *)(from)))
#define join_halves(low, high) _mm256_blend_epi32(low, high, 0xAA)
#define join_lower_halves(low, high) join_halves(low, _mm256_slli_epi64(high, 32))
#define are_above(a, b) _mm256_cmpgt_epi64(a, b) /* with signs */
#define are_equal(a, b) _mm256_cmpeq_epi64(a, b)
#define bits_of(flags) (unsigned)_mm256_movemask_pd(_mm256_castsi256_pd(flags))
#define has_bits(a, mask) !_mm256_testz_si256(a, mask)
#define choose(flags, yes, no) _mm256_blendv_epi8(no, yes, flags)
#define times_lanes(a, b) rl_mul64_avx2(a, b, _mm256_srli_epi64(b, 32))
#define rotated_word(keys, words) rl_xxh3_words_rotated_avx2(keys, words)
#define words_at(at, offset, size) four_words((at).of, offset, size)
#define scatter(out, places, words) scatter_four(out, places, words)
/* 16 bytes from every second address, from the address k on. */
#define sixteens_at(at, k, offset) JOIN_16(LANE_16(at, k, offset), LANE_16(at, (k) + 2, offset))
/* The same for 32 bytes, as far as they fit. */
#define thirty_twos_at(at, k, offset) LANE_32(at, k, offset)

/* Add each two neighbouring pieces of 16 bytes: first those of `x`, and then those of `y`. */
RL_TARGET RL_INLINE lanes add_neighbours(lanes x, lanes y) {
    return V(add_epi64)(_mm256_blend_epi32(x, y, 0xF0), _mm256_permute2x128_si256(x, y, 0x21));
}

/* The first and the last 8 bytes of adjacent cells of 16 bytes. */
RL_TARGET RL_INLINE void split_cells(const uint8_t *cells, lanes *low, lanes *high) {
    const addresses at = {{(uintptr_t)cells}};
    const lanes even = JOIN_16(LANE_16(at, 0, 0), LANE_16(at, 0, 32));
    const lanes odd = JOIN_16(LANE_16(at, 0, 16), LANE_16(at, 0, 48));
    *low = V(unpacklo_epi64)(even, odd), *high = V(unpackhi_epi64)(even, odd);
}

#else

#define RL_TARGET RL_TARGET_AVX512
#define V(name) _mm512_##name
#define WHOLE(name) _mm512_##name##_si512
typedef __m512i lanes;
typedef __mmask8 flags;

#define JOIN_32(low, high) _mm512_inserti64x4(_mm512_castsi256_si512(low), high, 1)
#define all(value) _mm512_set1_epi64((long long)(value))
#define all_16(sixteen) _mm512_broadcast_i32x4(sixteen)
#define all_32(thirty_two) _mm512_broadcast_i64x4(thirty_two)
#define widened(from) \
    _mm512_cvtepu32_epi64(_mm256_loadu_si256((const __m256i *)(const void *)(from)))
#define join_halves(low, high) _mm512_mask_blend_epi32(0xAAAA, low, high)
#define join_lower_halves(low, high) _mm512_mask_shuffle_epi32(low, 0xAAAA, high, 0xA0)
#define are_above(a, b) _mm512_cmpgt_epi64_mask(a, b)
#define are_equal(a, b) _mm512_cmpeq_epi64_mask(a, b)
#define bits_of(flags) (unsigned)(flags)
#define has_bits(a, mask) (_mm512_test_epi64_mask(a, mask) != 0)
#define choose(flags, yes, no) _mm512_mask_blend_epi64(flags, no, yes)
#define times_lanes(a, b) _mm512_mullo_epi64(a, b)
#define rotated_word(keys, words) rl_xxh3_words_rotated_avx512(keys, words)
#define words_at(at, offset, size) \
    JOIN_32(four_words((at).of, offset, size), four_words((at).of + 4, offset, size))
#define scatter(out, places, words)                           \
    (scatter_four(out, places, _mm512_castsi512_si256(words)), \
     scatter_four(out, (places) + 4, _mm512_extracti64x4_epi64(words, 1)))
#define sixteens_at(at, k, offset)                                          \
    JOIN_32(JOIN_16(LANE_16(at, k, offset), LANE_16(at, (k) + 2, offset)), \
            JOIN_16(LANE_16(at, (k) + 4, offset), LANE_16(at, (k) + 6, offset)))
#define thirty_twos_at(at, k, offset) JOIN_32(LANE_32(at, k, offset), LANE_32(at, (k) + 2, offset))

RL_TARGET RL_INLINE lanes add_neighbours(lanes x, lanes y) {
    return V(add_epi64)(_mm512_shuffle_i32x4(x, y, 0x88), _mm512_shuffle_i32x4(x, y, 0xDD));
}

RL_TARGET RL_INLINE void split_cells(const uint8_t *cells, lanes *low, lanes *high) {
    const lanes even = _mm512_set_epi64(14, 12, 10, 8, 6, 4, 2, 0);
    const lanes first = _mm512_loadu_si512(cells), last = _mm512_loadu_si512(cells + 64);
    *low = _mm512_permutex2var_epi64(first, even, last);
    *high = _mm512_permutex2var_epi64(first, V(add_epi64)(even, all(1)), last);
}

#endif

enum { ALL_LANES = (1 << RL_LANES) - 1 };

#define load(from) WHOLE(loadu)((const lanes *)(const void *)(from))
#define store(to, value) WHOLE(storeu)((lanes *)(void *)(to), value)
#define times(a, factor) times_lanes(a, all(factor))
#define plus V(add_epi64)
#define minus V(sub_epi64)
#define bits_and WHOLE(and)
#define bits_or WHOLE(or)
#define bits_xor WHOLE(xor)
#define left V(slli_epi64)
#define right V(srli_epi64)
/* These shift each lane by its own number of bits, and give 0 from 64 bits on. */
#define left_by V(sllv_epi64)
#define right_by V(srlv_epi64)

/* The same as words_at() for 8 bytes, if the addresses are also in `in_lanes` and ascend by at most
 * 16 bytes.  It may read 16 * RL_LANES bytes from `first` on.  A word that begins before `first`
 * may come out wrong. */
RL_TARGET RL_INLINE lanes near_words_at(addresses at, lanes in_lanes, ptrdiff_t offset,
                                        uintptr_t first) {
#if RL_LANES == 8
    const lanes front = load(first), back = load(first + 64);
    const lanes bytes = minus(plus(in_lanes, all(offset)), all(first));
    const lanes words = right(bytes, 3), bits = bits_and(left(bytes, 3), all(56));
    const lanes low = _mm512_permutex2var_epi64(front, words, back);
    const lanes high = _mm512_permutex2var_epi64(front, plus(words, all(1)), back);
    return bits_or(right_by(low, bits), left_by(high, minus(all(64), bits)));
#else
    return words_at(at, offset, 8);
#endif
}

/* rl_mul128_fold() in each lane. */
RL_TARGET RL_INLINE lanes fold(lanes a, lanes b) {
    const lanes a_high = right(a, 32), b_high = right(b, 32);
    const lanes low = V(mul_epu32)(a, b);
    const lanes middle = plus(V(mul_epu32)(a, b_high), right(low, 32));
    const lanes cross = plus(V(mul_epu32)(a_high, b), bits_and(middle, all(UINT32_MAX)));
    const lanes high =
        plus(plus(V(mul_epu32)(a_high, b_high), right(middle, 32)), right(cross, 32));
    return bits_xor(high, join_lower_halves(low, cross));
}

#endif
