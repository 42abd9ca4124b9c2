/* A ring of points as a placer (placer.h). */
#ifndef RL_RING_PLACER_H
#define RL_RING_PLACER_H

#include "placer.h"
#include "ring.h"

/* Sets `ring`, the functions and the hasher. The caller sets the rest, and keeps the view alive. */
void rl_ring_placer_init(rl_placer *placer, const rl_ring_view *view);

/* The size of `seen` for any placer. A ring marks ids, of which it may have more than nodes. */
RL_INLINE size_t rl_placer_seen_words(const rl_placer *placer) {
    return (placer->ring != NULL ? placer->ring->id_bound : placer->node_count) / 64 + 1;
}

#endif
