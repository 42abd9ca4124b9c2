/* The replicated log, stored as columns in an arena, and the block, its encoded form.
 * docs/formats/log.md specifies the block.
 *
 * Slot s of an arena has a term word terms[s], a cumulative end offset ends[s], and a payload.
 * Offsets count all payload bytes ever appended, so compaction does not change them. `origin` is
 * the offset of the arena's first byte. A user of a column's address *holds* the arena. A held
 * arena does not move, and its held slots do not change. */
#ifndef RL_LOG_H
#define RL_LOG_H

#include "arena.h"
#include "base.h"
#include "hash.h" /* rl_span */

#define RL_LOG_CONTROL_BIT ((uint64_t)1 << 63)
/* As in limits.py. */
#define RL_LOG_TERM_MAX (((uint64_t)1 << 62) - 1)
#define RL_LOG_INDEX_MAX (((uint64_t)1 << 62) - 1)
#define RL_LOG_PAYLOAD_BYTES_MAX ((uint64_t)1 << 28)
#define RL_BLOCK_ENTRIES_MAX ((uint64_t)1 << 20)
#define RL_BLOCK_BYTES_MAX ((uint64_t)1 << 30)

enum { RL_BLOCK_HEADER_BYTES = 32, RL_BLOCK_ENTRY_BYTES = 16, RL_BLOCK_VERSION = 1 };

/* --- blocks ------------------------------------------------------------------------------- */

/* A parsed block. The caller owns `data`. The columns are little-endian and only as aligned as
 * `data`: read them with rl_load64(). */
typedef struct rl_block {
    const uint8_t *data;
    uint64_t first;
    uint64_t count;
    uint64_t payload_bytes;
    uint32_t crc;
    int has_control;
} rl_block;

RL_INLINE const uint8_t *rl_block_terms(const rl_block *b) {
    return b->data + RL_BLOCK_HEADER_BYTES;
}
RL_INLINE const uint8_t *rl_block_ends(const rl_block *b) {
    return b->data + RL_BLOCK_HEADER_BYTES + 8 * b->count;
}
RL_INLINE const uint8_t *rl_block_payload(const rl_block *b) {
    return b->data + RL_BLOCK_HEADER_BYTES + RL_BLOCK_ENTRY_BYTES * b->count;
}
/* 0 <= at < count. */
RL_INLINE uint64_t rl_block_word(const rl_block *b, uint64_t at) {
    return rl_load64(rl_block_terms(b) + 8 * at);
}
/* The offset of payload `at`, or the end of the last if at == count. 0 <= at <= count. */
RL_INLINE uint64_t rl_block_start(const rl_block *b, uint64_t at) {
    return at == 0 ? 0 : rl_load64(rl_block_ends(b) + 8 * (at - 1));
}

/* Defects of a block, in the order of checking. */
enum {
    RL_BLOCK_OK = 0,
    RL_BLOCK_SHORT,    /* fewer bytes than a header */
    RL_BLOCK_MAGIC,
    RL_BLOCK_NEWER,    /* a later version */
    RL_BLOCK_VERSION_0,
    RL_BLOCK_FLAGS,    /* unknown flags */
    RL_BLOCK_COUNT,
    RL_BLOCK_INDEX,
    RL_BLOCK_SIZE,     /* differs from the header, or exceeds the limit */
    RL_BLOCK_CRC,
    RL_BLOCK_TERM,     /* a term is outside 1 ... RL_LOG_TERM_MAX, or decreases */
    RL_BLOCK_CONTROL,  /* the flag and the words differ */
    RL_BLOCK_ENDS,     /* ends decrease, or do not end at the payload's end */
    RL_BLOCK_PAYLOAD,  /* a payload exceeds RL_LOG_PAYLOAD_BYTES_MAX */
};

/* Validate arbitrary bytes. Returns 0 and fills *block, or returns the defect. */
int rl_block_read(const uint8_t *data, size_t size, rl_block *block);

/* Set and return the checksum of an otherwise complete block. */
uint32_t rl_block_seal(uint8_t *data, size_t size);

/* Write a block's header, except the checksum. */
void rl_block_header(uint8_t *out, int has_control, uint64_t first, uint64_t count,
                     uint64_t payload_bytes);

/* --- the arena ---------------------------------------------------------------------------- */

typedef struct rl_arena {
    rl_region terms;
    rl_region ends;
    rl_region payload;
    uint64_t origin;   /* the offset of payload.data[0] */
    size_t holds;      /* number of holders; changed atomically */
    size_t held_slots; /* while held: holders may read the slots below this */
} rl_arena;

RL_INLINE uint64_t *rl_arena_terms(const rl_arena *a) { return (uint64_t *)(void *)a->terms.data; }
RL_INLINE uint64_t *rl_arena_ends(const rl_arena *a) { return (uint64_t *)(void *)a->ends.data; }

#if defined(_MSC_VER)
RL_INLINE size_t rl_arena_holds(const rl_arena *a) { return *(const volatile size_t *)&a->holds; }
RL_INLINE void rl_arena_hold_more(rl_arena *a) {
    _InterlockedIncrement64((volatile long long *)&a->holds);
}
RL_INLINE void rl_arena_unhold(rl_arena *a) {
    _InterlockedDecrement64((volatile long long *)&a->holds);
}
#else
RL_INLINE size_t rl_arena_holds(const rl_arena *a) {
    return __atomic_load_n(&a->holds, __ATOMIC_ACQUIRE);
}
RL_INLINE void rl_arena_hold_more(rl_arena *a) {
    __atomic_fetch_add(&a->holds, 1, __ATOMIC_RELAXED);
}
RL_INLINE void rl_arena_unhold(rl_arena *a) { __atomic_fetch_sub(&a->holds, 1, __ATOMIC_RELEASE); }
#endif

/* Pin the slots below `slots` until rl_arena_unhold(). */
RL_INLINE void rl_arena_hold(rl_arena *a, size_t slots) {
    if (rl_arena_holds(a) == 0 || slots > a->held_slots) a->held_slots = slots;
    rl_arena_hold_more(a);
}

void rl_arena_free(rl_arena *arena);

/* --- the log ------------------------------------------------------------------------------ */

/* Entries base + 1 ... base + count are in slots head ... head + count - 1 of *arena. The caller
 * owns the arena, which is NULL before the first entry. The live payloads span the offsets [start,
 * end). Invariant: arena->origin <= start <= end, and start == end if count is 0. */
typedef struct rl_log {
    rl_arena *arena;
    uint64_t *terms; /* slot head */
    uint64_t *ends;
    size_t head;
    size_t count;
    uint64_t start;
    uint64_t end;
    uint64_t base;
    uint64_t base_term;
    uint64_t last_term;
    size_t peak;       /* recent peak size in bytes; decides how much memory to keep */
    int huge_pages;    /* whether a large arena asks for huge pages */
} rl_log;

/* The payload offset of entry base + 1 + at. 0 <= at < count. */
RL_INLINE uint64_t rl_log_start(const rl_log *log, size_t at) {
    return at == 0 ? log->start : log->ends[at - 1];
}
RL_INLINE uint8_t *rl_log_payload(const rl_log *log, uint64_t position) {
    return log->arena->payload.data + (size_t)(position - log->arena->origin);
}

/* Whether `slots` entries with `bytes` of payload can be appended without rl_log_reserve(). */
RL_INLINE int rl_log_has_room(const rl_log *log, size_t slots, size_t bytes) {
    const rl_arena *a = log->arena;
    size_t used;
    if (a == NULL) return 0;
    used = log->head + log->count;
    return slots <= a->terms.bytes / 8 - used && slots <= a->ends.bytes / 8 - used &&
           bytes <= a->payload.bytes - (size_t)(log->end - a->origin) &&
           (used >= a->held_slots || rl_arena_holds(a) == 0);
}

enum { RL_RESERVE_OK = 0, RL_RESERVE_NO_MEMORY = -1, RL_RESERVE_NEEDS_FRESH = 1 };

/* Make that room in log->arena. Returns RL_RESERVE_NEEDS_FRESH if there is no arena yet, or if it
 * is held and would have to move or change. Then call rl_log_move(). */
int rl_log_reserve(rl_log *log, size_t slots, size_t bytes);

/* Move the log to the zeroed arena `fresh`, with room to append. The old arena is untouched.
 * Returns 0, or -1 if out of memory: the log is then unchanged, and the caller must free
 * `fresh`. */
int rl_log_move(rl_log *log, rl_arena *fresh, size_t slots, size_t bytes);

/* Append entries with term word `word` and `bytes` of payload in total. Requires room. */
void rl_log_append(rl_log *log, uint64_t word, const rl_span *spans, size_t count, size_t bytes);

/* Append one entry that is no control entry, if it has the last entry's term, is within the limits,
 * and has room. Returns whether it did. Most appends are of this kind. */
RL_INLINE int rl_log_append_one(rl_log *log, uint64_t term, const uint8_t *data, size_t size) {
    if (term != log->last_term || term == 0 || size == 0 || size > RL_LOG_PAYLOAD_BYTES_MAX)
        return 0;
    if (log->base + log->count >= RL_LOG_INDEX_MAX || !rl_log_has_room(log, 1, size)) return 0;
    memcpy(rl_log_payload(log, log->end), data, size);
    log->terms[log->count] = term;
    log->ends[log->count++] = log->end += size;
    return 1;
}

/* Payloads that follow each other in one buffer of `bytes` bytes. Payload i has `width` bytes, or
 * offsets[i + 1] - offsets[i] if there are offsets. Those never decrease, and span `bytes`. */
typedef struct rl_joined {
    const uint8_t *data;
    const int64_t *offsets; /* count + 1 of them, or NULL */
    size_t width;
    size_t count;
    size_t bytes;
} rl_joined;

/* As rl_log_append(). */
void rl_log_append_joined(rl_log *log, uint64_t word, const rl_joined *joined);

/* Append the entries [at, count) of a block. Requires room. */
void rl_log_append_block(rl_log *log, const rl_block *block, uint64_t at);

/* Compare `count` term words: the log's from entry base + 1 + at, the block's from block_at.
 * Returns the position of the first difference, or `count`. */
size_t rl_log_conflict(const rl_log *log, size_t at, const rl_block *block, uint64_t block_at,
                       size_t count);

/* The number of entries whose term is at most `term`. Terms are sorted. */
size_t rl_log_not_after(const rl_log *log, uint64_t term);

/* The position of the first control entry at or after position `at`, or count. */
size_t rl_log_find_control(const rl_log *log, size_t at);

/* Keep only the first `count` entries. */
void rl_log_truncate(rl_log *log, size_t count);

/* Drop the first `count` entries. */
void rl_log_compact(rl_log *log, size_t count);

/* How many of the entries [at, at + count) fit a block of bytes_max bytes: at least 1. With `bare`,
 * only control entries keep their payloads. Sets *bytes to the block's size. */
size_t rl_log_fit(const rl_log *log, size_t at, size_t count, uint64_t bytes_max, int bare,
                  uint64_t *bytes);

/* Encode the entries [at, at + count) into out[0, bytes), as sized by rl_log_fit(). */
void rl_log_write_block(const rl_log *log, size_t at, size_t count, int bare, uint8_t *out,
                        size_t bytes, rl_block *block);

/* Concatenate spans into out[0, bytes), which they must fill exactly. Sets ends[i] to `position`
 * plus the sizes of spans 0 ... i. */
void rl_put_spans(uint8_t *out, size_t bytes, uint64_t position, const rl_span *spans,
                  size_t count, uint64_t *ends);

/* The same for joined payloads. */
void rl_put_joined(uint8_t *out, uint64_t position, const rl_joined *joined, uint64_t *ends);

/* These two read the columns of `count` entries, which are little-endian if they are a block's. */
size_t rl_count_commands(const uint8_t *terms, size_t count, int is_block);
/* Write where each of the `commands` would begin and the last would end, if they were joined, and
 * return that end.  The first entry begins at `start`. */
size_t rl_command_offsets(const uint8_t *terms, const uint8_t *ends, size_t count, size_t commands,
                          int is_block, uint64_t start, int64_t *offsets);

#endif
