from libc.stdint cimport uint32_t, uint64_t
from csrc.hash cimport rl_hasher, rl_span
from csrc.ring cimport rl_ring_view

cdef extern from "placer.h" nogil:
    const char *RL_PLACER_CAPSULE
    enum: RL_REHASHES_MAX
    ctypedef struct rl_placer:
        rl_hasher hasher
        size_t node_count
        size_t live_count
        const uint32_t *live
        size_t draining_count
        const rl_ring_view *ring
        const rl_placer *inner
        const uint64_t *excluded
        void (*owners)(
            const rl_placer *placer, const uint64_t *hashes, size_t count, uint32_t *out
        ) noexcept nogil
        void (*replicas)(
            const rl_placer *placer, const uint64_t *hashes, size_t count, size_t wanted,
            uint32_t *out, uint64_t *seen
        ) noexcept nogil
        void (*word_owners)(
            const rl_placer *placer, const uint64_t *words, size_t count, uint32_t *out
        ) noexcept nogil
        void (*span_owners)(
            const rl_placer *placer, const rl_span *spans, size_t count, uint32_t *out
        ) noexcept nogil
        void (*span_replicas)(
            const rl_placer *placer, const rl_span *spans, size_t count, size_t wanted,
            uint32_t *out, uint64_t *seen
        ) noexcept nogil
    size_t rl_placer_met_max(const rl_placer *placer) noexcept
    bint rl_has_bit(const uint64_t *bits, uint32_t position) noexcept
    bint rl_placer_is_live(const rl_placer *placer, uint32_t position) noexcept
