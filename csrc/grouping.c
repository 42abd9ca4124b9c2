#include "grouping.h"

#include <string.h>

enum { FEW_BITS = 4, FEW = 1 << FEW_BITS };

/* Sort up to FEW pairs, whose positions leave FEW_BITS and the sign free.  No branch depends on the
 * keys, so none is mispredicted, and the compiler counts the ranks in vectors. */
static void rank_sort(uint64_t *pairs, size_t count) {
    uint64_t given[FEW];
    int32_t keys[FEW] = {0}, ranks[FEW] = {0};
    for (size_t i = 0; i < count; i++) {
        given[i] = pairs[i];
        keys[i] = (int32_t)(pairs[i] >> 32 << FEW_BITS | i);
    }
    for (size_t i = 0; i < count; i++) {
        RL_UNROLL(4)
        for (size_t j = 0; j < FEW; j++) ranks[j] += keys[i] < keys[j];
    }
    for (size_t i = 0; i < count; i++) pairs[ranks[i]] = given[i];
}

/* It keeps the rows in order.  `used_bits` has each bit that is set in any pair. */
static void radix_sort(uint64_t *room, size_t count, uint64_t used_bits) {
    uint64_t *pairs = room, *spare = room + count;
    for (int shift = 32; shift < 64 && used_bits >> shift != 0; shift += 8) {
        const size_t digits = (size_t)(used_bits >> shift & 255) + 1;
        size_t starts[256], total = 0;
        memset(starts, 0, digits * sizeof *starts);
        for (size_t i = 0; i < count; i++) starts[pairs[i] >> shift & 255]++;
        for (size_t digit = 0; digit < digits; digit++) {
            const size_t size = starts[digit];
            starts[digit] = total;
            total += size;
        }
        for (size_t i = 0; i < count; i++) spare[starts[pairs[i] >> shift & 255]++] = pairs[i];
        uint64_t *sorted = spare;
        spare = pairs;
        pairs = sorted;
    }
    if (pairs != room) memcpy(room, pairs, count * sizeof *room);
}

void rl_sort_by_node(const uint32_t *positions, size_t rows, size_t width, uint64_t *room) {
    const size_t count = rows * width;
    uint64_t used_bits = 0;
    for (size_t i = 0, row = 0, left = width; i < count; i++) {
        used_bits |= room[i] = (uint64_t)positions[i] << 32 | row;
        row += left == 1;
        left = left == 1 ? width : left - 1;
    }
    if (count <= FEW && used_bits >> (63 - FEW_BITS) == 0) {
        rank_sort(room, count);
    } else {
        radix_sort(room, count, used_bits);
    }
}
