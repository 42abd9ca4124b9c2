/* Searches in a word of bits. */
#ifndef RL_BITS_H
#define RL_BITS_H

#include "base.h"

/* The place of the lowest bit of `bits`, which is not 0. */
RL_INLINE size_t rl_lowest_bit(uint64_t bits) {
#if defined(__GNUC__)
    return (size_t)__builtin_ctzll(bits);
#else
    size_t place = 0;
    while (!(bits >> place & 1)) place++;
    return place;
#endif
}

#endif
