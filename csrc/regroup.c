#include "regroup.h"

RL_INLINE uint32_t group_at(const uint32_t *groups, uint32_t last, size_t i) {
    return groups[i] < last ? groups[i] : last;
}

RL_INLINE void put(void *cells, uint64_t at, uint64_t value, size_t width) {
    if (width == 8) ((uint64_t *)cells)[at] = value;
    if (width == 4) ((uint32_t *)cells)[at] = (uint32_t)value;
    if (width == 2) ((uint16_t *)cells)[at] = (uint16_t)value;
    if (width == 1) ((uint8_t *)cells)[at] = (uint8_t)value;
}

/* The CPU follows only a few streams by itself, and each group is one. */
RL_INLINE void ask_for_next_line(const void *cells, uint64_t byte) {
    rl_prefetch((const void *)((uintptr_t)cells + (uintptr_t)byte + 128));
}

void rl_regroup_count(const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count,
                      uint64_t *totals) {
    for (size_t i = 0; i < count; i++)
        totals[group_at(groups, last, i)] += spans ? spans[i].size : 1;
}

RL_INLINE void words_as(const uint32_t *groups, uint32_t last, const uint64_t *words, size_t count,
                        uint64_t *next, size_t width, void *out) {
    for (size_t i = 0; i < count; i++) {
        const uint64_t at = next[group_at(groups, last, i)]++;
        ask_for_next_line(out, at * width);
        put(out, at, words[i], width);
    }
}

void rl_regroup_words(const uint32_t *groups, uint32_t last, const uint64_t *words, size_t count,
                      uint64_t *next, size_t width, void *out) {
    if (width == 8) {
        words_as(groups, last, words, count, next, 8, out);
    } else {
        words_as(groups, last, words, count, next, width, out);
    }
}

/* Overlapping pieces, so that keys of all usual lengths take the same branch. */
RL_INLINE void copy(uint8_t *to, const uint8_t *from, size_t size) {
    if (RL_LIKELY(size >= 8 && size <= 40)) {
        const size_t end = size - 8;
        for (size_t at = 0; at < 32; at += 8) {
            const size_t piece = at < end ? at : end;
            memcpy(to + piece, from + piece, 8);
        }
        memcpy(to + end, from + end, 8);
    } else if (size > 0) {
        memcpy(to, from, size);
    }
}

RL_INLINE int spans_as(const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count,
                       uint64_t *next, uint64_t *next_byte, const uint64_t *byte_ends, size_t width,
                       void *offsets, uint8_t *data) {
    for (size_t i = 0; i < count; i++) {
        const uint32_t group = group_at(groups, last, i);
        const rl_span span = spans[i];
        const uint64_t at = next[group]++, byte = next_byte[group];
        if (RL_UNLIKELY(span.size > byte_ends[group] - byte)) return -1;
        next_byte[group] = byte + span.size;
        ask_for_next_line(offsets, at * width);
        ask_for_next_line(data, byte);
        put(offsets, at, byte, width);
        copy(data + byte, span.data, span.size);
    }
    return 0;
}

int rl_regroup_spans(const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count,
                     uint64_t *next, uint64_t *next_byte, const uint64_t *byte_ends, size_t width,
                     void *offsets, uint8_t *data) {
    return width == 4
               ? spans_as(groups, last, spans, count, next, next_byte, byte_ends, 4, offsets, data)
               : spans_as(groups, last, spans, count, next, next_byte, byte_ends, 8, offsets, data);
}
