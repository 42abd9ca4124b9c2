from libc.stdint cimport uint32_t, uint64_t
from csrc.ring cimport rl_ring

cdef extern from "bounded.h" nogil:
    enum: RL_BOUNDED_WORDS
    ctypedef struct rl_ranked:
        uint64_t rank
        uint64_t index
    ctypedef struct rl_bounded_sizes:
        size_t surplus
        size_t crowded
    rl_bounded_sizes rl_bounded_count(
        const uint32_t *owners, size_t count, const uint64_t *room, size_t id_bound,
        uint64_t *counts
    ) noexcept
    void rl_bounded_surplus(
        const uint64_t *hashes, const uint32_t *owners, size_t count, size_t id_bound,
        uint64_t *counts, uint64_t *room, rl_ranked *crowded, rl_ranked *surplus
    ) noexcept
    void rl_bounded_divert(
        const rl_ring *ring, const uint64_t *hashes, const rl_ranked *surplus,
        size_t surplus_count, uint64_t *room, uint32_t *next, uint32_t *owners
    ) noexcept
    ctypedef struct rl_loads:
        const uint64_t *loads
        const uint64_t *shares
        const uint64_t *limits
        uint64_t whole
        uint64_t margin
        uint64_t total
    const uint32_t RL_BOUNDED_FULL
    uint32_t rl_bounded_find(
        const rl_ring *ring, uint64_t hash, const uint32_t *ranks, const rl_loads *state,
        uint32_t *owner
    ) noexcept
    ctypedef struct rl_left_out:
        const uint32_t *positions
        size_t count
        const uint64_t *bits
        uint64_t all_shares
        uint64_t usable_shares
    uint32_t rl_bounded_find_among(
        const rl_ring *ring, uint64_t hash, const uint32_t *ranks, const rl_loads *state,
        const rl_left_out *left_out, uint32_t *owner
    ) noexcept
