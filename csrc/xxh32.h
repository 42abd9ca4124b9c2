/* XXH32, from the specification of xxHash. */
#ifndef RL_XXH32_H
#define RL_XXH32_H

#include "base.h"

#define RL_XXH32_1 0x9E3779B1u
#define RL_XXH32_2 0x85EBCA77u
#define RL_XXH32_3 0xC2B2AE3Du
#define RL_XXH32_4 0x27D4EB2Fu
#define RL_XXH32_5 0x165667B1u

/* data may be NULL when size is 0. */
RL_INLINE uint32_t rl_xxh32(const uint8_t *data, size_t size, uint32_t seed) {
    uint32_t h = seed + RL_XXH32_5;
    size_t at = 0;
    if (size >= 16) {
        uint32_t lanes[4] = {seed + RL_XXH32_1 + RL_XXH32_2, seed + RL_XXH32_2, seed,
                             seed - RL_XXH32_1};
        for (; size - at >= 16; at += 16) {
            for (size_t i = 0; i < 4; i++) {
                const uint32_t word = rl_load32(data + at + 4 * i);
                lanes[i] = rl_rotl32(lanes[i] + word * RL_XXH32_2, 13) * RL_XXH32_1;
            }
        }
        h = rl_rotl32(lanes[0], 1) + rl_rotl32(lanes[1], 7) + rl_rotl32(lanes[2], 12) +
            rl_rotl32(lanes[3], 18);
    }
    h += (uint32_t)size;
    for (; size - at >= 4; at += 4)
        h = rl_rotl32(h + rl_load32(data + at) * RL_XXH32_3, 17) * RL_XXH32_4;
    for (; at < size; at++) h = rl_rotl32(h + data[at] * RL_XXH32_5, 11) * RL_XXH32_1;
    h = (h ^ h >> 15) * RL_XXH32_2;
    h = (h ^ h >> 13) * RL_XXH32_3;
    return h ^ h >> 16;
}

#endif
