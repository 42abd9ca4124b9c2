/* What the loop of texts_loop.h and its steps share. */
#ifndef RL_TEXTS_PART_H
#define RL_TEXTS_PART_H

#include "texts.h"
#include "xxh3.h"

enum {
    PART = 256,    /* the most keys of a part: a place among them fits a byte */
    PART_STEP = 8, /* the keys of a part are a multiple of this, and so of any step */
    MEMBERS_STEP = 32
};

/* A class is the sizes that XXH3 hashes by one straight line.  It is named by its greatest size. */
#define EACH_CLASS(f) f(4, 8) f(9, 16) f(17, 32) f(33, 64) f(65, 96) f(97, 128) f(129, 240)

/* Keys that are sorted by class together.  Key i lies from the address starts[i] up to ends[i]. */
typedef struct part {
    size_t count;
    const uintptr_t *ends; /* `own_ends`, or starts + 1 if each key begins where another ends */
    size_t least_size, most_size; /* the latter is SIZE_MAX if a size needs more than 32 bits */
    /* So many bytes may be read from each key's start on, and before each key's end, even if the
     * key is shorter. */
    size_t after_starts, before_ends;
    uintptr_t starts[PART + 1], own_ends[PART];
    /* Only if there are several classes.  A size above 240 is replaced by 0 or by 241 to 255. */
    uint8_t sizes[PART + MEMBERS_STEP];
} part;

/* How far a call has come. */
typedef struct progress {
    const rl_hasher *hasher;
    uint64_t *hashes;       /* where the hashes of the current keys go */
    const uint64_t *unread; /* the first hash for which the table has not been read */
    rl_byte_table table;    /* its `out` belongs to `unread` */
    /* The next part probably lies behind this one.  Keys of one class are not adjacent, so no
     * hardware would fetch it.  Therefore each step fetches `fetch_bytes` more of it. */
    uintptr_t unfetched;
    size_t fetch_bytes;
} progress;

RL_INLINE const uint8_t *bytes_at(uintptr_t address, ptrdiff_t offset) {
    return (const uint8_t *)(address + (uintptr_t)offset);
}

/* The place of the key k of a step: from a list if the keys were dealt, and otherwise in order. */
RL_INLINE size_t place_of(const uint8_t *places, size_t step, size_t k) {
    return places != NULL ? places[step + k] : step + k;
}

/* The starts and ends of the keys [lo, hi) of a part, from its views.  0 if one is damaged. */
RL_INLINE int bounds_of_each_view(const uint8_t *views, const rl_view_buffers *buffers, size_t lo,
                                  size_t hi, part *keys) {
    for (size_t i = lo; i < hi; i++) {
        rl_span key;
        if (!rl_view_span(views + RL_VIEW_BYTES * i, buffers, &key)) return 0;
        keys->starts[i] = (uintptr_t)key.data, keys->own_ends[i] = (uintptr_t)key.data + key.size;
    }
    return 1;
}

/* Read the table for `count` more hashes.  `count` is a constant. */
RL_INLINE void read_table(progress *to, const size_t count) {
    /* Or the compiler assembles vectors from single bytes, which is slower. */
    volatile uint32_t *one_by_one = to->table.out;
    RL_UNROLL(8)
    for (size_t k = 0; k < count; k++)
        one_by_one[k] = to->table.bytes[to->unread[k] >> to->table.shift];
    to->table.out += count, to->unread += count;
}

/* The same if the hashes before `known` are far enough ahead.  If it `fetches`, it also fetches the
 * bytes of later ones, which the keys have pushed out of the first-level cache. */
RL_INLINE void read_table_behind(progress *to, const uint64_t *known, const size_t count,
                                 const int fetches) {
    enum { LEAD = 24, LAG = 40 };
    if (known - to->unread < LAG) return;
    if (fetches) {
        RL_UNROLL(8)
        for (size_t k = LEAD; k < LEAD + count; k++)
            rl_prefetch(to->table.bytes + (to->unread[k] >> to->table.shift));
    }
    read_table(to, count);
}

#endif
