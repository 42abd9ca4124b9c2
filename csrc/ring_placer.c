#include "ring_placer.h"

RL_INLINE void ids_to_positions(const rl_ring_view *view, uint32_t *ids, size_t count) {
    if (!view->ids_are_positions) rl_map_u32(ids, count, view->ranks);
}

static void owners(const rl_placer *placer, const uint64_t *hashes, size_t count, uint32_t *out) {
    rl_ring_owners(placer->ring->ring, hashes, count, out);
    ids_to_positions(placer->ring, out, count);
}

static void word_owners(const rl_placer *placer, const uint64_t *words, size_t count,
                        uint32_t *out) {
    rl_ring_word_owners(placer->ring->ring, &placer->hasher, words, count, out);
    ids_to_positions(placer->ring, out, count);
}

static void replicas(const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
                     uint32_t *out, uint64_t *seen) {
    rl_ring_walks(placer->ring->ring, hashes, count, wanted, out, seen);
    ids_to_positions(placer->ring, out, count * wanted);
}

void rl_ring_placer_init(rl_placer *placer, const rl_ring_view *view) {
    placer->hasher = *view->hasher;
    placer->ring = view;
    placer->owners = owners;
    placer->word_owners = word_owners;
    placer->replicas = replicas;
}
