/* A lookup table (LUT) for many keys on a small ring (ring.h).
 *
 * It has an entry of one byte for each value of a hash's top bits.  An entry holds the position of
 * the node that owns all its hashes.  If a token lies among them, the entry is *open*, and its keys
 * are looked up in the ring.  These are at most one key in 64, and up to one in eight on the largest
 * rings that have a LUT.
 *
 * A LUT is derived from a ring that does not change any more.  The caller owns its memory. */
#ifndef RL_RING_LUT_H
#define RL_RING_LUT_H

#include "ring.h"
#include "texts.h"

/* The size of a ring's LUT, or 0 if the ring is too large to have one. */
size_t rl_lut_bytes(const rl_ring_view *view);

/* Whether the ring may have a LUT, and this CPU is faster with it. */
int rl_lut_pays(const rl_ring_view *view);

/* Fill the LUT of a ring that may have one. */
void rl_lut_fill(const rl_ring_view *view, uint8_t *lut);

/* The table that the loop of texts.h reads, so that out[i] becomes the entry of key i. */
rl_byte_table rl_lut_table(const rl_ring_view *view, const uint8_t *lut, uint32_t *out);

/* Once that table was read for count <= 1024 hashes, make out[i] the position of each owner. */
void rl_lut_settle(const rl_ring_view *view, const uint64_t *hashes, size_t count, uint32_t *out);

/* out[i] = the position of the owner of words[i], which is hashed here. */
void rl_lut_word_owners(const rl_ring_view *view, const uint8_t *lut, const uint64_t *words,
                          size_t count, uint32_t *out);

#endif
