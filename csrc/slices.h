/* How to read the slices of a ring (ring.h), for the C files that inline a lookup. */
#ifndef RL_SLICES_H
#define RL_SLICES_H

#include "ring.h"

#if RL_X86_64
#include <immintrin.h>
#endif

/* The words of slices.  Fractions have their sign bit flipped: vectors compare signed. */
#define FLIP 0x80000000u
#define LAST_FRACTION 0x7FFF0000u
#define OWNER_MASK 0xFFFFu
#define CROWDED 0x7FFFFFFFu

/* The 16 bits of a hash after its slice's, above 16 zeros, as slices hold them. */
RL_INLINE uint32_t fraction_of(uint64_t hash, uint32_t slice_bits) {
    return (uint32_t)(hash >> (48 - slice_bits)) << 16 ^ FLIP;
}

/* The first of a slice's words that is not below `fraction`.  The last one never is: it stands for
 * all that comes after. */
RL_INLINE const uint32_t *word_at(const rl_slice *slice, uint32_t fraction) {
    const uint32_t *word = slice->words;
    word += (size_t)((int32_t)word[3] < (int32_t)fraction) * 4;
    word += (size_t)((int32_t)word[1] < (int32_t)fraction) * 2;
    return word + ((int32_t)word[0] < (int32_t)fraction);
}

/* Whether only the exact arrays know the owner: the fractions are equal, or it is a crowd's end. */
RL_INLINE int is_open(uint32_t word, uint32_t fraction) {
    return (word ^ fraction) <= OWNER_MASK || (word & OWNER_MASK) == OWNER_MASK;
}

#if RL_X86_64
/* word_at() with one comparison. Only where rl_simd() >= RL_SIMD_AVX2. */
RL_TARGET_AVX2 RL_INLINE uint32_t word_at_avx2(const rl_slice *slice, uint32_t fraction) {
    __m256i below = _mm256_cmpgt_epi32(_mm256_set1_epi32((int)fraction),
                                       _mm256_load_si256((const __m256i *)slice));
    return slice->words[_mm_popcnt_u32((uint32_t)_mm256_movemask_ps(_mm256_castsi256_ps(below)))];
}
#endif

#endif
