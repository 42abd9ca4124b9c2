/* AVX-512 for a processor that has only AVX2.  .ci/emulated puts this folder on the include path.
 *
 * SIMDe implements most intrinsics.  This file adds those that its version 0.8.2 lacks or gets
 * wrong, lane by lane, as Intel's guide describes them.  If a kernel uses an intrinsic that neither
 * has, the build fails with "target specific option mismatch": add that intrinsic here. */
#include_next <immintrin.h>

#ifndef RL_EMULATED_IMMINTRIN_H
#define RL_EMULATED_IMMINTRIN_H

#include <stdint.h>
#include <string.h>

#define SIMDE_ENABLE_NATIVE_ALIASES
#include <simde/x86/avx512.h>
#include <simde/x86/clmul.h>

#include "base.h"
#undef RL_TARGET_AVX512
#undef RL_TARGET_VPCLMUL
#define RL_TARGET_AVX512
#define RL_TARGET_VPCLMUL

/* The lanes of a vector.  A narrower vector is the low part. */
typedef union {
    __m512i m512i;
    __m512d m512d;
    __m256i m256i;
    __m128i m128i;
    uint8_t u8[64];
    uint16_t u16[32];
    uint32_t u32[16];
    int32_t i32[16];
    uint64_t u64[8];
    int64_t i64[8];
    double f64[8];
} Lanes;

#define EACH_LANE(count, mask) \
    for (int lane = 0; lane < (count); lane++) \
        if ((uint64_t)(mask) >> lane & 1)

/* --- masked loads and stores, which must not touch the memory of other lanes ------------------ */

#define STORE(name, vector, count, lanes) \
    static inline void emulated_##name(void *to, uint64_t mask, __##vector x) { \
        const Lanes from = {.vector = x}; \
        const size_t size = sizeof from.lanes[0]; \
        EACH_LANE(count, mask) memcpy((char *)to + lane * size, &from.lanes[lane], size); \
    }
STORE(store_8, m512i, 64, u8)
STORE(store_32, m256i, 8, u32)
STORE(store_64, m512i, 8, u64)

static inline Lanes emulated_load_8(int count, uint64_t mask, const void *from) {
    Lanes to = {.u8 = {0}};
    EACH_LANE(count, mask) to.u8[lane] = ((const uint8_t *)from)[lane];
    return to;
}

#undef _mm512_mask_storeu_epi64 /* SIMDe's writes all lanes */
#define _mm512_mask_storeu_epi64 emulated_store_64
#define _mm512_mask_storeu_epi8 emulated_store_8
#define _mm256_mask_storeu_epi32 emulated_store_32
#define _mm512_maskz_loadu_epi8(mask, from) emulated_load_8(64, mask, from).m512i
#define _mm_maskz_loadu_epi8(mask, from) emulated_load_8(16, mask, from).m128i

/* --- comparisons ------------------------------------------------------------------------------ */

#define COMPARE(name, count, lanes, operator) \
    static inline uint32_t emulated_##name(uint32_t mask, __m512i x, __m512i y) { \
        const Lanes a = {.m512i = x}, b = {.m512i = y}; \
        uint32_t found = 0; \
        EACH_LANE(count, mask) found |= (uint32_t)(a.lanes[lane] operator b.lanes[lane]) << lane; \
        return found; \
    }
COMPARE(equal_64, 8, u64, ==)
COMPARE(unequal_64, 8, u64, !=)
COMPARE(less_64, 8, u64, <)
COMPARE(less_signed_32, 16, i32, <)
COMPARE(less_16, 32, u16, <)

#undef _mm512_cmpgt_epu64_mask
#undef _mm512_cmplt_epu64_mask
#undef _mm512_cmpneq_epi64_mask
#undef _mm512_mask_cmplt_epu16_mask
#undef _mm512_mask_cmplt_epu64_mask
#undef _mm512_mask_cmp_pd_mask
#define _mm512_cmpgt_epu64_mask(x, y) emulated_less_64(0xFF, y, x)
#define _mm512_cmplt_epi32_mask(x, y) emulated_less_signed_32(0xFFFF, x, y)
#define _mm512_cmplt_epu64_mask(x, y) emulated_less_64(0xFF, x, y)
#define _mm512_cmpneq_epi64_mask(x, y) emulated_unequal_64(0xFF, x, y)
#define _mm512_mask_cmpeq_epu64_mask emulated_equal_64
#define _mm512_mask_cmplt_epu16_mask emulated_less_16
#define _mm512_mask_cmplt_epu64_mask emulated_less_64
#define _mm512_mask_cmp_pd_mask(mask, x, y, how) ((mask) & _mm512_cmp_pd_mask(x, y, how))

/* --- conversions ------------------------------------------------------------------------------ */

#define CONVERT(name, count, from_vector, to_vector, to_lanes, value) \
    static inline __##to_vector emulated_##name(__##from_vector x) { \
        const Lanes from = {.from_vector = x}; \
        Lanes to = {.u8 = {0}}; \
        EACH_LANE(count, UINT64_MAX) to.to_lanes[lane] = (value); \
        return to.to_vector; \
    }
/* A number that does not fit, or NaN, gives the least integer. */
#define TRUNCATED(x, type, least) (__builtin_fabs(x) < -(double)(least) ? (type)(x) : (least))

CONVERT(u8_to_32, 16, m128i, m512i, u32, from.u8[lane])
CONVERT(u8_to_64, 8, m128i, m512i, u64, from.u8[lane])
CONVERT(u16_to_32, 16, m256i, m512i, u32, from.u16[lane])
CONVERT(u32_to_8, 16, m512i, m128i, u8, (uint8_t)from.u32[lane])
CONVERT(u32_to_64, 8, m256i, m512i, u64, from.u32[lane])
CONVERT(i64_to_f64, 8, m512i, m512d, f64, (double)from.i64[lane])
CONVERT(u64_to_f64, 8, m512i, m512d, f64, (double)from.u64[lane])
CONVERT(f64_to_i32, 8, m512d, m256i, i32, TRUNCATED(from.f64[lane], int32_t, INT32_MIN))
CONVERT(f64_to_i64, 8, m512d, m512i, i64, TRUNCATED(from.f64[lane], int64_t, INT64_MIN))
CONVERT(widened, 2, m128i, m512i, u64, from.u64[lane])

#define _mm512_cvtepu8_epi32 emulated_u8_to_32
#define _mm512_cvtepu8_epi64 emulated_u8_to_64
#undef _mm512_cvtepu16_epi32
#define _mm512_cvtepu16_epi32 emulated_u16_to_32
#define _mm512_cvtepi32_epi8 emulated_u32_to_8
#define _mm512_cvtepu32_epi64 emulated_u32_to_64
#define _mm512_cvtepi64_pd emulated_i64_to_f64
#define _mm512_cvtepu64_pd emulated_u64_to_f64
#define _mm512_cvttpd_epi32 emulated_f64_to_i32
#define _mm512_cvttpd_epi64 emulated_f64_to_i64
#define _mm512_zextsi128_si512 emulated_widened

/* --- reductions, and the rest ----------------------------------------------------------------- */

#define REDUCE(name, vector, type, lanes, none, beats) \
    static inline type emulated_##name(unsigned mask, __##vector x) { \
        const Lanes from = {.vector = x}; \
        type best = (none); \
        EACH_LANE(8, mask) best = from.lanes[lane] beats best ? from.lanes[lane] : best; \
        return best; \
    }
REDUCE(max_u64, m512i, uint64_t, u64, 0, >)
REDUCE(min_u64, m512i, uint64_t, u64, UINT64_MAX, <)
REDUCE(min_f64, m512d, double, f64, __builtin_inf(), <)

#define _mm512_mask_reduce_max_epu64 emulated_max_u64
#define _mm512_mask_reduce_min_epu64 emulated_min_u64
#define _mm512_mask_reduce_min_pd emulated_min_f64
#define _mm512_broadcast_i64x2 _mm512_broadcast_i32x4

static inline __m512i emulated_shuffle_32(__m512i old, unsigned mask, __m512i x, unsigned from) {
    const Lanes given = {.m512i = x};
    Lanes to = {.m512i = old};
    EACH_LANE(16, mask) to.u32[lane] = given.u32[lane / 4 * 4 + (from >> lane % 4 * 2 & 3)];
    return to.m512i;
}
#undef _mm512_mask_shuffle_epi32
#define _mm512_mask_shuffle_epi32 emulated_shuffle_32

#undef _mm512_mask_srli_epi64
#define _mm512_mask_srli_epi64(old, mask, x, bits) \
    _mm512_mask_mov_epi64(old, mask, _mm512_srli_epi64(x, bits))
#undef _mm512_mask_roundscale_pd /* SIMDe's misreads `A | B` as its last argument */
#define _mm512_mask_roundscale_pd(old, mask, x, how) \
    simde_mm512_mask_roundscale_pd(old, mask, x, (how))

#undef EACH_LANE
#undef STORE
#undef COMPARE
#undef CONVERT
#undef TRUNCATED
#undef REDUCE

#endif
