/* There is no gather here.  On a Skylake, it was slower than plain loads. */
#include "ring_lut.h"

#include "halves.h"
#include "simd.h"
#include "xxh3_words.h"

enum {
    OPEN = 255,          /* so positions are below it */
    BITS_PER_POINT = 6,  /* there are at least 2**6 entries for each point, */
    LUT_BITS_MAX = 18,   /* as far as they fit a second-level cache */
    START_BITS_MAX = 15, /* with more points, too many entries would be open */
    FILL_STEP = 64,      /* so many entries are filled with one write */
    BLOCK = 1024,        /* so many keys are looked up together */
};

static uint32_t lut_bits(const rl_ring *ring) {
    const uint32_t bits = ring->start_bits + BITS_PER_POINT;
    return bits < LUT_BITS_MAX ? bits : LUT_BITS_MAX;
}

int rl_lut_pays(const rl_ring_view *view) {
    /* AVX-512 searches sixteen slices at once, which is faster unless ids must be mapped. */
    if (view->ids_are_positions && rl_simd() >= RL_SIMD_AVX512) return 0;
    return rl_lut_bytes(view) != 0;
}

size_t rl_lut_bytes(const rl_ring_view *view) {
    if (view->id_bound > OPEN || view->ring->start_bits > START_BITS_MAX) return 0;
    return ((size_t)1 << lut_bits(view->ring)) + FILL_STEP;
}

void rl_lut_fill(const rl_ring_view *view, uint8_t *RL_RESTRICT lut) {
    const rl_ring *ring = view->ring;
    const uint32_t bits = lut_bits(ring);
    size_t filled = 0;
    for (size_t i = 0; i < ring->count; i++) {
        const size_t entry = (size_t)(ring->tokens[i] >> (64 - bits));
        const int position = (int)view->ranks[ring->owners[i]];
        /* A write of a fixed size needs no call.  The next point overwrites its excess. */
        do {
            memset(lut + filled, position, FILL_STEP);
            filled += FILL_STEP;
        } while (filled < entry);
        lut[entry] = OPEN;
        filled = entry + 1;
    }
    memset(lut + filled, (int)view->ranks[ring->owners[0]], ((size_t)1 << bits) - filled);
}

/* --- keys in open entries --------------------------------------------------------------------- */

enum { OPEN_PAD = 8 }; /* lets vector code go past the end of the open keys */

#if RL_X86_64
/* A bit for each of 32 results that is OPEN. */
RL_TARGET_AVX2 RL_INLINE uint64_t open_among(const uint32_t *out) {
    const __m256i *vectors = (const __m256i *)out;
    const __m256i first =
        _mm256_packus_epi32(_mm256_loadu_si256(vectors), _mm256_loadu_si256(vectors + 1));
    const __m256i last =
        _mm256_packus_epi32(_mm256_loadu_si256(vectors + 2), _mm256_loadu_si256(vectors + 3));
    const __m256i bytes = _mm256_permutevar8x32_epi32(_mm256_packus_epi16(first, last),
                                                      _mm256_setr_epi32(0, 4, 1, 5, 2, 6, 3, 7));
    return (uint32_t)_mm256_movemask_epi8(_mm256_cmpeq_epi8(bytes, _mm256_set1_epi8((char)OPEN)));
}

/* List the places that are OPEN among `size` results, a multiple of 64. */
RL_TARGET_AVX2 static size_t find_open_avx2(const uint32_t *out, size_t size, uint16_t *places) {
    size_t count = 0;
    for (size_t i = 0; i < size; i += 64) {
        uint64_t left = open_among(out + i) | open_among(out + i + 32) << 32;
        uint16_t *place = places + count;
        count += (size_t)_mm_popcnt_u64(left);
        /* Four are listed whether or not there are so many, so the branch is mostly predicted. */
        do {
            for (int j = 0; j < 4; j++, left &= left - 1)
                *place++ = (uint16_t)(i + _tzcnt_u64(left));
        } while (left != 0);
    }
    return count;
}
#endif

/* Replace each OPEN among `size` <= BLOCK results by the owner of its key, a word or a hash. */
static void settle(const rl_ring_view *view, const uint64_t *keys, int are_words, size_t size,
                   uint32_t *out) {
    uint16_t places[BLOCK + OPEN_PAD];
    uint64_t open[BLOCK + OPEN_PAD];
    uint32_t ids[BLOCK + OPEN_PAD];
    size_t i = 0, count = 0;
#if RL_X86_64
    if (rl_simd() >= RL_SIMD_AVX2) count = find_open_avx2(out, i = size - size % 64, places);
#endif
    for (; i < size; i++) {
        places[count] = (uint16_t)i;
        count += (out[i] + 1) >> 8; /* 1 for OPEN */
    }
    for (i = 0; i < count; i++) open[i] = keys[places[i]];
    memset(open + count, 0, OPEN_PAD * sizeof *open);
    const size_t asked = count < OPEN_PAD ? count : (count + OPEN_PAD - 1) / OPEN_PAD * OPEN_PAD;
    if (are_words) {
        rl_ring_word_owners(view->ring, view->hasher, open, asked, ids);
    } else {
        rl_ring_owners(view->ring, open, asked, ids);
    }
    for (i = 0; i < count; i++) out[places[i]] = view->ranks[ids[i]];
}

/* --- lookups -------------------------------------------------------------------------------- */

rl_byte_table rl_lut_table(const rl_ring_view *view, const uint8_t *lut, uint32_t *out) {
    return (rl_byte_table){lut, 64 - lut_bits(view->ring), out};
}

void rl_lut_settle(const rl_ring_view *view, const uint64_t *hashes, size_t count,
                     uint32_t *out) {
    settle(view, hashes, 0, count, out);
}

/* The owners of count <= BLOCK hashes. */
static void block_of_hashes(const rl_ring_view *view, const uint8_t *lut, const uint64_t *hashes,
                            size_t count, uint32_t *out) {
#if RL_X86_64
    if (view->ids_are_positions && rl_simd() >= RL_SIMD_AVX2) { /* faster than the loop below */
        rl_ring_owners(view->ring, hashes, count, out);
        return;
    }
#endif
    const uint32_t shift = 64 - lut_bits(view->ring);
    volatile uint32_t *one_by_one = out; /* or the compiler assembles vectors, which is slower */
    RL_UNROLL(4)
    for (size_t i = 0; i < count; i++) one_by_one[i] = lut[hashes[i] >> shift];
    settle(view, hashes, 0, count, out);
}

#if RL_X86_64
/* The entries of eight words. */
RL_TARGET_AVX2 RL_INLINE void entries_of_words(rl_xxh3_word_keys keys, __m256i shift,
                                             const uint64_t *words, uint32_t *indexes) {
    const __m256i tops = rl_halves_xxh3_tops(keys, words);
    _mm256_storeu_si256((__m256i *)indexes, _mm256_srlv_epi32(tops, shift));
}

/* A whole block of words under XXH3.  The vector units hash ahead while the other units load. */
RL_TARGET_AVX2 static void block_of_xxh3_avx2(const rl_ring_view *view, const uint8_t *lut,
                                              const uint64_t *words, uint32_t *RL_RESTRICT out) {
    enum { STEP = 8, AHEAD = 64 };
    const rl_xxh3_word_keys keys = rl_xxh3_word_keys_init(view->hasher->seed);
    const __m256i shift = _mm256_set1_epi32(32 - (int)lut_bits(view->ring));
    /* Or the compiler would assemble vectors from single bytes, which is slower. */
    volatile uint32_t *one_by_one = out;
    uint32_t indexes[BLOCK];
    for (size_t i = 0; i < AHEAD; i += STEP)
        entries_of_words(keys, shift, words + i, indexes + i);
    for (size_t i = 0; i < BLOCK; i += STEP) {
        if (i + AHEAD < BLOCK)
            entries_of_words(keys, shift, words + i + AHEAD, indexes + i + AHEAD);
        rl_prefetch_beyond(words + i, 2048);
        rl_prefetch_beyond(out + i, 1024);
        for (size_t j = i; j < i + STEP; j++) one_by_one[j] = lut[indexes[j]];
    }
    settle(view, words, 1, BLOCK, out);
}
#endif

void rl_lut_word_owners(const rl_ring_view *view, const uint8_t *lut, const uint64_t *words,
                          size_t count, uint32_t *out) {
    size_t i = 0;
#if RL_X86_64
    if (view->hasher->kind == RL_HASH_XXH3 && rl_simd() >= RL_SIMD_AVX2)
        for (; count - i >= BLOCK; i += BLOCK) block_of_xxh3_avx2(view, lut, words + i, out + i);
#endif
    uint64_t hashes[BLOCK];
    for (; i < count; i += BLOCK) {
        const size_t size = count - i < BLOCK ? count - i : BLOCK;
        rl_hash_words(view->hasher, words + i, size, hashes);
        block_of_hashes(view, lut, hashes, size, out + i);
    }
}
