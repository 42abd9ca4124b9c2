#include "rendezvous.h"

#include "halves.h"
#include "mix.h"
#include "murmur3.h"
#include "neon.h"
#include "simd.h"

/* Every operation below rounds on its own: times are part of the format. */
#if defined(__clang__)
#pragma STDC FP_CONTRACT OFF
#elif defined(_MSC_VER)
#pragma fp_contract(off)
#endif

#define LN_2 0.69314718055994530942
#define TO_FRACTION (1.0 / 18446744073709551616.0) /* 2**-64 */
#define TERMS 10
/* 1/19, 1/17, ... 1: of 2 atanh(s) = 2 s (1 + s**2/3 + s**4/5 + ...) */
static const double SERIES[TERMS] = {1.0 / 19, 1.0 / 17, 1.0 / 15, 1.0 / 13, 1.0 / 11,
                                     1.0 / 9,  1.0 / 7,  1.0 / 5,  1.0 / 3,  1.0};

double rl_rendezvous_exponential(uint64_t draw) {
    double whole = 0;
    while (draw >> 63) { /* 1 - draw/2**64 = 2**-ones (1 - rest/2**64) */
        whole += 1;
        draw <<= 1;
    }
    double x = (double)(int64_t)draw * TO_FRACTION;
    double s = x / (2.0 - x);
    double square = s * s;
    double sum = SERIES[0];
    for (int i = 1; i < TERMS; i++) {
        double product = sum * square;
        sum = product + SERIES[i];
    }
    double twice = s + s;
    double part = twice * sum;
    double octaves = whole * LN_2;
    return octaves + part;
}

double rl_rendezvous_bound(double weight) {
    /* Where a division could round badly, nothing is known. */
    if (!(weight > 1e-200 && weight < 1e200)) return 0;
    return (1 - 1.0 / 1048576) / weight * TO_FRACTION;
}

void rl_rendezvous_set_ratios(rl_rendezvous *state, float *ratios) {
    const uint32_t entries = state->starts[1];
    const double ratio_max = 1e18; /* times 2**31, it is still a float */
    double largest = 0;
    for (uint32_t j = 0; j < entries; j++)
        if (state->weights[j] > largest) largest = state->weights[j];
    /* Beyond the range of the bounds, times overflow or vanish, and so tie where ratios do not. */
    if (rl_rendezvous_bound(largest) == 0) return;
    for (uint32_t j = 0; j < entries; j++) {
        const double weight = state->weights[j];
        ratios[j] = (float)(weight > largest / ratio_max ? largest / weight : ratio_max);
    }
    state->ratios = ratios;
}

typedef struct contest {
    double time;
    uint64_t draw;
    uint32_t entry;
} contest;

/* Does entry b, which stands after a, win? */
RL_INLINE int wins(double time_b, uint64_t draw_b, double time_a, uint64_t draw_a) {
    return time_b < time_a || (time_b == time_a && draw_b <= draw_a);
}

/* --- one hash, one group ---------------------------------------------------------------------- */

static uint32_t pick_even(const uint64_t *salts, uint32_t lo, uint32_t hi, uint64_t hash) {
    uint64_t best = UINT64_MAX;
    uint32_t at = lo;
    for (uint32_t j = lo; j < hi; j++) {
        uint64_t draw = rl_mix(hash, salts[j]);
        at = draw <= best ? j : at;
        best = draw <= best ? draw : best;
    }
    return at;
}

static uint32_t pick_by_times(const rl_rendezvous *state, uint32_t lo, uint32_t hi,
                              uint64_t hash) {
    uint64_t best_draw = rl_mix(hash, state->salts[lo]);
    double best = rl_rendezvous_exponential(best_draw) / state->weights[lo];
    uint32_t at = lo;
    for (uint32_t j = lo + 1; j < hi; j++) {
        uint64_t draw = rl_mix(hash, state->salts[j]);
        double half = (double)(int64_t)(draw >> 1);
        if ((half + half) * state->bounds[j] > best) continue;
        double time = rl_rendezvous_exponential(draw) / state->weights[j];
        if (wins(time, draw, best, best_draw)) {
            best = time;
            best_draw = draw;
            at = j;
        }
    }
    return at;
}

/* The entry of the least bound wins if its time is before the second least bound, as it is for
 * nearly every hash. Bounds are not negative, so they are ordered like their bits, and integers are
 * compared without a branch. The last bits hold the entry's place, and are cut off again. */
static uint32_t pick_weighted(const rl_rendezvous *state, uint32_t lo, uint32_t hi,
                              uint64_t hash) {
    const uint64_t places = UINT32_MAX;
    uint64_t least = UINT64_MAX, second = UINT64_MAX;
    if (hi - lo == 1) return lo;
    for (size_t j = lo; j < hi; j++) {
        const double half = (double)(int64_t)(rl_mix(hash, state->salts[j]) >> 1) * state->bounds[j];
        uint64_t mark;
        memcpy(&mark, &half, sizeof mark);
        mark = (mark & ~places) | j;
        const uint64_t larger = mark > least ? mark : least;
        second = larger < second ? larger : second;
        least = mark < least ? mark : least;
    }
    const uint32_t at = (uint32_t)least;
    const double time =
        rl_rendezvous_exponential(rl_mix(hash, state->salts[at])) / state->weights[at];
    double next;
    second &= ~places;
    memcpy(&next, &second, sizeof next);
    return time < next + next ? at : pick_by_times(state, lo, hi, hash);
}

#if RL_X86_64

/* A lane for each entry. */
RL_TARGET_AVX512 static uint32_t pick_even_avx512(const uint64_t *salts, uint32_t lo, uint32_t hi,
                                                  uint64_t hash) {
    const __m512i hashes = _mm512_set1_epi64((long long)hash), eight = _mm512_set1_epi64(8);
    __m512i best = _mm512_set1_epi64(-1);
    __m512i entry = _mm512_add_epi64(_mm512_setr_epi64(0, 1, 2, 3, 4, 5, 6, 7),
                                     _mm512_set1_epi64(lo));
    __m512i at = entry;
    for (uint32_t j = lo; j < hi; j += 8) {
        __mmask8 inside = hi - j >= 8 ? 0xFF : (__mmask8)((1u << (hi - j)) - 1);
        __m512i draw =
            rl_mix_avx512(hashes, _mm512_maskz_loadu_epi64(inside, salts + j));
        __mmask8 better = _mm512_mask_cmple_epu64_mask(inside, draw, best);
        best = _mm512_mask_mov_epi64(best, better, draw);
        at = _mm512_mask_mov_epi64(at, better, entry);
        entry = _mm512_add_epi64(entry, eight);
    }
    /* Lanes past a short group's end hold the largest draw and must not win a tie with it. */
    __mmask8 inside = hi - lo >= 8 ? 0xFF : (__mmask8)((1u << (hi - lo)) - 1);
    uint64_t least = _mm512_mask_reduce_min_epu64(inside, best);
    __mmask8 equal =
        _mm512_mask_cmpeq_epi64_mask(inside, best, _mm512_set1_epi64((long long)least));
    return (uint32_t)_mm512_mask_reduce_max_epu64(equal, at);
}

/* Eight draws times their bounds. */
RL_TARGET_AVX512 RL_INLINE __m512d bounds_avx512(const rl_rendezvous *state, __m512i hashes,
                                                 uint32_t j, __mmask8 inside) {
    __m512i draw = rl_mix_avx512(hashes, _mm512_maskz_loadu_epi64(inside, state->salts + j));
    return _mm512_mul_pd(_mm512_cvtepu64_pd(draw),
                         _mm512_maskz_loadu_pd(inside, state->bounds + j));
}

/* The entry of the least bound is timed first: then hardly another can come before it. */
RL_TARGET_AVX512 static uint32_t pick_weighted_avx512(const rl_rendezvous *state, uint32_t lo,
                                                      uint32_t hi, uint64_t hash) {
    const __m512i hashes = _mm512_set1_epi64((long long)hash), eight = _mm512_set1_epi64(8);
    __m512i entry = _mm512_add_epi64(_mm512_setr_epi64(0, 1, 2, 3, 4, 5, 6, 7),
                                     _mm512_set1_epi64(lo));
    __m512i entries = entry;
    __m512d least = _mm512_set1_pd(1e300);
    for (uint32_t j = lo; j < hi; j += 8) {
        __mmask8 inside = hi - j >= 8 ? 0xFF : (__mmask8)((1u << (hi - j)) - 1);
        __m512d low = bounds_avx512(state, hashes, j, inside);
        __mmask8 less = _mm512_mask_cmp_pd_mask(inside, low, least, _CMP_LT_OQ);
        least = _mm512_mask_mov_pd(least, less, low);
        entries = _mm512_mask_mov_epi64(entries, less, entry);
        entry = _mm512_add_epi64(entry, eight);
    }
    __mmask8 inside = hi - lo >= 8 ? 0xFF : (__mmask8)((1u << (hi - lo)) - 1);
    double bound = _mm512_mask_reduce_min_pd(inside, least);
    __mmask8 equal = _mm512_mask_cmp_pd_mask(inside, least, _mm512_set1_pd(bound), _CMP_EQ_OQ);
    uint32_t at = (uint32_t)_mm512_mask_reduce_max_epu64(equal, entries);
    uint64_t best_draw = rl_mix(hash, state->salts[at]);
    double best = rl_rendezvous_exponential(best_draw) / state->weights[at];
    for (uint32_t j = lo; j < hi; j += 8) {
        inside = hi - j >= 8 ? 0xFF : (__mmask8)((1u << (hi - j)) - 1);
        __m512d low = bounds_avx512(state, hashes, j, inside);
        unsigned others = _mm512_mask_cmp_pd_mask(inside, low, _mm512_set1_pd(best), _CMP_LE_OQ);
        if (at - j < 8) others &= ~(1u << (at - j));
        for (uint32_t other = j; others != 0; others >>= 1, other++) {
            if (!(others & 1)) continue;
            uint64_t draw = rl_mix(hash, state->salts[other]);
            double time = rl_rendezvous_exponential(draw) / state->weights[other];
            if (other < at ? !wins(best, best_draw, time, draw)
                           : wins(time, draw, best, best_draw)) {
                best = time;
                best_draw = draw;
                at = other;
            }
        }
    }
    return at;
}

#endif

static uint32_t pick(const rl_rendezvous *state, uint32_t group, uint64_t hash) {
    uint32_t lo = state->starts[group], hi = state->starts[group + 1];
    int even = state->even[group];
#if RL_X86_64
    if (rl_simd() >= RL_SIMD_AVX512)
        return even ? pick_even_avx512(state->salts, lo, hi, hash)
                    : pick_weighted_avx512(state, lo, hi, hash);
#endif
    return even ? pick_even(state->salts, lo, hi, hash) : pick_weighted(state, lo, hi, hash);
}

static uint32_t owner(const rl_rendezvous *state, uint64_t hash) {
    uint32_t group = 0;
    for (;;) {
        uint32_t target = state->targets[pick(state, group, hash)];
        if (group >= state->leaf_start) return target;
        group = target;
    }
}

/* --- many hashes, one group ------------------------------------------------------------------- */

#if RL_X86_64

/* 32 hashes against one entry after the other: best draws and entries stay in registers. */
RL_TARGET_AVX512 static size_t even_avx512(const rl_rendezvous *state, const uint64_t *hashes,
                                           size_t count, uint32_t *out) {
    const uint32_t entries = state->starts[1];
    const uint64_t *salts = state->salts;
    size_t i = 0;
    for (; i + 32 <= count; i += 32) {
        __m512i hash[4], best[4], at[4];
        for (int v = 0; v < 4; v++) {
            hash[v] = _mm512_loadu_si512(hashes + i + 8 * v);
            best[v] = _mm512_set1_epi64(-1);
            at[v] = _mm512_setzero_si512();
        }
        for (uint32_t j = 0; j < entries; j++) {
            __m512i salt = _mm512_set1_epi64((long long)salts[j]);
            __m512i entry = _mm512_set1_epi64(j);
            for (int v = 0; v < 4; v++) {
                __m512i draw = rl_mix_avx512(hash[v], salt);
                __mmask8 better = _mm512_cmple_epu64_mask(draw, best[v]);
                best[v] = _mm512_min_epu64(best[v], draw);
                at[v] = _mm512_mask_mov_epi64(at[v], better, entry);
            }
        }
        for (int v = 0; v < 4; v++) {
            __m256i position =
                _mm512_i64gather_epi32(at[v], (const void *)state->targets, 4);
            _mm256_storeu_si256((void *)(out + i + 8 * v), position);
        }
    }
    return i;
}

/* AVX2 filters: it computes only the high half of each draw, and from it a *mark* of 24 bits that
 * bounds the entry's time from below. With equal weights the mark is the top of the draw. Otherwise
 * it is the top of the float (draw >> 33) * ratio, as -ln(1 - x) >= x; such floats are ordered like
 * their bits. The last 8 bits of a lane hold the entry's place in its run of RUN entries.
 *
 * The entry of the least mark wins if its time is certainly before the second least mark. Any other
 * hash takes the exact path: about one in `entries` with weights, and hardly any without. */
enum { RUN = 256, VECTORS_MAX = 2 };

/* The lanes in which the entry `at`, whose mark is `least`, certainly wins. */
RL_TARGET_AVX2 RL_INLINE __m256i certain_avx2(const rl_rendezvous *state, __m256i at,
                                              __m256i least, __m256i second, const int even) {
    if (even) return _mm256_cmpgt_epi32(_mm256_srli_epi32(second, 8), _mm256_srli_epi32(least, 8));
    const __m256i places = _mm256_set1_epi32(RUN - 1);
    const __m256 ratio = _mm256_i32gather_ps(state->ratios, at, 4), half = _mm256_set1_ps(0.5f);
    /* What the mark would be at most, had neither it nor the draw been cut off. An entry whose
     * ratio was limited fails here, because `most` is then above every mark of the heaviest. */
    const __m256 most = _mm256_add_ps(_mm256_castsi256_ps(_mm256_or_si256(least, places)), ratio);
    const __m256 x = _mm256_mul_ps(_mm256_div_ps(most, ratio), _mm256_set1_ps(1.0f / (1u << 31)));
    /* -ln(1 - x) <= x (1 + x/2 + x**2) for x <= 1/2. The margin covers 64 roundings of a float. */
    const __m256 factor = _mm256_add_ps(_mm256_set1_ps(1 + 1.0f / (1 << 18)),
                                        _mm256_mul_ps(x, _mm256_add_ps(half, x)));
    const __m256 next = _mm256_castsi256_ps(_mm256_andnot_si256(places, second));
    return _mm256_castps_si256(
        _mm256_and_ps(_mm256_cmp_ps(x, half, _CMP_LT_OQ),
                      _mm256_cmp_ps(_mm256_mul_ps(most, factor), next, _CMP_LT_OQ)));
}

/* The owners of 8 * `vectors` hashes. `even` and `vectors` are constants wherever it is used. */
RL_TARGET_AVX2 RL_INLINE void filter_avx2(const rl_rendezvous *state, const uint64_t *hashes,
                                          uint32_t *out, const int even, const int vectors) {
    const uint32_t entries = state->starts[1];
    const __m256i places = _mm256_set1_epi32(RUN - 1);
    __m256i least[VECTORS_MAX], second[VECTORS_MAX], run[VECTORS_MAX], before[VECTORS_MAX];
    for (int v = 0; v < vectors; v++) {
        least[v] = second[v] = _mm256_set1_epi32(-1);
        run[v] = _mm256_setzero_si256();
    }
    for (uint32_t first = 0, end; first < entries; first = end) {
        end = entries - first > RUN ? first + RUN : entries;
        __m256i place = _mm256_setzero_si256();
        for (int v = 0; v < vectors; v++) before[v] = least[v];
        for (uint32_t j = first; j < end; j++) {
            const __m256i salt = _mm256_set1_epi64x((long long)state->salts[j]);
            rl_halves x[VECTORS_MAX];
            for (int v = 0; v < vectors; v++) { /* rl_mix */
                const __m256i *hash = (const __m256i *)(hashes + 8 * v);
                x[v] = rl_halves_product(_mm256_xor_si256(_mm256_loadu_si256(hash), salt),
                                         _mm256_xor_si256(_mm256_loadu_si256(hash + 1), salt),
                                         RL_MIX_1);
                x[v].low = _mm256_xor_si256(x[v].low, x[v].high);
            }
            for (int v = 0; v < vectors; v++) {
                __m256i mark = rl_halves_high_product(x[v], RL_MIX_2);
                if (!even)
                    mark = _mm256_castps_si256(
                        _mm256_mul_ps(_mm256_cvtepi32_ps(_mm256_srli_epi32(mark, 1)),
                                      _mm256_set1_ps(state->ratios[j])));
                mark = _mm256_or_si256(_mm256_andnot_si256(places, mark), place);
                second[v] = _mm256_min_epu32(second[v], _mm256_max_epu32(least[v], mark));
                least[v] = _mm256_min_epu32(least[v], mark);
            }
            place = _mm256_add_epi32(place, _mm256_set1_epi32(1));
        }
        for (int v = 0; v < vectors; v++)
            run[v] = _mm256_blendv_epi8(_mm256_set1_epi32((int)first), run[v],
                                        _mm256_cmpeq_epi32(least[v], before[v]));
    }
    uint32_t open = 0;
    for (int v = 0; v < vectors; v++) {
        const __m256i at = _mm256_or_si256(run[v], _mm256_and_si256(least[v], places));
        const __m256i target = _mm256_i32gather_epi32((const int *)state->targets, at, 4);
        _mm256_storeu_si256((__m256i *)(out + 8 * v), rl_halves_in_order(target));
        open |= rl_halves_false(certain_avx2(state, at, least[v], second[v], even)) << 8 * v;
    }
    for (; open != 0; open &= open - 1) {
        const uint32_t i = _tzcnt_u32(open);
        out[i] = state->targets[even ? pick_even(state->salts, 0, entries, hashes[i])
                                     : pick_weighted(state, 0, entries, hashes[i])];
    }
}

RL_TARGET_AVX2 RL_INLINE size_t owners_avx2(const rl_rendezvous *state, const uint64_t *hashes,
                                            size_t count, uint32_t *out, const int even) {
    size_t i = 0;
    for (; i + 8 * VECTORS_MAX <= count; i += 8 * VECTORS_MAX)
        filter_avx2(state, hashes + i, out + i, even, VECTORS_MAX);
    for (; i + 8 <= count; i += 8) filter_avx2(state, hashes + i, out + i, even, 1);
    return i;
}

RL_TARGET_AVX2 static size_t even_avx2(const rl_rendezvous *state, const uint64_t *hashes,
                                       size_t count, uint32_t *out) {
    return owners_avx2(state, hashes, count, out, 1);
}

RL_TARGET_AVX2 static size_t weighted_avx2(const rl_rendezvous *state, const uint64_t *hashes,
                                           size_t count, uint32_t *out) {
    return owners_avx2(state, hashes, count, out, 0);
}

/* The exponential of draws below 2**63. */
RL_TARGET_AVX512 RL_INLINE __m512d exponential_avx512(__m512i draw) {
    __m512d x = _mm512_mul_pd(_mm512_cvtepi64_pd(draw), _mm512_set1_pd(TO_FRACTION));
    __m512d s = _mm512_div_pd(x, _mm512_sub_pd(_mm512_set1_pd(2.0), x));
    __m512d square = _mm512_mul_pd(s, s);
    __m512d sum = _mm512_set1_pd(SERIES[0]);
    for (int i = 1; i < TERMS; i++) {
        __m512d product = _mm512_mul_pd(sum, square);
        sum = _mm512_add_pd(product, _mm512_set1_pd(SERIES[i]));
    }
    __m512d twice = _mm512_add_pd(s, s);
    return _mm512_mul_pd(twice, sum);
}

/* The entry whose bound is the least wins if its time is before all the other bounds; which it is
 * for nearly every hash.  The others go the long way. */
RL_TARGET_AVX512 static size_t weighted_avx512(const rl_rendezvous *state, const uint64_t *hashes,
                                               size_t count, uint32_t *out) {
    const uint32_t entries = state->starts[1];
    size_t i = 0;
    for (; i + 32 <= count; i += 32) {
        __m512i hash[4], at[4];
        __m512d least[4], second[4];
        for (int v = 0; v < 4; v++) {
            hash[v] = _mm512_loadu_si512(hashes + i + 8 * v);
            at[v] = _mm512_setzero_si512();
            least[v] = second[v] = _mm512_set1_pd(1e300);
        }
        for (uint32_t j = 0; j < entries; j++) {
            __m512i salt = _mm512_set1_epi64((long long)state->salts[j]);
            __m512i entry = _mm512_set1_epi64(j);
            __m512d bound = _mm512_set1_pd(state->bounds[j]);
            for (int v = 0; v < 4; v++) {
                __m512d low =
                    _mm512_mul_pd(_mm512_cvtepu64_pd(rl_mix_avx512(hash[v], salt)), bound);
                __mmask8 less = _mm512_cmp_pd_mask(low, least[v], _CMP_LT_OQ);
                second[v] = _mm512_min_pd(second[v], _mm512_max_pd(least[v], low));
                least[v] = _mm512_min_pd(least[v], low);
                at[v] = _mm512_mask_mov_epi64(at[v], less, entry);
            }
        }
        for (int v = 0; v < 4; v++) {
            __m512i draw =
                rl_mix_avx512(hash[v], _mm512_i64gather_epi64(at[v], state->salts, 8));
            __m512d weight = _mm512_i64gather_pd(at[v], state->weights, 8);
            __m512d time = _mm512_div_pd(exponential_avx512(draw), weight);
            __mmask8 sure = _mm512_cmp_pd_mask(time, second[v], _CMP_LT_OQ) &
                            (__mmask8)~_mm512_movepi64_mask(draw);
            __m256i position =
                _mm512_i64gather_epi32(at[v], (const void *)state->targets, 4);
            uint32_t *to = out + i + 8 * v;
            _mm256_storeu_si256((void *)to, position);
            for (unsigned unsure = (uint8_t)~sure; unsure != 0; unsure &= unsure - 1) {
                unsigned lane = 0;
                while (!(unsure >> lane & 1)) lane++;
                uint64_t one = hashes[i + 8 * v + lane];
                to[lane] = state->targets[pick_weighted_avx512(state, 0, entries, one)];
            }
        }
    }
    return i;
}

#elif RL_NEON

/* The filter of AVX2 above, with the same marks and the same bounds. */
enum { RUN = 256, VECTORS = 2 };

RL_INLINE uint32x4_t certain_neon(const rl_rendezvous *state, const uint32_t *at, uint32x4_t least,
                                  uint32x4_t second, const int even) {
    if (even) return vcgtq_u32(vshrq_n_u32(second, 8), vshrq_n_u32(least, 8));
    const float *ratios = state->ratios;
    const float four[4] = {ratios[at[0]], ratios[at[1]], ratios[at[2]], ratios[at[3]]};
    const uint32x4_t places = vdupq_n_u32(RUN - 1);
    const float32x4_t ratio = vld1q_f32(four), half = vdupq_n_f32(0.5f);
    const float32x4_t most = vaddq_f32(vreinterpretq_f32_u32(vorrq_u32(least, places)), ratio);
    const float32x4_t x = vmulq_n_f32(vdivq_f32(most, ratio), 1.0f / (1u << 31));
    const float32x4_t factor =
        vaddq_f32(vdupq_n_f32(1 + 1.0f / (1 << 18)), vmulq_f32(x, vaddq_f32(half, x)));
    const float32x4_t next = vreinterpretq_f32_u32(vbicq_u32(second, places));
    return vandq_u32(vcltq_f32(x, half), vcltq_f32(vmulq_f32(most, factor), next));
}

/* The owners of 4 * VECTORS hashes. `even` is a constant wherever it is used. */
RL_INLINE void filter_neon(const rl_rendezvous *state, const uint64_t *hashes, uint32_t *out,
                           const int even) {
    const uint32_t entries = state->starts[1];
    const uint32x4_t places = vdupq_n_u32(RUN - 1);
    rl_neon_halves hash[VECTORS];
    uint32x4_t least[VECTORS], second[VECTORS], run[VECTORS], before[VECTORS];
    for (int v = 0; v < VECTORS; v++) {
        hash[v] = rl_neon_load(hashes + 4 * v);
        least[v] = second[v] = vdupq_n_u32(UINT32_MAX);
        run[v] = vdupq_n_u32(0);
    }
    for (uint32_t first = 0, end; first < entries; first = end) {
        end = entries - first > RUN ? first + RUN : entries;
        uint32x4_t place = vdupq_n_u32(0);
        for (int v = 0; v < VECTORS; v++) before[v] = least[v];
        for (uint32_t j = first; j < end; j++) {
            const uint32x4_t salt = vreinterpretq_u32_u64(vld1q_dup_u64(state->salts + j));
            for (int v = 0; v < VECTORS; v++) { /* rl_mix */
                rl_neon_halves x = {veorq_u32(hash[v].low, vdupq_laneq_u32(salt, 0)),
                                    veorq_u32(hash[v].high, vdupq_laneq_u32(salt, 1))};
                x = rl_neon_product(x, RL_MIX_1, 0);
                x.low = veorq_u32(x.low, x.high);
                uint32x4_t mark = rl_neon_product(x, RL_MIX_2, 0).high;
                if (!even)
                    mark = vreinterpretq_u32_f32(
                        vmulq_n_f32(vcvtq_f32_u32(vshrq_n_u32(mark, 1)), state->ratios[j]));
                mark = vbslq_u32(places, place, mark);
                second[v] = vminq_u32(second[v], vmaxq_u32(least[v], mark));
                least[v] = vminq_u32(least[v], mark);
            }
            place = vaddq_u32(place, vdupq_n_u32(1));
        }
        for (int v = 0; v < VECTORS; v++)
            run[v] = vbslq_u32(vceqq_u32(least[v], before[v]), run[v], vdupq_n_u32(first));
    }
    uint32_t at[4 * VECTORS], is_certain[4 * VECTORS];
    for (int v = 0; v < VECTORS; v++) {
        vst1q_u32(at + 4 * v, vbslq_u32(places, least[v], run[v]));
        vst1q_u32(is_certain + 4 * v, certain_neon(state, at + 4 * v, least[v], second[v], even));
    }
    for (int i = 0; i < 4 * VECTORS; i++)
        out[i] = is_certain[i] ? state->targets[at[i]] : owner(state, hashes[i]);
}

static size_t owners_neon(const rl_rendezvous *state, const uint64_t *hashes, size_t count,
                          uint32_t *out) {
    size_t i = 0;
    if (state->even[0]) {
        for (; i + 4 * VECTORS <= count; i += 4 * VECTORS)
            filter_neon(state, hashes + i, out + i, 1);
    } else if (state->ratios != NULL) {
        for (; i + 4 * VECTORS <= count; i += 4 * VECTORS)
            filter_neon(state, hashes + i, out + i, 0);
    }
    return i;
}

#endif

static void owners(const rl_placer *placer, const uint64_t *hashes, size_t count, uint32_t *out) {
    const rl_rendezvous *state = (const rl_rendezvous *)placer;
    size_t i = 0;
#if RL_X86_64
    if (state->leaf_start == 0) {
        if (rl_simd() >= RL_SIMD_AVX512) {
            i = state->even[0] ? even_avx512(state, hashes, count, out)
                               : weighted_avx512(state, hashes, count, out);
        } else if (rl_simd() >= RL_SIMD_AVX2 && state->even[0]) {
            i = even_avx2(state, hashes, count, out);
        } else if (rl_simd() >= RL_SIMD_AVX2 && state->ratios != NULL) {
            i = weighted_avx2(state, hashes, count, out);
        }
    }
#elif RL_NEON
    if (state->leaf_start == 0 && rl_simd() == RL_SIMD_NEON)
        i = owners_neon(state, hashes, count, out);
#endif
    for (; i < count; i++) out[i] = owner(state, hashes[i]);
}

/* --- replicas of a flat one: the first `wanted` of group 0, in order -------------------------- */

static contest contest_of(const rl_rendezvous *state, uint64_t hash, uint32_t entry) {
    contest one = {0, rl_mix(hash, state->salts[entry]), entry};
    /* Where weights are equal, draws decide. */
    if (!state->even[0]) one.time = rl_rendezvous_exponential(one.draw) / state->weights[entry];
    return one;
}

RL_INLINE int before(contest a, contest b) {
    if (a.time != b.time) return a.time < b.time;
    if (a.draw != b.draw) return a.draw < b.draw;
    return a.entry > b.entry;
}

/* Sink what stands at the root of a heap whose root is the last in order; draws are recomputed
 * rather than stored. */
static void sink(const rl_rendezvous *state, uint64_t hash, uint32_t *heap, size_t size,
                 size_t at) {
    contest moving = contest_of(state, hash, heap[at]);
    for (;;) {
        size_t child = 2 * at + 1;
        if (child >= size) break;
        contest later = contest_of(state, hash, heap[child]);
        if (child + 1 < size) {
            contest right = contest_of(state, hash, heap[child + 1]);
            if (before(later, right)) {
                later = right;
                child++;
            }
        }
        if (before(later, moving)) break;
        heap[at] = later.entry;
        at = child;
    }
    heap[at] = moving.entry;
}

static void first_of(const rl_rendezvous *state, uint64_t hash, size_t wanted, uint32_t *out) {
    const uint32_t entries = state->starts[1];
    const int even = state->even[0];
    for (size_t r = 0; r < wanted; r++) out[r] = (uint32_t)r;
    for (size_t r = wanted / 2; r-- > 0;) sink(state, hash, out, wanted, r);
    contest last = contest_of(state, hash, out[0]);
    for (uint32_t j = (uint32_t)wanted; j < entries; j++) {
        uint64_t draw = rl_mix(hash, state->salts[j]);
        if (even) {
            if (draw > last.draw) continue;
        } else {
            double half = (double)(int64_t)(draw >> 1);
            if ((half + half) * state->bounds[j] > last.time) continue;
            if (!before(contest_of(state, hash, j), last)) continue;
        }
        out[0] = j;
        sink(state, hash, out, wanted, 0);
        last = contest_of(state, hash, out[0]);
    }
    for (size_t size = wanted; size-- > 1;) { /* heap sort */
        uint32_t entry = out[0];
        out[0] = out[size];
        out[size] = entry;
        sink(state, hash, out, size, 0);
    }
    for (size_t r = 0; r < wanted; r++) out[r] = state->targets[out[r]];
}

/* For LANES hashes at once, a filter keeps the least few *marks* in order. A mark is a double that
 * bounds an entry's time from below, or with equal weights its draw. Its last 32 bits are the entry.
 * The loops over the lanes are plain, so that the compiler turns them into vectors. */
enum { LANES = 32, FEW_MAX = 20 };
#define ENTRY_BITS ((uint64_t)UINT32_MAX)

RL_INLINE uint64_t bits_of(double number) {
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    return bits;
}

RL_INLINE double number_of(uint64_t bits) {
    double number;
    memcpy(&number, &bits, sizeof number);
    return number;
}

RL_INLINE void least_marks(const rl_rendezvous *state, const uint64_t *hashes, size_t kept,
                           double (*RL_RESTRICT least)[LANES], const int even) {
    for (size_t r = 0; r < kept; r++)
        for (size_t i = 0; i < LANES; i++) least[r][i] = 1e300;
    for (uint64_t j = 0; j < state->starts[1]; j++) {
        const uint64_t salt = state->salts[j];
        const double scale = state->bounds[j] / TO_FRACTION;
        double marks[LANES];
        for (size_t i = 0; i < LANES; i++) {
            const uint64_t draw = rl_mix(hashes[i], salt);
            const double fraction = number_of(bits_of(1.0) | draw >> 12) - 1.0;
            /* Positive doubles are ordered like their bits. Bit 61 keeps them normal. */
            const uint64_t bits = even ? (uint64_t)1 << 61 | draw >> 3 : bits_of(fraction * scale);
            marks[i] = number_of((bits & ~ENTRY_BITS) | j);
        }
        for (size_t r = 0; r < kept; r++) {
            for (size_t i = 0; i < LANES; i++) {
                const double old = least[r][i], mark = marks[i];
                least[r][i] = old < mark ? old : mark;
                marks[i] = old > mark ? old : mark;
            }
        }
    }
}

/* Fill the row from the marks of a lane. Returns 0 if they are too close to decide it. */
RL_INLINE int row_from(const rl_rendezvous *state, uint64_t hash, double (*least)[LANES],
                       size_t lane, size_t wanted, uint32_t *row) {
    if (state->even[0]) {
        int is_certain = 1;
        for (size_t r = 0; r < wanted; r++) {
            const uint64_t mark = bits_of(least[r][lane]);
            is_certain &= (mark | ENTRY_BITS) < bits_of(least[r + 1][lane]);
            row[r] = state->targets[mark & ENTRY_BITS];
        }
        return is_certain;
    }
    contest first[FEW_MAX];
    for (size_t r = 0; r < wanted; r++) {
        const contest one = contest_of(state, hash, (uint32_t)bits_of(least[r][lane]));
        size_t at = r;
        for (; at > 0 && before(one, first[at - 1]); at--) first[at] = first[at - 1];
        first[at] = one;
    }
    for (size_t r = 0; r < wanted; r++) row[r] = state->targets[first[r].entry];
    return first[wanted - 1].time < number_of(bits_of(least[wanted][lane]) & ~ENTRY_BITS);
}

RL_INLINE size_t filtered_rows(const rl_rendezvous *state, const uint64_t *hashes, size_t count,
                               size_t wanted, uint32_t *out) {
    double least[FEW_MAX + 1][LANES];
    size_t i = 0;
    for (; i + LANES <= count; i += LANES) {
        if (state->even[0]) {
            least_marks(state, hashes + i, wanted + 1, least, 1);
        } else {
            least_marks(state, hashes + i, wanted + 1, least, 0);
        }
        for (size_t lane = 0; lane < LANES; lane++) {
            uint32_t *row = out + (i + lane) * wanted;
            if (!row_from(state, hashes[i + lane], least, lane, wanted, row))
                first_of(state, hashes[i + lane], wanted, row);
        }
    }
    return i;
}

#if RL_X86_64
RL_TARGET_AVX512 static size_t rows_avx512(const rl_rendezvous *state, const uint64_t *hashes,
                                           size_t count, size_t wanted, uint32_t *out) {
    return filtered_rows(state, hashes, count, wanted, out);
}

RL_TARGET_AVX2 static size_t rows_avx2(const rl_rendezvous *state, const uint64_t *hashes,
                                       size_t count, size_t wanted, uint32_t *out) {
    return filtered_rows(state, hashes, count, wanted, out);
}
#endif

static void replicas(const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
                     uint32_t *out, uint64_t *seen) {
    const rl_rendezvous *state = (const rl_rendezvous *)placer;
    size_t i = 0;
    (void)seen;
#if RL_X86_64
    if (wanted <= FEW_MAX && rl_simd() >= RL_SIMD_AVX512) {
        i = rows_avx512(state, hashes, count, wanted, out);
    } else if (wanted <= FEW_MAX && rl_simd() >= RL_SIMD_AVX2) {
        i = rows_avx2(state, hashes, count, wanted, out);
    }
#endif
    for (; i < count; i++) first_of(state, hashes[i], wanted, out + i * wanted);
}

int rl_rendezvous_init(rl_rendezvous *state, uint32_t kind, uint64_t seed, uint64_t seed_hi,
                       int is_flat) {
    memset(state, 0, sizeof *state);
    if (rl_hasher_init(&state->placer.hasher, kind, seed, seed_hi) != 0) return -1;
    state->placer.owners = owners;
    state->placer.replicas = is_flat ? replicas : rl_placer_rehash_replicas;
    return 0;
}

/* --- pymemcache ------------------------------------------------------------------------------- */

rl_pymemcache_node rl_pymemcache_prepare(const uint8_t *name, size_t size, uint32_t seed,
                                         uint32_t position) {
    rl_pymemcache_node node = {seed, 0, 0, (uint32_t)size, position};
    for (; size >= 4; size -= 4, name += 4) {
        node.hash ^= rl_murmur3_lane32(rl_load32(name));
        node.hash = rl_rotl32(node.hash, 13) * 5 + 0xE6546B64u;
    }
    for (; size > 0; size--, name++, node.shift += 8) node.rest |= (uint32_t)*name << node.shift;
    return node;
}

/* murmur3_x86_32 of "<node>-<key>", from where the node's part ends. */
static uint32_t score(const rl_pymemcache_node *node, rl_span key) {
    uint32_t hash = node->hash;
    uint64_t pending = node->rest;
    uint32_t shift = node->shift;
    const uint8_t *data = key.data;
    size_t left = key.size;
    for (; left >= 4; left -= 4, data += 4) {
        pending |= (uint64_t)rl_load32(data) << shift;
        hash ^= rl_murmur3_lane32((uint32_t)pending);
        hash = rl_rotl32(hash, 13) * 5 + 0xE6546B64u;
        pending >>= 32;
    }
    for (; left > 0; left--, data++, shift += 8) pending |= (uint64_t)*data << shift;
    if (shift >= 32) {
        hash ^= rl_murmur3_lane32((uint32_t)pending);
        hash = rl_rotl32(hash, 13) * 5 + 0xE6546B64u;
        pending >>= 32;
        shift -= 32;
    }
    if (shift > 0) hash ^= rl_murmur3_lane32((uint32_t)pending);
    hash ^= node->size + (uint32_t)key.size;
    hash ^= hash >> 16;
    hash *= 0x85EBCA6Bu;
    hash ^= hash >> 13;
    hash *= 0xC2B2AE35u;
    return hash ^ (hash >> 16);
}

static void span_owners(const rl_placer *placer, const rl_span *spans, size_t count,
                        uint32_t *out) {
    const rl_pymemcache_node *nodes = ((const rl_pymemcache *)placer)->nodes;
    for (size_t i = 0; i < count; i++) {
        uint32_t best = 0;
        size_t at = 0;
        for (size_t j = 0; j < placer->live_count; j++) {
            uint32_t found = score(nodes + j, spans[i]);
            at = found >= best ? j : at;
            best = found >= best ? found : best;
        }
        out[i] = nodes[at].position;
    }
}

/* Is a before b?  Those with a higher score, and of equal ones the later. */
RL_INLINE int ahead(const rl_pymemcache_node *nodes, rl_span key, uint32_t a, uint32_t b) {
    uint32_t score_a = score(nodes + a, key), score_b = score(nodes + b, key);
    return score_a != score_b ? score_a > score_b : a > b;
}

static void sink_node(const rl_pymemcache_node *nodes, rl_span key, uint32_t *heap, size_t size,
                      size_t at) {
    uint32_t moving = heap[at];
    for (size_t child; (child = 2 * at + 1) < size; at = child) {
        if (child + 1 < size && ahead(nodes, key, heap[child], heap[child + 1])) child++;
        if (ahead(nodes, key, heap[child], moving)) break;
        heap[at] = heap[child];
    }
    heap[at] = moving;
}

static void span_replicas(const rl_placer *placer, const rl_span *spans, size_t count,
                          size_t wanted, uint32_t *out, uint64_t *seen) {
    const rl_pymemcache_node *nodes = ((const rl_pymemcache *)placer)->nodes;
    (void)seen;
    for (size_t i = 0; i < count; i++, out += wanted) {
        for (size_t r = 0; r < wanted; r++) out[r] = (uint32_t)r;
        for (size_t r = wanted / 2; r-- > 0;) sink_node(nodes, spans[i], out, wanted, r);
        for (uint32_t j = (uint32_t)wanted; j < placer->live_count; j++) {
            if (!ahead(nodes, spans[i], j, out[0])) continue;
            out[0] = j;
            sink_node(nodes, spans[i], out, wanted, 0);
        }
        for (size_t size = wanted; size-- > 1;) {
            uint32_t last = out[0];
            out[0] = out[size];
            out[size] = last;
            sink_node(nodes, spans[i], out, size, 0);
        }
        for (size_t r = 0; r < wanted; r++) out[r] = nodes[out[r]].position;
    }
}

void rl_pymemcache_init(rl_pymemcache *state) {
    memset(state, 0, sizeof *state);
    state->placer.span_owners = span_owners;
    state->placer.span_replicas = span_replicas;
}
