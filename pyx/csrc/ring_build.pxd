from libc.stdint cimport uint32_t, uint64_t
from csrc.hash cimport rl_hasher
from csrc.ring cimport rl_ring

cdef extern from "ring_build.h" nogil:
    void rl_ring_node_tokens(
        const rl_hasher *hasher, uint64_t node_hash, uint64_t first, size_t count, uint64_t *tokens
    ) noexcept
    void rl_ring_sort_points(uint64_t *tokens, uint32_t *ids, size_t count, void *scratch) noexcept
    ctypedef struct rl_ring_nodes:
        size_t count
        const uint32_t *point_counts
        const uint64_t *tokens
        const rl_hasher *hasher
        const uint64_t *name_hashes
    size_t rl_ring_scratch_bytes(const rl_ring *ring, size_t node_count) noexcept
    void rl_ring_build(
        rl_ring *ring, size_t token_room, const rl_ring_nodes *nodes, void *scratch
    ) noexcept
