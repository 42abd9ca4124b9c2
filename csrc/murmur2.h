/* Austin Appleby's MurmurHash2, 32 bits, with words read as little-endian on every machine. */
#ifndef RL_MURMUR2_H
#define RL_MURMUR2_H

#include "base.h"

#define RL_MURMUR2_FACTOR 0x5BD1E995u
/* The seed with which Kafka's clients hash the key of a record. */
#define RL_KAFKA_SEED 0x9747B28Cu

/* data may be NULL when size is 0. */
RL_INLINE uint32_t rl_murmur2(const uint8_t *data, size_t size, uint32_t seed) {
    uint32_t hash = seed ^ (uint32_t)size;
    for (; size >= 4; size -= 4, data += 4) {
        uint32_t word = rl_load32(data) * RL_MURMUR2_FACTOR;
        hash = (hash * RL_MURMUR2_FACTOR) ^ ((word ^ (word >> 24)) * RL_MURMUR2_FACTOR);
    }
    if (size > 0) {
        for (size_t at = 0; at < size; at++) hash ^= (uint32_t)data[at] << (8 * at);
        hash *= RL_MURMUR2_FACTOR;
    }
    hash = (hash ^ (hash >> 13)) * RL_MURMUR2_FACTOR;
    return hash ^ (hash >> 15);
}

#endif
