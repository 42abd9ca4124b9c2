/* Hashes of many text keys, which are read where their container has them.
 *
 * texts_loop.h has the one loop for all containers, and says how it works.  It is large, so only
 * two kernels link it: that of columns, which hashes for all others (keys.h), and that of the C
 * API. */
#ifndef RL_TEXTS_H
#define RL_TEXTS_H

#include "hash.h"

/* What the items of a container are. */
enum {
    RL_TEXTS_SPANS,   /* rl_span */
    RL_TEXTS_OFFSETS, /* Arrow's offsets of 4 or 8 bytes, one more than there are keys */
    RL_TEXTS_VIEWS,   /* Arrow's views */
    RL_TEXTS_PADDED,  /* cells that end with zeros, which are no part of their key */
    RL_TEXTS_WHOLE    /* cells that are their key */
};

/* A view has a size of 4 bytes, and then either its key or a prefix, a buffer and an offset. */
#define RL_VIEW_BYTES 16
#define RL_VIEW_INLINE_BYTES 12

/* The buffers that views point into; borrowed. */
typedef struct rl_view_buffers {
    const void *const *data;
    const uint8_t *sizes; /* an int64 for each buffer, maybe unaligned, and never negative */
    size_t count;
} rl_view_buffers;

/* The key of a view.  Returns 0 if it lies outside the buffers. */
RL_INLINE int rl_view_span(const uint8_t *view, const rl_view_buffers *buffers, rl_span *out) {
    uint32_t size, buffer, offset;
    memcpy(&size, view, sizeof size);
    out->size = size;
    if (size <= RL_VIEW_INLINE_BYTES) {
        out->data = view + 4;
        return 1;
    }
    memcpy(&buffer, view + 8, sizeof buffer);
    memcpy(&offset, view + 12, sizeof offset);
    if (RL_UNLIKELY(buffer >= buffers->count)) return 0;
    uint64_t room;
    memcpy(&room, buffers->sizes + 8 * (size_t)buffer, sizeof room);
    /* Pointer arithmetic would be undefined for an offset that is not checked yet. */
    out->data = (const uint8_t *)((uintptr_t)buffers->data[buffer] + offset);
    return (size <= INT32_MAX) & (offset <= INT32_MAX) & ((uint64_t)offset + size <= room);
}

/* Keys whose items are adjacent.  All memory is borrowed, and may be unaligned.  Offsets and views
 * are not trusted: each is checked after it was loaded, so another thread may even overwrite it. */
typedef struct rl_texts {
    int layout;
    size_t count;
    const uint8_t *items;
    size_t width; /* the bytes of an item */
    /* Offsets count from `data`, and cells lie behind it.  The bytes from data + first up to
     * data + last may be read.  Spans and views have none of the three. */
    const uint8_t *data;
    uint64_t first, last;
    rl_view_buffers buffers;
} rl_texts;

/* Asks for out[i] = bytes[hash i >> shift], or for nothing if `bytes` is NULL.  That costs little
 * while later keys are hashed, because the vector units hash and the other units load. */
typedef struct rl_byte_table {
    const uint8_t *bytes;
    uint32_t shift;
    uint32_t *out;
} rl_byte_table;

/* Hash the first keys into out[], read `table` for them, and return their number.  It may be 0.
 * The caller decodes the next keys itself, and passes them to rl_hash_spans().  It leaves all keys
 * of other hashes than XXH3, up to 63 last keys, and up to 256 keys before a damaged one. */
size_t rl_hash_texts(const rl_hasher *hasher, const rl_texts *texts, uint64_t *out,
                     rl_byte_table table);

/* out[i] = the hash of spans[i], for any hasher.  It reads `table` for all of them. */
void rl_hash_spans(const rl_hasher *hasher, const rl_span *spans, size_t count, uint64_t *out,
                   rl_byte_table table);

/* rl_hash_texts() for XXH3, at each level of simd.h.  The plain one also serves NEON. */
typedef size_t rl_texts_loop(const rl_hasher *hasher, const rl_texts *texts, uint64_t *out,
                             rl_byte_table table);
rl_texts_loop rl_texts_plain, rl_texts_avx2, rl_texts_avx512;

#endif
