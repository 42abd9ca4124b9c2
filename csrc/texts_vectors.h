/* The steps of texts_loop.h for AVX2 and AVX-512, with a key in each lane (lanes.h). */
#ifndef RL_TEXTS_VECTORS_H
#define RL_TEXTS_VECTORS_H

#include "texts_part.h"
#include "xxh3_lanes.h"

enum { STEP = RL_LANES, AHEAD_BYTES = 4096 /* so far ahead, items are fetched */ };

#define LOAD_32(from) _mm256_loadu_si256((const __m256i *)(const void *)(from))

/* --- where the keys lie ---------------------------------------------------------------------- */

RL_TARGET RL_INLINE void bounds_of_spans(const uint8_t *spans, part *keys) {
    for (size_t i = 0, count = keys->count; i < count; i += STEP) {
        lanes starts, sizes;
        split_cells(spans + i * sizeof(rl_span), &starts, &sizes);
        store(keys->starts + i, starts);
        store(keys->own_ends + i, plus(starts, sizes));
    }
}

/* A negative offset of 4 bytes becomes one that is too large.  `width` is a constant. */
RL_TARGET RL_INLINE void bounds_of_offsets(const uint8_t *offsets, const size_t width,
                                           uintptr_t data, part *keys) {
    const size_t count = keys->count;
    for (size_t i = 0; i < count; i += PART_STEP, offsets += PART_STEP * width) {
        rl_prefetch_beyond(offsets, AHEAD_BYTES / 2);
        RL_UNROLL(2)
        for (size_t k = 0; k < PART_STEP; k += STEP) {
            const lanes own = width == 4 ? widened(offsets + 4 * k) : load(offsets + 8 * k);
            store(keys->starts + i + k, plus(all(data), own));
        }
    }
    keys->starts[count] = data + (width == 4 ? rl_load32(offsets) : rl_load64(offsets));
}

/* Find the bounds of the views from `i` on, as long as the long ones lie within one buffer, and
 * return where that ends.  Short and long ones take the same way, in whatever order. */
RL_TARGET RL_INLINE size_t views_in_buffer(const uint8_t *views, const rl_view_buffers *buffers,
                                           uint32_t buffer, size_t i, part *keys) {
    static const uint64_t INSIDE[] = {4, 20, 36, 52, 68, 84, 100, 116};
    const int is_known = buffer < buffers->count;
    const uint64_t size = is_known ? rl_load64(buffers->sizes + 8 * (size_t)buffer) : 0;
    const lanes data = all(is_known ? (uintptr_t)buffers->data[buffer] : 0);
    const lanes room = all(size < INT32_MAX ? size : INT32_MAX);
    views += RL_VIEW_BYTES * i;
    lanes inside = plus(all((uintptr_t)views), load(INSIDE));
    for (const size_t count = keys->count; i < count; i += STEP, views += STEP * RL_VIEW_BYTES) {
        lanes low, high;
        RL_UNROLL(2)
        for (size_t at = 0; at < STEP * RL_VIEW_BYTES; at += 64)
            rl_prefetch_beyond(views + at, AHEAD_BYTES);
        split_cells(views, &low, &high);
        const lanes sizes = bits_and(low, all(UINT32_MAX)), offsets = right(high, 32);
        const flags are_long = are_above(sizes, all(RL_VIEW_INLINE_BYTES));
        /* In another buffer, a key seems to end beyond 2**31. */
        const lanes elsewhere = V(mul_epu32)(bits_xor(high, all(buffer)), all(1u << 31));
        const flags are_beyond = are_above(bits_or(plus(offsets, sizes), elsewhere), room);
        if (RL_UNLIKELY(bits_of(are_long) & bits_of(are_beyond))) break;
        const lanes starts = choose(are_long, plus(data, offsets), inside);
        store(keys->starts + i, starts);
        store(keys->own_ends + i, plus(starts, sizes));
        inside = plus(inside, all(STEP * RL_VIEW_BYTES));
    }
    return i;
}

/* Views are read one by one where their buffer changes, and all are if it changes all the time. */
RL_TARGET RL_INLINE int bounds_of_views(const uint8_t *views, const rl_view_buffers *buffers,
                                        part *keys) {
    const size_t count = keys->count;
    for (size_t i = 0, singly = PART_STEP; i < count; singly *= 2) {
        size_t next = i; /* the next long view names the buffer to try */
        while (next + 1 < count && rl_load32(views + RL_VIEW_BYTES * next) <= RL_VIEW_INLINE_BYTES)
            next++;
        i = views_in_buffer(views, buffers, rl_load32(views + RL_VIEW_BYTES * next + 8), i, keys);
        const size_t end = count - i < singly ? count : i + singly;
        if (!bounds_of_each_view(views, buffers, i, end, keys)) return 0;
        i = end;
    }
    return 1;
}

/* A bit for each of 32 or 64 bytes that is not zero.  `count` is a constant. */
RL_TARGET RL_INLINE uint64_t used_bytes(const uint8_t *bytes, const size_t count) {
#define ZEROS(at) \
    (uint64_t)(uint32_t)_mm256_movemask_epi8(_mm256_cmpeq_epi8(LOAD_32(at), _mm256_setzero_si256()))
    if (count == 32) return ~ZEROS(bytes);
#if RL_LANES == 8
    return ~(uint64_t)_mm512_cmpeq_epi8_mask(load(bytes), all(0));
#else
    return ~(ZEROS(bytes) | ZEROS(bytes + 32) << 32);
#endif
#undef ZEROS
}

/* Cells are read in pieces of 32 or 64 bytes.  `piece` and `is_one_piece` are constants. */
RL_TARGET RL_INLINE void ends_of_padded(const uint8_t *cell, size_t width, const size_t piece,
                                        const int is_one_piece, part *keys) {
    const size_t last = is_one_piece ? 0 : (width - 1) / piece * piece;
    const uint64_t own = _bzhi_u64(UINT64_MAX, (unsigned)(width - last));
    RL_UNROLL(4)
    for (size_t i = 0, count = keys->count; i < count; i++, cell += width) {
        size_t size = 0;
        /* Keys end anywhere, so no branch depends on that. */
        for (size_t at = 0; at <= last; at += piece) {
            const uint64_t used = used_bytes(cell + at, piece) & (at < last ? UINT64_MAX : own);
            const size_t end = at + 64 - (size_t)_lzcnt_u64(used);
            size = is_one_piece || used != 0 ? end : size;
        }
        keys->own_ends[i] = (uintptr_t)cell + size;
    }
}

RL_TARGET RL_INLINE int bounds_of_cells(const rl_texts *texts, const uint8_t *cells, part *keys) {
    static const uint64_t COUNTING[] = {0, 1, 2, 3, 4, 5, 6, 7};
    const size_t width = texts->width, readable = (size_t)(texts->data + texts->last - cells);
    if (width == 0 || width > RL_XXH3_SHORT_BYTES_MAX) return 0;
    lanes starts = plus(all((uintptr_t)cells), V(mul_epu32)(load(COUNTING), all(width)));
    if (texts->layout == RL_TEXTS_PADDED && keys->count * width + 64 > readable) {
        keys->count = (readable < 64 ? 0 : readable - 64) / width / PART_STEP * PART_STEP;
        if (keys->count == 0) return 0;
    }
    for (size_t i = 0, count = keys->count; i < count; i += STEP) {
        store(keys->starts + i, starts);
        starts = plus(starts, all(STEP * width));
    }
    if (texts->layout == RL_TEXTS_WHOLE) {
        keys->starts[keys->count] = (uintptr_t)cells + keys->count * width;
        keys->ends = keys->starts + 1;
    } else if (width <= 32) {
        ends_of_padded(cells, width, 32, 1, keys);
    } else if (width <= 64) {
        ends_of_padded(cells, width, 64, 1, keys);
    } else {
        ends_of_padded(cells, width, 64, 0, keys);
    }
    return 1;
}

RL_TARGET RL_INLINE int find_bounds(const rl_texts *texts, size_t at, part *keys) {
    const uint8_t *items = texts->items + at * texts->width;
    keys->ends = keys->own_ends;
    switch (texts->layout) {
    case RL_TEXTS_SPANS:
        bounds_of_spans(items, keys);
        return 1;
    case RL_TEXTS_OFFSETS:
        keys->ends = keys->starts + 1;
        if (texts->width == 4) bounds_of_offsets(items, 4, (uintptr_t)texts->data, keys);
        else bounds_of_offsets(items, 8, (uintptr_t)texts->data, keys);
        return 1;
    case RL_TEXTS_VIEWS:
        return bounds_of_views(items, &texts->buffers, keys);
    default:
        return bounds_of_cells(texts, items, keys);
    }
}

/* --- their sizes ----------------------------------------------------------------------------- */

/* The halves of the sizes are compared apart, because AVX2 has no minimum of 64 bits. */
RL_TARGET RL_INLINE void measure(part *keys) {
    const uintptr_t *ends = keys->ends;
    lanes least = all(UINT64_MAX), most = all(0);
    RL_UNROLL(2)
    for (size_t i = 0, count = keys->count; i < count; i += STEP) {
        const lanes sizes = minus(load(ends + i), load(keys->starts + i));
        least = V(min_epu32)(least, sizes), most = V(max_epu32)(most, sizes);
    }
    uint64_t leasts[STEP], mosts[STEP];
    store(leasts, least), store(mosts, most);
    uint64_t least_size = UINT32_MAX, most_size = 0;
    for (size_t k = 0; k < STEP; k++) {
        least_size = (uint32_t)leasts[k] < least_size ? (uint32_t)leasts[k] : least_size;
        most_size = mosts[k] > most_size ? mosts[k] : most_size;
    }
    keys->least_size = least_size;
    keys->most_size = most_size > UINT32_MAX ? SIZE_MAX : most_size;
}

RL_TARGET RL_INLINE void store_sizes(part *keys) {
    const uintptr_t *ends = keys->ends;
#define FOUR_SIZES(i) _mm256_sub_epi64(LOAD_32(ends + (i)), LOAD_32(keys->starts + (i)))
    for (size_t i = 0, count = keys->count; i < count; i += PART_STEP) {
        /* Each step saturates, and takes a number whose top bit is set for 0. */
        const __m256i words = _mm256_packus_epi32(FOUR_SIZES(i), FOUR_SIZES(i + 4));
        const __m128i halves = _mm_shuffle_epi32(
            _mm_packus_epi32(_mm256_castsi256_si128(words), _mm256_extracti128_si256(words, 1)),
            0xD8);
        _mm_storel_epi64((__m128i *)(void *)(keys->sizes + i), _mm_packus_epi16(halves, halves));
    }
#undef FOUR_SIZES
}

RL_TARGET RL_INLINE uint32_t members(const uint8_t *sizes, int least, int most) {
    const __m256i above = _mm256_sub_epi8(LOAD_32(sizes), _mm256_set1_epi8((char)least));
    const __m256i within = _mm256_min_epu8(above, _mm256_set1_epi8((char)(most - least)));
    return (uint32_t)_mm256_movemask_epi8(_mm256_cmpeq_epi8(above, within));
}

/* --- keys of one class ----------------------------------------------------------------------- */

typedef lanes begun_step; /* the words of `unfinished` */

RL_TARGET RL_INLINE begun_step begin_step(const int most, const rl_hasher *hasher, const part *keys,
                                          const uint8_t *places, size_t step) {
    addresses starts, ends, size_bytes;
    RL_UNROLL(8)
    for (size_t k = 0; k < STEP; k++) {
        const size_t place = place_of(places, step, k);
        starts.of[k] = keys->starts[place], ends.of[k] = keys->ends[place];
        size_bytes.of[k] = (uintptr_t)(keys->sizes + place);
    }
    const lanes sizes = places != NULL ? bits_and(words_at(size_bytes, 0, 4), all(0xFF))
                                       : minus(load(keys->ends + step), load(keys->starts + step));
    const uint64_t seed = hasher->seed;
    const unfinished h =
        most == 8
            ? xxh3_to_8(seed, join_halves(words_at(starts, 0, 4), words_at(ends, -4, 4)), sizes)
        : most == 16  ? xxh3_to_16(seed, words_at(starts, 0, 8), words_at(ends, -8, 8), sizes)
        : most <= 128 ? xxh3_to_128(hasher->secret, starts, ends, sizes, most / 32)
                      : xxh3_to_240(seed, hasher->secret, starts, ends, sizes);
    return h.words;
}

RL_TARGET RL_INLINE void end_step(const int most, begun_step words, const uint8_t *places,
                                  size_t step, uint64_t *out) {
    const lanes h = finish(most == 8 ? ending_to_8(words) : ending_from_9(words));
    if (places != NULL) scatter(out, places + step, h);
    else store(out + step, h);
}

/* --- keys of up to 16 bytes ------------------------------------------------------------------ */

/* The sizes of padded keys, from their first and last 8 bytes. */
RL_TARGET RL_INLINE lanes sizes_of_padded(lanes low, lanes high) {
    const flags are_short = are_equal(high, all(0));
    lanes used = choose(are_short, low, high); /* then a byte is zero only if it is padding */
    used = bits_or(used, right(used, 8));
    used = bits_or(used, right(used, 16));
    used = bits_or(used, right(used, 32));
    const lanes bytes = V(sad_epu8)(V(min_epu8)(used, V(set1_epi8)(1)), all(0));
    return choose(are_short, bytes, plus(bytes, all(8)));
}

/* A step computes each line of XXH3 that one of its keys needs.  It goes on computing that line for
 * some more keys, so that its branches are predicted whether the line is rare or frequent. */
typedef struct recent_lines {
    size_t mixed_until; /* the keys of a step had neither all 5 to 8 bytes, nor all 9 to 16 */
    size_t tiny_until;  /* a key had fewer than 4 bytes */
} recent_lines;

/* Whether all sizes are from `least` up to `least + count`, where `count` is a power of two. */
RL_TARGET RL_INLINE int are_within(lanes sizes, uint64_t least, uint64_t count) {
    return !has_bits(minus(sizes, all(least)), all(~(count - 1)));
}

/* The hashes of the keys from `i` on, which have up to 16 bytes.  `first` has their first 8 bytes,
 * and `last` the last 8 bytes of those that have more. */
RL_TARGET RL_INLINE unfinished hash_to_16(uint64_t seed, lanes first, lanes last, lanes sizes,
                                          size_t i, recent_lines *lines) {
    enum { KEYS_MORE = 64 };
    const int is_calm = i >= lines->mixed_until;
    if (is_calm && are_within(sizes, 9, 8)) return xxh3_to_16(seed, first, last, sizes);
    const lanes words = join_halves(first, left_by(first, minus(all(64), left(sizes, 3))));
    unfinished h = xxh3_to_8(seed, words, sizes);
    if (is_calm && are_within(sizes, 5, 4)) return h;
    const flags are_tiny = are_above(all(4), sizes);
    h = choose_line(are_above(sizes, all(8)), xxh3_to_16(seed, first, last, sizes), h);
    const int is_even = are_within(sizes, 9, 8) | are_within(sizes, 5, 4);
    lines->mixed_until = is_even ? lines->mixed_until : i + KEYS_MORE;
    lines->tiny_until = bits_of(are_tiny) == 0 ? lines->tiny_until : i + KEYS_MORE;
    return i < lines->tiny_until ? choose_line(are_tiny, xxh3_to_3(seed, first, sizes), h) : h;
}

/* The same for keys that begin cells of 16 bytes, whose other bytes are ignored. */
RL_TARGET RL_INLINE unfinished hash_cells(uint64_t seed, lanes low, lanes high, lanes sizes,
                                          size_t i, recent_lines *lines) {
    const lanes bits = left(sizes, 3);
    const lanes last =
        bits_or(right_by(low, minus(bits, all(64))), left_by(high, minus(all(128), bits)));
    return hash_to_16(seed, low, last, sizes, i, lines);
}

enum { SHORT_PART, SHORT_VIEWS, SHORT_CELLS, SHORT_CELLS_OF_16 };

/* Hash keys of up to 16 bytes in order, whatever their classes.  Returns `count`, or fewer before a
 * longer or damaged key.  `source` is a constant. */
RL_TARGET RL_INLINE size_t short_keys(const int source, const rl_texts *texts, const uint8_t *items,
                                      const part *keys, size_t count, progress *shared) {
    progress to = *shared; /* no store can change a local */
    const uint64_t seed = to.hasher->seed;
    const size_t width = source == SHORT_CELLS ? texts->width : 16;
    const int is_padded = texts->layout == RL_TEXTS_PADDED;
    const lanes low_mask = right_by(all(UINT64_MAX), all(width < 8 ? 64 - 8 * width : 0));
    const lanes high_mask = right_by(all(UINT64_MAX), all(128 - 8 * width));
    recent_lines lines = {0, 0};
    /* The first step finishes a dummy, whose hashes the second step overwrites. */
    unfinished before = ending_from_9(all(0));
    uint64_t *hashes_before = to.hashes;
    size_t i = 0;
    for (; i < count; i += STEP) {
        addresses starts, ends;
        lanes low, high;
        unfinished h;
        RL_UNROLL(8)
        for (size_t k = 0; k < STEP; k++) {
            starts.of[k] =
                source == SHORT_PART ? keys->starts[i + k] : (uintptr_t)items + (i + k) * width;
            ends.of[k] = source == SHORT_PART ? keys->starts[i + k + 1] : 0;
        }
        RL_UNROLL(2)
        for (size_t at = 0; at < 16 * STEP; at += 64)
            rl_prefetch(bytes_at(starts.of[0], AHEAD_BYTES + at));
        if (source == SHORT_PART) {
            const lanes from = load(keys->starts + i), until = load(keys->starts + i + 1);
            const lanes sizes = minus(until, from);
            const int are_short = are_within(sizes, 9, 8) || are_within(sizes, 5, 4) ||
                                  are_within(bits_or(sizes, minus(all(16), sizes)), 0, 32);
            if (RL_UNLIKELY(!are_short)) break;
            h = hash_to_16(seed, near_words_at(starts, from, 0, starts.of[0]),
                           near_words_at(ends, until, -8, starts.of[0]), sizes, i, &lines);
        } else if (source == SHORT_VIEWS) {
            split_cells(items + 16 * i, &low, &high);
            const lanes sizes = bits_and(low, all(UINT32_MAX));
            if (RL_UNLIKELY(bits_of(are_above(sizes, all(RL_VIEW_INLINE_BYTES))))) break;
            low = join_halves(right(low, 32), left(high, 32));
            h = hash_cells(seed, low, right(high, 32), sizes, i, &lines);
        } else if (source == SHORT_CELLS) {
            const lanes even = sixteens_at(starts, 0, 0), odd = sixteens_at(starts, 1, 0);
            low = V(unpacklo_epi64)(even, odd), high = V(unpackhi_epi64)(even, odd);
            const lanes sizes =
                !is_padded ? all(width)
                           : sizes_of_padded(bits_and(low, low_mask), bits_and(high, high_mask));
            h = hash_cells(seed, low, high, sizes, i, &lines);
        } else { /* binary UUIDs and digests fill their cells, and need no shifts */
            split_cells(items + 16 * i, &low, &high);
            h = !is_padded || bits_of(are_equal(right(high, 56), all(0))) == 0
                    ? xxh3_to_16(seed, low, high, all(16))
                    : hash_cells(seed, low, high, sizes_of_padded(low, high), i, &lines);
        }
        store(hashes_before, finish(before));
        read_table_behind(&to, hashes_before, STEP, STEP < 8); /* eight loads hide their misses */
        before = h, hashes_before = to.hashes + i;
    }
    if (i > 0) store(hashes_before, finish(before));
    *shared = to;
    return i - i % PART_STEP;
}

RL_TARGET static RL_NOINLINE size_t hash_short(const rl_texts *texts, size_t at, progress *to) {
    const size_t width = texts->width;
    const uint8_t *items = texts->items + at * width;
    size_t count = texts->count - at;
    if (texts->layout == RL_TEXTS_VIEWS)
        return short_keys(SHORT_VIEWS, texts, items, NULL, count - count % PART_STEP, to);
    if (texts->layout < RL_TEXTS_PADDED || width == 0 || width > 16) return 0;
    if (width == 16)
        return short_keys(SHORT_CELLS_OF_16, texts, items, NULL, count - count % PART_STEP, to);
    const size_t readable = (size_t)(texts->data + texts->last - items);
    if (count * width + 16 > readable) count = readable < 16 ? 0 : (readable - 16) / width;
    return short_keys(SHORT_CELLS, texts, items, NULL, count - count % PART_STEP, to);
}

/* A step loads up to 8 bytes before its first key, and 16 bytes for each key from there on.  If the
 * part begins far enough from both ends of the data, no run of short keys makes a load leave it. */
RL_TARGET static RL_NOINLINE size_t hash_short_part(const rl_texts *texts, const part *keys,
                                                    progress *to) {
    if (texts->layout != RL_TEXTS_OFFSETS) return 0;
    const uint64_t start = keys->starts[0] - (uintptr_t)texts->data;
    if (start < texts->first + 8 || start > texts->last) return 0;
    const uint64_t safe_count = (texts->last - start) / 16 / PART_STEP * PART_STEP;
    return short_keys(SHORT_PART, texts, NULL, keys,
                      safe_count < keys->count ? safe_count : keys->count, to);
}

#endif
