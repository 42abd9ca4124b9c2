/* Runs one kernel that has NEON code, for arm.py.
 * Usage: instructions CASE LEVEL KEYS ROUNDS.  Prints a checksum of the last round's results. */
#include <stdio.h>
#include <stdlib.h>

#include "jump.h"
#include "md5.h"
#include "multiprobe.h"
#include "rendezvous.h"
#include "ring_build.h"
#include "simd.h"
#include "xxh3.h"

enum { NODES = 100, LONG_KEY_BYTES = 1024, SHORT_KEY_BYTES = 16 };

static uint64_t *numbers(size_t count, uint64_t seed) {
    uint64_t *made = malloc(8 * count);
    for (size_t i = 0; i < count; i++) made[i] = rl_placer_rehash(seed, (uint32_t)i);
    return made;
}

static void build(rl_ring *ring, uint32_t points, uint32_t start_bits, uint32_t slice_bits) {
    uint32_t counts[NODES];
    for (size_t i = 0; i < NODES; i++) counts[i] = points;
    *ring = (rl_ring){.count = NODES * points, .start_bits = start_bits, .slice_bits = slice_bits};
    ring->tokens = calloc(ring->count + RL_TOKENS_PAD, 8);
    ring->owners = calloc(ring->count + RL_OWNERS_PAD, 4);
    ring->starts = calloc(((size_t)1 << start_bits) + 1, 4);
    ring->slices = aligned_alloc(sizeof(rl_slice), sizeof(rl_slice) << slice_bits);
    const rl_ring_nodes nodes = {NODES, counts, .tokens = numbers(ring->count, 1)};
    rl_ring_build(ring, ring->count + RL_TOKENS_PAD, &nodes,
                  malloc(rl_ring_scratch_bytes(ring, NODES)));
}

static const rl_placer *multiprobe(void) {
    static rl_multiprobe multi;
    const uint32_t bits = rl_multiprobe_bits(NODES);
    build(&multi.ring, 1, bits, 0);
    multi.firsts = calloc((size_t)1 << bits, 8);
    multi.steps = calloc((size_t)1 << bits, 4);
    rl_multiprobe_init(&multi, 21);
    return &multi.placer;
}

static const rl_placer *rendezvous(int is_even) {
    static rl_rendezvous state;
    static double weights[NODES], bounds[NODES];
    static float ratios[NODES];
    static uint32_t targets[NODES], starts[2] = {0, NODES};
    static uint8_t even[1];
    for (uint32_t i = 0; i < NODES; i++) {
        weights[i] = is_even ? 1 : 1 + i % 3;
        bounds[i] = rl_rendezvous_bound(weights[i]);
        targets[i] = i;
    }
    even[0] = (uint8_t)is_even;
    rl_rendezvous_init(&state, RL_HASH_XXH3, 0, 0, 1);
    state.salts = numbers(NODES, 2), state.weights = weights, state.bounds = bounds;
    state.targets = targets, state.starts = starts, state.even = even;
    rl_rendezvous_set_ratios(&state, ratios);
    return &state.placer;
}

int main(int argc, char **argv) {
    if (argc != 5 || rl_simd_force(atoi(argv[2])) != 0) return 2;
#define IS(name) (strcmp(argv[1], name) == 0)
    const size_t count = (size_t)atol(argv[3]);
    const uint64_t *keys = numbers(count + LONG_KEY_BYTES / 8, 3);
    uint32_t *out = calloc(count, RL_MD5_BYTES);
    rl_span *spans = calloc(count, sizeof *spans);
    for (size_t i = 0; i < count; i++)
        spans[i] = (rl_span){(const uint8_t *)(keys + i), SHORT_KEY_BYTES};
    rl_hasher hasher;
    rl_hasher_init(&hasher, RL_HASH_XXH3, 0, 0);
    rl_ring ring;
    if (IS("ring"))
        build(&ring, 160, rl_ring_start_bits(160 * NODES), rl_ring_slice_bits(160 * NODES, NODES));
    const rl_placer *placer = IS("multiprobe") ? multiprobe()
                              : IS("even")     ? rendezvous(1)
                              : IS("weighted") ? rendezvous(0)
                                               : NULL;
    for (int round = atoi(argv[4]); round > 0; round--) {
        if (placer != NULL) {
            placer->owners(placer, keys, count, out);
        } else if (IS("ring")) {
            rl_ring_word_owners(&ring, &hasher, keys, count, out);
        } else if (IS("jump")) {
            rl_jump_buckets(keys, count, NODES, out);
        } else if (IS("md5")) {
            rl_md5_spans(spans, count, (uint8_t *)out);
        } else if (IS("xxh3")) {
            for (size_t i = 0; i < count; i++)
                out[i] = (uint32_t)rl_xxh3_once(keys + i, LONG_KEY_BYTES, 0);
        } else {
            return 2;
        }
    }
    uint64_t sum = 0;
    for (size_t i = 0; i < 4 * count; i++) sum = rl_placer_rehash(sum, out[i]);
    printf("%016llx\n", (unsigned long long)sum);
    return 0;
}
