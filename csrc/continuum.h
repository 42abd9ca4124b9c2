/* A continuum: the sorted points of an MD5 ring as uhashring, hashring and tooz define it.
 *
 * A point has all 128 bits of a digest, or 32 bits in a ketama ring.  A key belongs to the first
 * point that is strictly above its hash.  The caller owns all memory. */
#ifndef RL_CONTINUUM_H
#define RL_CONTINUUM_H

#include "md5.h"

/* The owner of a point that rl_continuum_build() leaves out. */
#define RL_POINT_DROPPED UINT32_MAX
/* rl_numbered_points() hashes so many texts at once, each a label and a suffix of this size. */
#define RL_LABEL_BATCH 32
#define RL_LABEL_SUFFIX_BYTES 11

/* A point of 32 bits stands in the top bits of `high`, and its other bits are zero. */
typedef struct rl_point {
    uint64_t high, low;
    uint32_t owner;
} rl_point;

typedef struct rl_continuum {
    rl_point *points; /* ascending; equal points have the same owner */
    uint32_t *starts; /* 2^bits + 1 items: the first point whose top `bits` bits are at least i */
    size_t count;
    unsigned bits; /* 1 ... 31 */
    int is_ketama; /* points have 32 bits, and equal points each keep a position */
} rl_continuum;

/* Reads a big-endian number of `size` bytes, which is 4 or 16. */
rl_point rl_point_read(const uint8_t *bytes, size_t size, uint32_t owner);

/* Writes the points of the texts "<label>-0" ... "<label>-<digests - 1>" as big-endian numbers.
 * With words = 0 a point is a whole digest; with 1 ... 4, a digest gives so many points, which
 * are its first little-endian words.  `scratch` has room for
 * RL_LABEL_BATCH * (label.size + RL_LABEL_SUFFIX_BYTES) bytes. */
void rl_numbered_points(rl_span label, uint32_t digests, unsigned words, uint8_t *scratch,
                        uint8_t *out);

/* Fills `ring`, whose `bits` and `is_ketama` are set and whose `points` have room for `count`,
 * from points in any order.  Of equal points, the last one decides the owner.  Takes O(count)
 * for points that are spread like hashes, if 2^bits is near `count`.  count < 2^32. */
void rl_continuum_build(rl_continuum *ring, const rl_point *points, size_t count);

/* Numbers the owners that have points 0, 1, ... in their order.  numbers[old] becomes the new
 * number, or RL_POINT_DROPPED.  Every owner is below `owners`. */
void rl_continuum_renumber(rl_continuum *ring, uint32_t *numbers, size_t owners);

/* The number of points that are at most `point`. */
size_t rl_continuum_rank(const rl_continuum *ring, rl_point point);

/* The position of the point that a key belongs to; 0 if there are no points. */
size_t rl_continuum_find(const rl_continuum *ring, const uint8_t *key, size_t size);

#endif
