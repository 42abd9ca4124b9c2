/* The straight lines of xxh3.h for a key in each lane of a vector (lanes.h). */
#ifndef RL_XXH3_LANES_H
#define RL_XXH3_LANES_H

#include "lanes.h"
#include "xxh3.h"

/* Every line ends with a product and a shift, which have to wait for all of the line.  A loop
 * leaves them to its next step, because instructions that wait fill the processor's scheduler. */
typedef struct unfinished {
    lanes words, factors, shifts;
} unfinished;

RL_TARGET RL_INLINE lanes finish(unfinished h) {
    const lanes products = times_lanes(h.words, h.factors);
    return bits_xor(products, right_by(products, h.shifts));
}

/* The end of the line for 4 to 8 bytes, and that of all lines for longer keys. */
RL_TARGET RL_INLINE unfinished ending_to_8(lanes words) {
    return (unfinished){words, all(RL_XXH3_PRIME_2), all(28)};
}

RL_TARGET RL_INLINE unfinished ending_from_9(lanes words) {
    return (unfinished){words, all(RL_XXH3_PRIME_1), all(32)};
}

RL_TARGET RL_INLINE unfinished choose_line(flags where, unfinished yes, unfinished no) {
    return (unfinished){choose(where, yes.words, no.words), choose(where, yes.factors, no.factors),
                        choose(where, yes.shifts, no.shifts)};
}

RL_TARGET RL_INLINE unfinished avalanche(lanes h) {
    return ending_from_9(bits_xor(h, right(h, 37)));
}

/* rl_xxh3_0() and rl_xxh3_1to3(), from the keys' first eight bytes. */
RL_TARGET RL_INLINE unfinished xxh3_to_3(uint64_t seed, lanes first, lanes sizes) {
    const lanes byte = all(0xFF);
    const lanes middle = bits_and(right_by(first, left(right(sizes, 1), 3)), byte);
    const lanes last = bits_and(right_by(first, left(minus(sizes, all(1)), 3)), byte);
    lanes h = bits_or(bits_or(left(bits_and(first, byte), 16), left(middle, 24)),
                      bits_or(last, left(sizes, 8)));
    h = choose(are_equal(sizes, all(0)), all(seed ^ RL_XXH3_0_FLIP),
               bits_xor(h, all(RL_XXH3_1TO3_FLIP + seed)));
    h = times(bits_xor(h, right(h, 33)), RL_XXH_PRIME64_2);
    return (unfinished){bits_xor(h, right(h, 29)), all(RL_XXH_PRIME64_3), all(32)};
}

/* rl_xxh3_4to8(), from words whose halves are the keys' first and last four bytes. */
RL_TARGET RL_INLINE unfinished xxh3_to_8(uint64_t seed, lanes words, lanes sizes) {
    const lanes h = times(rotated_word(rl_xxh3_word_keys_init(seed), words), RL_XXH3_PRIME_2);
    return ending_to_8(bits_xor(h, plus(right(h, 35), sizes)));
}

/* rl_xxh3_9to16(), from the keys' first and last eight bytes. */
RL_TARGET RL_INLINE unfinished xxh3_to_16(uint64_t seed, lanes first, lanes last, lanes sizes) {
    const lanes swap = all_16(_mm_setr_epi8(7, 6, 5, 4, 3, 2, 1, 0, 15, 14, 13, 12, 11, 10, 9, 8));
    first = bits_xor(first, all(RL_XXH3_9TO16_FLIP_LOW + seed));
    last = bits_xor(last, all(RL_XXH3_9TO16_FLIP_HIGH - seed));
    return avalanche(
        plus(plus(sizes, V(shuffle_epi8)(first, swap)), plus(last, fold(first, last))));
}

/* rl_xxh3_mix16() of each piece of 16 bytes: in turn of one in `x`, and of one in `y`. */
RL_TARGET RL_INLINE lanes mix_pieces(lanes x, lanes y, lanes secret) {
    x = bits_xor(x, secret), y = bits_xor(y, secret);
    return fold(V(unpacklo_epi64)(x, y), V(unpackhi_epi64)(x, y));
}

#define SECRET_16(secret) _mm_loadu_si128((const __m128i *)(const void *)(secret))

/* rl_xxh3_mix16() at an offset from each address. */
RL_TARGET RL_INLINE lanes mix_16(addresses at, ptrdiff_t offset, __m128i secret) {
    return mix_pieces(sixteens_at(at, 0, offset), sixteens_at(at, 1, offset), all_16(secret));
}

/* The same at two neighbouring offsets, with half as many loads.  The mixes are added to `sums`,
 * which add_neighbours() turns into a sum for each key. */
RL_TARGET RL_INLINE void mix_32(lanes sums[2], addresses at, ptrdiff_t offset,
                                const uint8_t *first_secret, const uint8_t *second_secret) {
    const lanes secret = all_32(JOIN_16(SECRET_16(first_secret), SECRET_16(second_secret)));
    RL_UNROLL(2)
    for (size_t half = 0, k = 0; half < 2; half++, k += RL_LANES / 2) {
        const lanes x = thirty_twos_at(at, k, offset), y = thirty_twos_at(at, k + 1, offset);
        sums[half] = plus(sums[half], mix_pieces(x, y, secret));
    }
}

/* sizes * RL_XXH_PRIME64_1, for sizes of 32 bits. */
RL_TARGET RL_INLINE lanes size_products(lanes sizes) {
    return plus(V(mul_epu32)(sizes, all(RL_XXH_PRIME64_1)),
                left(V(mul_epu32)(sizes, all(RL_XXH_PRIME64_1 >> 32)), 32));
}

/* rl_xxh3_17to128().  `pairs` is a constant. */
RL_TARGET RL_INLINE unfinished xxh3_to_128(const uint8_t *secret, addresses starts, addresses ends,
                                           lanes sizes, const int pairs) {
    lanes h = size_products(sizes), sums[2] = {all(0), all(0)};
    const int wide = pairs / 2 * 32; /* so many bytes at each end are mixed 32 at a time */
    RL_UNROLL(2)
    for (int at = 0; at < wide; at += 32)
        mix_32(sums, starts, at, secret + 2 * at, secret + 2 * at + 32);
    if (pairs % 2) h = plus(h, mix_16(starts, wide, SECRET_16(secret + 2 * wide)));
    RL_UNROLL(2)
    for (int at = 0; at < wide; at += 32)
        mix_32(sums, ends, -at - 32, secret + 2 * at + 48, secret + 2 * at + 16);
    if (pairs % 2) h = plus(h, mix_16(ends, -wide - 16, SECRET_16(secret + 2 * wide + 16)));
    return avalanche(wide > 0 ? plus(h, add_neighbours(sums[0], sums[1])) : h);
}

/* rl_xxh3_129to240().  While others go on, a key that has ended mixes its end again, in vain. */
RL_TARGET RL_INLINE unfinished xxh3_to_240(uint64_t seed, const uint8_t *secret, addresses starts,
                                           addresses ends, lanes sizes) {
    const __m128i seeds = _mm_set_epi64x((int64_t)(0 - seed), (int64_t)seed);
#define SEEDED(at) _mm_add_epi64(SECRET_16(rl_xxh3_default_secret + (at)), seeds)
    lanes sums[2] = {all(0), all(0)};
    RL_UNROLL(1)
    for (int at = 0; at < 128; at += 32) mix_32(sums, starts, at, secret + at, secret + at + 16);
    lanes h = finish(avalanche(plus(size_products(sizes), add_neighbours(sums[0], sums[1]))));
    h = plus(h, mix_16(ends, -16, SEEDED(119)));
    for (size_t end = 144;; end += 16) {
        const flags goes_on = are_above(sizes, all(end - 1));
        if (bits_of(goes_on) == 0) return avalanche(h);
        addresses so_far;
        RL_UNROLL(8)
        for (size_t k = 0; k < RL_LANES; k++)
            so_far.of[k] = starts.of[k] + end < ends.of[k] ? starts.of[k] + end : ends.of[k];
        h = choose(goes_on, plus(h, mix_16(so_far, -16, SEEDED(end - 141))), h);
    }
#undef SEEDED
}

#endif
