/* Step 2 of ring_build.c in AVX-512, which neither counts nor fetches.  Only that file includes it.
 *
 * A bin is four buckets, and so has two to four points on average.  Each point goes straight into
 * the next row of its bin's column, as one word: the rest of its token above its owner.  The first
 * eight rows of eight bins are eight vectors, which one network sorts.  Free places have all bits
 * set. */
#ifndef RL_RING_BINS_H
#define RL_RING_BINS_H

enum { BIN_BITS = 2, SORTED_ROWS = 8, ROWS = 24 };

static size_t row_words(uint32_t bucket_bits) { return ((size_t)1 << bucket_bits >> BIN_BITS) + 8; }

static size_t bins_bytes(uint32_t bucket_bits) {
    return 64 + row_words(bucket_bits) * (ROWS * sizeof(uint64_t) + 1);
}

#if RL_X86_64
RL_TARGET_AVX512 RL_INLINE void order(lanes *a, lanes *b) {
    const lanes least = V(min_epu64)(*a, *b);
    *b = V(ternarylogic_epi64)(*a, *b, least, RL_XOR3), *a = least;
}

RL_TARGET_AVX512 RL_INLINE void sort_columns(lanes *r) {
    static const uint8_t pairs[19][2] = {{0, 2}, {1, 3}, {4, 6}, {5, 7}, {0, 4}, {1, 5}, {2, 6},
                                         {3, 7}, {0, 1}, {2, 3}, {4, 5}, {6, 7}, {2, 4}, {3, 5},
                                         {1, 4}, {3, 6}, {1, 2}, {3, 4}, {5, 6}};
    RL_UNROLL(19)
    for (size_t i = 0; i < 19; i++) order(r + pairs[i][0], r + pairs[i][1]);
}

RL_TARGET_AVX512 RL_INLINE void transpose(lanes *r) {
    lanes t[8], u[8];
    RL_UNROLL(4)
    for (size_t i = 0; i < 8; i += 2)
        t[i] = V(unpacklo_epi64)(r[i], r[i + 1]), t[i + 1] = V(unpackhi_epi64)(r[i], r[i + 1]);
    RL_UNROLL(4)
    for (size_t k = 0; k < 4; k++) {
        const size_t i = k % 2 + k / 2 * 4;
        u[i] = V(shuffle_i64x2)(t[i], t[i + 2], 0x88);
        u[i + 2] = V(shuffle_i64x2)(t[i], t[i + 2], 0xDD);
    }
    RL_UNROLL(4)
    for (size_t i = 0; i < 4; i++) {
        r[i] = V(shuffle_i64x2)(u[i], u[i + 4], 0x88);
        r[i + 4] = V(shuffle_i64x2)(u[i], u[i + 4], 0xDD);
    }
}

/* Put the points of partition p into their bins.  Returns 0 if one has too many. */
RL_TARGET_AVX512 static RL_NOINLINE int fill_bins(const partitions *given, size_t p, uint32_t bits,
                                                  uint64_t *RL_RESTRICT rows, size_t stride,
                                                  uint8_t *RL_RESTRICT sizes) {
    const partitions parts = *given;
    const uint64_t *words = parts.words + parts.begins[p], low_mask = parts.count - 1;
    for (size_t group = 0, i = 0; group <= parts.last_group; group += parts.count) {
        RL_UNROLL(4)
        for (const size_t end = group_end(&parts, p, group); i < end; i++) {
            const uint64_t word = words[i], bin = word >> (64 - bits), row = sizes[bin];
            if (RL_UNLIKELY(row >= ROWS)) return 0;
            sizes[bin] = (uint8_t)(row + 1);
            rows[row * stride + bin] = (word & ~low_mask) << bits | group | (word & low_mask);
        }
    }
    return 1;
}

/* Write the points of a bin that lie below the sorted rows, and follow all points of those. */
static RL_NOINLINE void insert_rest(rl_ring *ring, size_t bin, const uint64_t *column,
                                    size_t stride, size_t size) {
    const uint32_t bits = ring->start_bits - BIN_BITS, start = ring->starts[bin << BIN_BITS];
    const points own = {ring->tokens + start, ring->owners + start, size};
    for (size_t i = SORTED_ROWS; i < size; i++) {
        own.tokens[i] = (uint64_t)bin << (64 - bits) | column[i * stride] >> bits;
        own.owners[i] = (uint32_t)column[i * stride] & ((1u << bits) - 1);
        for (size_t at = i; at > SORTED_ROWS && precedes(own, at, at - 1); at--)
            swap_points(own, at, at - 1);
    }
}

/* sort_partition() without its last start.  Returns 0, with nothing written, if it cannot.
 * `is_clean` says that the last use of the scratch was a call that returned 1. */
RL_TARGET_AVX512 static RL_NOINLINE int sort_in_bins(rl_ring *ring, const partitions *parts,
                                                     size_t p, size_t lo, void *scratch,
                                                     int is_clean) {
    if (ring->start_bits < parts->bits + BIN_BITS + 3) return 0;
    const uint32_t bits = ring->start_bits - BIN_BITS, own_bits = bits - parts->bits;
    if (parts->last_group >> bits != 0) return 0; /* an owner would not fit its word */
    const size_t bins = (size_t)1 << own_bits, stride = row_words(own_bits + BIN_BITS);
    uint64_t *rows = (uint64_t *)(((uintptr_t)scratch + 63) & ~(uintptr_t)63);
    uint8_t *sizes = (uint8_t *)(rows + ROWS * stride);
    if (!is_clean) memset(rows, 0xFF, SORTED_ROWS * stride * sizeof *rows);
    memset(sizes, 0, bins);
    if (!fill_bins(parts, p, own_bits, rows, stride, sizes)) return 0;

    /* For each bucket of a bin, a count of 16 bits for each later bucket. */
    const lanes later =
        _mm512_setr_epi64(0x1000100010000, 0x1000100000000, 1ll << 48, 0, 0, 0, 0, 0);
    /* Copies byte i of a word into the four counts of lane i. */
    const lanes counting = _mm512_setr_epi64(0, 1, 2, 3, 4, 5, 6, 7);
    const lanes spread = plus(all(0x8000800080008000), times(counting, 0x0001000100010001));
    const lanes shift = all(bits), step = all((uint64_t)1 << (64 - bits));
    const lanes evens = _mm512_setr_epi32(0, 2, 4, 6, 8, 10, 12, 14, 0, 0, 0, 0, 0, 0, 0, 0);
    const __m256i owner_mask = _mm256_set1_epi32((1 << bits) - 1);
    lanes top = all((uint64_t)p << (64 - parts->bits));
    uint64_t *tokens = ring->tokens, *end = tokens + lo + size_of(parts, p);
    uint32_t *owners = ring->owners, *starts = ring->starts + (p * bins << BIN_BITS);
    const lanes behind = load(end); /* it may belong to the next partition */
    for (size_t bin = 0; bin < bins; bin += 8, starts += 32) {
        const uint64_t eight = rl_load64(sizes + bin);
        /* The product has the sums of the earlier sizes, which are below 256, in its bytes. */
        lanes r[SORTED_ROWS], places = V(shuffle_epi8)(all(eight * 0x0101010101010100), spread);
        RL_UNROLL(8)
        for (size_t i = 0; i < SORTED_ROWS; i++) {
            r[i] = load(rows + i * stride + bin);
            store(rows + i * stride + bin, all(-1));
            places = plus(places, V(permutexvar_epi64)(right(r[i], 62), later));
        }
        sort_columns(r);
        /* The top bit of a byte says that its bin has more points than SORTED_ROWS. */
        const uint64_t are_full = (eight + 0x7777777777777777) & 0x8080808080808080;
        for (size_t row = SORTED_ROWS; RL_UNLIKELY(are_full != 0); row++) {
            const flags are_there = are_above(V(cvtepu8_epi64)(_mm_cvtsi64_si128(eight)), all(row));
            if (are_there == 0) break;
            lanes more = V(mask_loadu_epi64)(all(-1), are_there, rows + row * stride + bin);
            places = plus(places, V(permutexvar_epi64)(right(more, 62), later));
            RL_UNROLL(8)
            for (size_t i = 0; i < SORTED_ROWS; i++) order(r + i, &more);
            store(rows + row * stride + bin, more);
        }
        const lanes first = V(set1_epi32)((int)lo);
        store(starts, V(add_epi32)(first, V(cvtepu16_epi32)(V(castsi512_si256)(places))));
        store(starts + 16,
              V(add_epi32)(first, V(cvtepu16_epi32)(V(extracti64x4_epi64)(places, 1))));
        transpose(r);
        for (size_t k = 0; k < 3; k++) rl_prefetch_beyond(tokens + lo, 1024 + 64 * k);
        for (size_t k = 0; k < 2; k++) rl_prefetch_beyond(owners + lo, 1024 + 64 * k);
        for (size_t k = 0; k < 2; k++) rl_prefetch_beyond(starts, 1024 + 64 * k);
        RL_UNROLL(8)
        for (size_t i = 0; i < 8; i++) { /* the next bin overwrites the excess */
            const __m256i ids = V(castsi512_si256)(V(permutexvar_epi32)(evens, r[i]));
            store(tokens + lo, bits_or(top, right_by(r[i], shift)));
            _mm256_storeu_si256((__m256i *)(owners + lo), _mm256_and_si256(ids, owner_mask));
            top = plus(top, step), lo += sizes[bin + i];
        }
        for (uint64_t full = are_full; RL_UNLIKELY(full != 0); full &= full - 1) {
            const size_t at = bin + _tzcnt_u64(full) / 8;
            insert_rest(ring, p * bins + at, rows + at, stride, sizes[at]);
        }
    }
    store(end, behind);
    return 1;
}
#endif

#endif
