from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t
from csrc.chooser cimport rl_chooser, rl_rule
from csrc.hash cimport rl_hasher
from csrc.ring cimport rl_ring, rl_ring_view

cdef extern from "replicas.h" nogil:
    ctypedef struct rl_successors:
        size_t count
        size_t total
        size_t stride
        int is_wide
        void *rows
        uint16_t *splits
    void rl_successors_plan(
        rl_successors *successors, const rl_rule *rule, size_t count
    ) noexcept
    int rl_successors_build(
        const rl_successors *successors, const rl_chooser *chooser, const rl_ring_view *view
    ) noexcept
    void rl_successors_row(
        const rl_successors *successors, const rl_ring *ring, uint64_t hash, uint32_t *row
    ) noexcept
    void rl_successors_rows(
        const rl_successors *successors, const rl_ring *ring, const rl_hasher *hasher,
        const uint64_t *keys, size_t count, uint32_t *out
    ) noexcept
    void rl_successors_unpack(
        const rl_successors *successors, size_t lo, size_t count, uint32_t *out
    ) noexcept
    void rl_rows_by_rank(
        const uint32_t *rows, size_t count, size_t width, const uint8_t *ranks, uint32_t *out
    ) noexcept
