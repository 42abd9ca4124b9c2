/* MessagePack, as far as batches and snapshots of a store need it. */
#ifndef RL_PACKED_H
#define RL_PACKED_H

#include "base.h"

typedef struct rl_packed {
    const uint8_t *at, *end;
} rl_packed;

/* Each takes one item from the front: 1, or 0 when something else, or too little, stands there. */
int rl_packed_array(rl_packed *packed, uint32_t *count);
int rl_packed_map(rl_packed *packed, uint32_t *count);
int rl_packed_number(rl_packed *packed, uint64_t *number);
int rl_packed_float(rl_packed *packed, double *number); /* 64 bits, and no NaN */
int rl_packed_bytes(rl_packed *packed, const uint8_t **data, uint32_t *size);

/* Takes the fields of a stream's entry: an array of byte strings, in one or more pairs. */
int rl_packed_fields(rl_packed *packed);

/* Each writes a number, or the head of so many bytes or items, and returns the bytes written. */
size_t rl_pack_array_head(uint8_t *out, uint32_t count);
size_t rl_pack_float(uint8_t *out, double number);
size_t rl_pack_bytes_head(uint8_t *out, uint32_t size);
size_t rl_pack_map_head(uint8_t *out, uint32_t count);
size_t rl_pack_number(uint8_t *out, uint64_t number);

/* Whether packed is [number, [[SET, key, value], ...]] and nothing else: then *count says how many,
 * and *commands where the first begins. */
int rl_packed_sets(rl_packed packed, uint64_t *number, uint32_t *count, const uint8_t **commands);

#endif
