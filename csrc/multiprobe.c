#include "multiprobe.h"

#include <assert.h>

#include "halves.h"
#include "neon.h"
#include "simd.h"

#if RL_X86_64
#include <immintrin.h>
#endif

/* A bucket has 2**STEP_BITS steps. */
enum { STEP_BITS = 11, STEPS_MAX = 0xFFFF };

uint32_t rl_multiprobe_bits(size_t count) {
    /* Sixteen buckets of 12 bytes a point while they fit a second-level cache, then four. */
    const uint32_t cached_bits = 16;
    uint32_t bits = rl_ring_start_bits(count) + 4;
    if (bits > cached_bits) bits = bits - 2 > cached_bits ? bits - 2 : cached_bits;
    return bits > 26 ? 26 : bits;
}

/* The closest point so far. */
typedef struct closest {
    uint64_t distance, token;
} closest;

RL_INLINE int is_closer(uint64_t distance, uint64_t token, closest than) {
    return distance < than.distance || (distance == than.distance && token < than.token);
}

/* The first point at or after `probe`, cyclically. */
RL_INLINE size_t point_after(const rl_ring *ring, uint64_t probe) {
    size_t point = rl_ring_find(ring, probe);
    return point == ring->count ? 0 : point;
}

/* A probe that is behind the first point of its own bucket finds its distance just below 2**64:
 * above this. */
RL_INLINE uint64_t behind_of(const rl_ring *ring) {
    return 0 - ((uint64_t)1 << (64 - ring->start_bits));
}

/* No branch depends on the keys. Probes behind the first point of their bucket go to a list, and
 * are settled after all others of a batch. Until then, they seem farther than they are. */
static void owners_scalar(const rl_multiprobe *multi, const uint64_t *hashes, size_t count,
                          uint32_t *out) {
    enum { BATCH = 64, ASIDE_MAX = 2 * RL_PROBES_MAX };
    const rl_ring *ring = &multi->ring;
    const uint64_t *firsts = multi->firsts, behind = behind_of(ring);
    const uint32_t shift = 64 - ring->start_bits, probes = multi->probes;
    uint64_t aside[ASIDE_MAX];
    uint8_t aside_keys[ASIDE_MAX];
    closest best[BATCH];
    for (size_t size; count > 0; count -= size, hashes += size, out += size) {
        size_t aside_count = 0;
        for (size = 0; size < count && size < BATCH && aside_count + probes <= ASIDE_MAX; size++) {
            const uint64_t hash = hashes[size];
            uint64_t least = UINT64_MAX, nearest = UINT64_MAX;
            for (uint32_t i = 0; i < probes; i++) {
                const uint64_t probe = rl_placer_rehash(hash, i), token = firsts[probe >> shift];
                const uint64_t distance = token - probe;
                aside[aside_count] = probe;
                aside_keys[aside_count] = (uint8_t)size;
                aside_count += distance > behind;
                if (RL_UNLIKELY(distance == least)) {
                    if (token < nearest) nearest = token;
                    continue;
                }
                nearest = distance < least ? token : nearest;
                least = distance < least ? distance : least;
            }
            best[size].distance = least;
            best[size].token = nearest;
        }
        for (size_t a = 0; a < aside_count; a++) {
            const uint64_t token = ring->tokens[point_after(ring, aside[a])];
            closest *own = best + aside_keys[a];
            if (RL_UNLIKELY(is_closer(token - aside[a], token, *own))) {
                own->distance = token - aside[a];
                own->token = token;
            }
        }
        for (size_t i = 0; i < size; i++) out[i] = ring->owners[rl_ring_find(ring, best[i].token)];
    }
}

#if RL_X86_64
/* The high halves of rl_placer_rehash(z, 0) for eight numbers, right in all but their last bit. */
RL_TARGET_AVX2 RL_INLINE __m256i rehash_avx2(__m256i first, __m256i last) {
    rl_halves z = rl_halves_product(_mm256_xor_si256(first, _mm256_srli_epi64(first, 30)),
                                    _mm256_xor_si256(last, _mm256_srli_epi64(last, 30)),
                                    0xBF58476D1CE4E5B9u);
    z.low = _mm256_xor_si256(
        z.low, _mm256_or_si256(_mm256_srli_epi32(z.low, 27), _mm256_slli_epi32(z.high, 5)));
    z.high = _mm256_xor_si256(z.high, _mm256_srli_epi32(z.high, 27));
    return rl_halves_high_product(z, 0x94D049BB133111EBu);
}

/* The owners of eight keys. A distance of d steps means more than d - 1 and less than d + 1. The
 * distance is 0 if the point after the probe is not known: the probe shares its step with a point,
 * or lies behind both points of its bucket. */
RL_TARGET_AVX2 RL_INLINE void filter_avx2(const rl_multiprobe *multi, const uint64_t *hashes,
                                          uint32_t *out) {
    enum { TURNS = 32 }; /* computed before any is looked up, so that the loads overlap */
    const rl_ring *ring = &multi->ring;
    const __m128i to_step = _mm_cvtsi32_si128((int)(32 - STEP_BITS - ring->start_bits));
    const __m256i gamma = _mm256_set1_epi64x((long long)0x9E3779B97F4A7C15u);
    const __m256i in_bucket = _mm256_set1_epi32((1 << STEP_BITS) - 1);
    const __m256i steps_max = _mm256_set1_epi32(STEPS_MAX), zero = _mm256_setzero_si256();
    __m256i first = _mm256_loadu_si256((const __m256i *)hashes);
    __m256i last = _mm256_loadu_si256((const __m256i *)(hashes + 4));
    __m256i least = _mm256_set1_epi32(INT32_MAX), second = least, winner = zero;
    for (uint32_t done = 0; done < multi->probes; done += TURNS) {
        const uint32_t turns = multi->probes - done < TURNS ? multi->probes - done : TURNS;
        __m256i probes[TURNS]; /* in steps from the start of the circle */
        for (uint32_t turn = 0; turn < turns; turn++) {
            probes[turn] = _mm256_srl_epi32(rehash_avx2(first, last), to_step);
            first = _mm256_add_epi64(first, gamma);
            last = _mm256_add_epi64(last, gamma);
        }
        for (uint32_t turn = 0; turn < turns; turn++) {
            const __m256i probe = probes[turn], own = _mm256_and_si256(probe, in_bucket);
            const __m256i both = _mm256_i32gather_epi32((const int *)multi->steps,
                                                        _mm256_srli_epi32(probe, STEP_BITS), 4);
            __m256i distance =
                _mm256_min_epu32(_mm256_sub_epi32(_mm256_and_si256(both, steps_max), own),
                                 _mm256_sub_epi32(_mm256_srli_epi32(both, 16), own));
            distance = _mm256_max_epi32(distance, zero);
            winner = _mm256_blendv_epi8(winner, probe, _mm256_cmpgt_epi32(least, distance));
            second = _mm256_min_epi32(second, _mm256_max_epi32(least, distance));
            least = _mm256_min_epi32(least, distance);
        }
    }
    const __m256i known =
        _mm256_and_si256(_mm256_cmpgt_epi32(least, zero),
                         _mm256_cmpgt_epi32(_mm256_sub_epi32(steps_max, in_bucket), least));
    const __m256i apart = _mm256_cmpgt_epi32(_mm256_sub_epi32(second, least), _mm256_set1_epi32(1));
    uint32_t winners[8];
    _mm256_storeu_si256((__m256i *)winners, rl_halves_in_order(winner));
    for (size_t i = 0; i < 8; i++) {
        const uint64_t probe = (uint64_t)winners[i] << (64 - STEP_BITS - ring->start_bits);
        out[i] = ring->owners[rl_ring_find(ring, probe)];
    }
    uint32_t open = rl_halves_false(_mm256_and_si256(known, apart));
    for (; open != 0; open &= open - 1) {
        const uint32_t i = _tzcnt_u32(open);
        owners_scalar(multi, hashes + i, 1, out + i);
    }
}

RL_TARGET_AVX2 static size_t owners_avx2(const rl_multiprobe *multi, const uint64_t *hashes,
                                         size_t count, uint32_t *out) {
    size_t i = 0;
    for (; i + 8 <= count; i += 8) filter_avx2(multi, hashes + i, out + i);
    return i;
}

RL_TARGET_AVX512 RL_INLINE __m512i rehash_avx512(__m512i z) {
    const __m512i first = _mm512_set1_epi64((long long)0xBF58476D1CE4E5B9u);
    const __m512i second = _mm512_set1_epi64((long long)0x94D049BB133111EBu);
    z = _mm512_mullo_epi64(_mm512_xor_si512(z, _mm512_srli_epi64(z, 30)), first);
    z = _mm512_mullo_epi64(_mm512_xor_si512(z, _mm512_srli_epi64(z, 27)), second);
    return _mm512_xor_si512(z, _mm512_srli_epi64(z, 31));
}

/* Sixteen keys a turn, in two vectors.  Probes behind the first point of their bucket go to a list
 * without a branch, and are settled when all others are. */
RL_TARGET_AVX512 static size_t owners_avx512(const rl_multiprobe *multi, const uint64_t *hashes,
                                             size_t count, uint32_t *out) {
    enum { VECTORS = 2, LANES = 8 * VECTORS, ASIDE_MAX = 256 };
    const rl_ring *ring = &multi->ring;
    const __m128i shift = _mm_cvtsi32_si128((int)(64 - ring->start_bits));
    const __m512i behind = _mm512_set1_epi64((long long)behind_of(ring));
    const __m512i gamma = _mm512_set1_epi64((long long)0x9E3779B97F4A7C15u);
    const __m512i lanes = _mm512_setr_epi64(0, 1, 2, 3, 4, 5, 6, 7);
    uint64_t aside[ASIDE_MAX + 8], aside_lanes[ASIDE_MAX + 8];
    uint64_t distances[LANES], tokens[LANES];
    size_t i = 0;
    for (; i + LANES <= count; i += LANES) {
        __m512i state[VECTORS], distance[VECTORS], token[VECTORS];
        size_t aside_count = 0;
        for (int v = 0; v < VECTORS; v++) {
            state[v] = _mm512_loadu_si512(hashes + i + 8 * v);
            distance[v] = token[v] = _mm512_set1_epi64(-1);
        }
        for (uint32_t turn = 0; turn < multi->probes; turn++) {
            for (int v = 0; v < VECTORS; v++) {
                __m512i probe = rehash_avx512(state[v]);
                state[v] = _mm512_add_epi64(state[v], gamma);
                __m512i found = _mm512_i64gather_epi64(_mm512_srl_epi64(probe, shift),
                                                       multi->firsts, 8);
                __m512i far = _mm512_sub_epi64(found, probe);
                __mmask8 late = _mm512_cmpgt_epu64_mask(far, behind);
                __mmask8 closer = _mm512_mask_cmplt_epu64_mask((__mmask8)~late, far, distance[v]);
                closer |= _mm512_mask_cmplt_epu64_mask(
                    _mm512_mask_cmpeq_epu64_mask((__mmask8)~late, far, distance[v]), found,
                    token[v]);
                distance[v] = _mm512_mask_mov_epi64(distance[v], closer, far);
                token[v] = _mm512_mask_mov_epi64(token[v], closer, found);
                _mm512_storeu_si512(aside + aside_count, _mm512_maskz_compress_epi64(late, probe));
                _mm512_storeu_si512(
                    aside_lanes + aside_count,
                    _mm512_maskz_compress_epi64(
                        late, _mm512_add_epi64(lanes, _mm512_set1_epi64(8 * v))));
                aside_count += (size_t)_mm_popcnt_u32(late);
            }
            if (RL_LIKELY(aside_count <= ASIDE_MAX - LANES && turn + 1 < multi->probes)) continue;
            for (int v = 0; v < VECTORS; v++) {
                _mm512_storeu_si512(distances + 8 * v, distance[v]);
                _mm512_storeu_si512(tokens + 8 * v, token[v]);
            }
            for (size_t a = 0; a < aside_count; a++) {
                uint64_t found = ring->tokens[point_after(ring, aside[a])];
                size_t lane = (size_t)aside_lanes[a];
                closest best = {distances[lane], tokens[lane]};
                int closer = is_closer(found - aside[a], found, best);
                distances[lane] = closer ? found - aside[a] : best.distance;
                tokens[lane] = closer ? found : best.token;
            }
            aside_count = 0;
            for (int v = 0; v < VECTORS; v++) {
                distance[v] = _mm512_loadu_si512(distances + 8 * v);
                token[v] = _mm512_loadu_si512(tokens + 8 * v);
            }
        }
        for (size_t lane = 0; lane < LANES; lane++)
            out[i + lane] = ring->owners[rl_ring_find(ring, tokens[lane])];
    }
    return i;
}
#elif RL_NEON
/* rehash_avx2() for four numbers. */
RL_INLINE uint32x4_t rehash_neon(uint64x2_t first, uint64x2_t last) {
    rl_neon_halves z = rl_neon_halves_of(veorq_u64(first, vshrq_n_u64(first, 30)),
                                         veorq_u64(last, vshrq_n_u64(last, 30)));
    z = rl_neon_product(z, 0xBF58476D1CE4E5B9u, 0);
    z.low = veorq_u32(z.low, vsliq_n_u32(vshrq_n_u32(z.low, 27), z.high, 5));
    z.high = veorq_u32(z.high, vshrq_n_u32(z.high, 27));
    return rl_neon_product(z, 0x94D049BB133111EBu, 0).high;
}

/* filter_avx2() for four keys. */
RL_INLINE void filter_neon(const rl_multiprobe *multi, const uint64_t *hashes, uint32_t *out) {
    enum { TURNS = 32, IN_BUCKET = (1 << STEP_BITS) - 1 };
    const rl_ring *ring = &multi->ring;
    const int32x4_t to_step = vdupq_n_s32(STEP_BITS + (int)ring->start_bits - 32);
    const uint64x2_t gamma = vdupq_n_u64(0x9E3779B97F4A7C15u);
    uint64x2_t first = vld1q_u64(hashes), last = vld1q_u64(hashes + 2);
    int32x4_t least = vdupq_n_s32(INT32_MAX), second = least;
    uint32x4_t winner = vdupq_n_u32(0);
    for (uint32_t done = 0; done < multi->probes; done += TURNS) {
        const uint32_t turns = multi->probes - done < TURNS ? multi->probes - done : TURNS;
        uint32x4_t probes[TURNS];
        uint32_t buckets[TURNS][4];
        for (uint32_t turn = 0; turn < turns; turn++) {
            probes[turn] = vshlq_u32(rehash_neon(first, last), to_step);
            vst1q_u32(buckets[turn], vshrq_n_u32(probes[turn], STEP_BITS));
            first = vaddq_u64(first, gamma);
            last = vaddq_u64(last, gamma);
        }
        for (uint32_t turn = 0; turn < turns; turn++) {
            const uint32x4_t probe = probes[turn], own = vandq_u32(probe, vdupq_n_u32(IN_BUCKET));
            uint32x4_t both = vld1q_dup_u32(multi->steps + buckets[turn][0]);
            both = vld1q_lane_u32(multi->steps + buckets[turn][1], both, 1);
            both = vld1q_lane_u32(multi->steps + buckets[turn][2], both, 2);
            both = vld1q_lane_u32(multi->steps + buckets[turn][3], both, 3);
            const uint32x4_t nearer =
                vminq_u32(vsubq_u32(vandq_u32(both, vdupq_n_u32(STEPS_MAX)), own),
                          vsubq_u32(vshrq_n_u32(both, 16), own));
            const int32x4_t distance = vreinterpretq_s32_u32(nearer); /* below 0 is as good as 0 */
            winner = vbslq_u32(vcgtq_s32(least, distance), probe, winner);
            second = vminq_s32(second, vmaxq_s32(least, distance));
            least = vminq_s32(least, distance);
        }
    }
    const uint32x4_t known =
        vandq_u32(vcgtzq_s32(least), vcltq_s32(least, vdupq_n_s32(STEPS_MAX - IN_BUCKET)));
    uint32_t winners[4], is_certain[4];
    vst1q_u32(winners, winner);
    vst1q_u32(is_certain, vandq_u32(known, vcgtq_s32(vsubq_s32(second, least), vdupq_n_s32(1))));
    for (size_t i = 0; i < 4; i++) {
        const uint64_t probe = (uint64_t)winners[i] << (64 - STEP_BITS - ring->start_bits);
        if (RL_LIKELY(is_certain[i])) {
            out[i] = ring->owners[rl_ring_find(ring, probe)];
        } else {
            owners_scalar(multi, hashes + i, 1, out + i);
        }
    }
}
#endif

static void owners(const rl_placer *placer, const uint64_t *hashes, size_t count, uint32_t *out) {
    const rl_multiprobe *multi = (const rl_multiprobe *)placer;
    size_t done = 0;
#if RL_X86_64
    if (rl_simd() >= RL_SIMD_AVX512) {
        done = owners_avx512(multi, hashes, count, out);
    } else if (rl_simd() >= RL_SIMD_AVX2 && multi->steps != NULL) {
        done = owners_avx2(multi, hashes, count, out);
    }
#elif RL_NEON
    if (rl_simd() == RL_SIMD_NEON && multi->steps != NULL)
        for (; done + 4 <= count; done += 4) filter_neon(multi, hashes + done, out + done);
#endif
    owners_scalar(multi, hashes + done, count - done, out + done);
}

/* --- replicas ------------------------------------------------------------------------------ */

/* A probe's walk along the circle: the point where it stands, and how far that is. */
typedef struct walk {
    uint64_t distance;
    uint32_t point;
    uint32_t left; /* points still to come, this one included */
} walk;

/* Walks in the order of (distance, token, place of the point among equal tokens). */
RL_INLINE int is_before(const rl_ring *ring, const walk *a, const walk *b) {
    if (a->distance != b->distance) return a->distance < b->distance;
    return a->point < b->point;
}

static void sift_down(const rl_ring *ring, walk *heap, size_t count) {
    walk moving = heap[0];
    size_t at = 0;
    for (;;) {
        size_t child = 2 * at + 1;
        if (child >= count) break;
        child += child + 1 < count && is_before(ring, &heap[child + 1], &heap[child]);
        if (!is_before(ring, &heap[child], &moving)) break;
        heap[at] = heap[child];
        at = child;
    }
    heap[at] = moving;
}

/* All probes walk at once: whoever is closest gives its node and steps to the next point. */
static void replicas_of(const rl_multiprobe *multi, uint64_t hash, size_t wanted, uint32_t *out,
                        uint64_t *seen) {
    const rl_ring *ring = &multi->ring;
    walk heap[RL_PROBES_MAX];
    size_t count = 0, found = 0;
    for (uint32_t i = 0; i < multi->probes; i++) {
        uint64_t probe = rl_placer_rehash(hash, i);
        walk begun;
        begun.point = (uint32_t)point_after(ring, probe);
        begun.distance = ring->tokens[begun.point] - probe;
        begun.left = (uint32_t)ring->count;
        size_t at = count++; /* sift up */
        for (; at > 0 && is_before(ring, &begun, &heap[(at - 1) / 2]); at = (at - 1) / 2)
            heap[at] = heap[(at - 1) / 2];
        heap[at] = begun;
    }
    while (found < wanted) {
        assert(count > 0);
        uint32_t position = ring->owners[heap[0].point];
        uint64_t bit = (uint64_t)1 << (position % 64);
        if (!(seen[position / 64] & bit)) {
            seen[position / 64] |= bit;
            out[found++] = position;
        }
        if (--heap[0].left == 0) {
            heap[0] = heap[--count];
        } else {
            uint64_t from = ring->tokens[heap[0].point];
            uint32_t next = heap[0].point + 1 == ring->count ? 0 : heap[0].point + 1;
            heap[0].point = next;
            heap[0].distance += ring->tokens[next] - from;
        }
        if (count > 1) sift_down(ring, heap, count);
    }
    for (size_t r = 0; r < wanted; r++) seen[out[r] / 64] = 0;
}

static void replicas(const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
                     uint32_t *out, uint64_t *seen) {
    const rl_multiprobe *multi = (const rl_multiprobe *)placer;
    for (size_t i = 0; i < count; i++, out += wanted)
        replicas_of(multi, hashes[i], wanted, out, seen);
}

int rl_multiprobe_filters(size_t count, uint32_t probes) {
    /* rehash_avx2() gives 31 bits for the bucket and the step. With d points a bucket, about
     * d**2 / 6 of all probes lie behind two points of their bucket. With one probe, the filter
     * has nothing to choose. */
    const uint32_t bits = rl_multiprobe_bits(count);
    const double density = (double)count / (double)((size_t)1 << bits);
    return rl_simd_supported() > RL_SIMD_SCALAR && bits + STEP_BITS <= 31 && probes > 1 &&
           probes * density * density / 6 < 0.25;
}

static uint32_t steps_to(const rl_ring *ring, size_t bucket, uint64_t token) {
    const uint32_t shift = 64 - ring->start_bits;
    const uint64_t steps = (token - ((uint64_t)bucket << shift)) >> (shift - STEP_BITS);
    return steps < STEPS_MAX ? (uint32_t)steps : STEPS_MAX;
}

void rl_multiprobe_init(rl_multiprobe *multi, uint32_t probes) {
    const rl_ring *ring = &multi->ring;
    assert(probes >= 1 && probes <= RL_PROBES_MAX && ring->count >= 1);
    multi->probes = probes;
    for (size_t bucket = 0; bucket < (size_t)1 << ring->start_bits; bucket++) {
        const size_t point = ring->starts[bucket] == ring->count ? 0 : ring->starts[bucket];
        multi->firsts[bucket] = ring->tokens[point];
        if (multi->steps == NULL) continue;
        const uint64_t next = ring->tokens[point + 1 == ring->count ? 0 : point + 1];
        multi->steps[bucket] =
            steps_to(ring, bucket, ring->tokens[point]) | steps_to(ring, bucket, next) << 16;
    }
    multi->placer.owners = owners;
    multi->placer.replicas = replicas;
}
