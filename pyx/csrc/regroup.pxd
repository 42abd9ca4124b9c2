from libc.stdint cimport uint8_t, uint32_t, uint64_t
from csrc.hash cimport rl_span

cdef extern from "regroup.h" nogil:
    void rl_regroup_count(
        const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count, uint64_t *totals
    ) noexcept
    void rl_regroup_words(
        const uint32_t *groups, uint32_t last, const uint64_t *words, size_t count, uint64_t *next,
        size_t width, void *out
    ) noexcept
    int rl_regroup_spans(
        const uint32_t *groups, uint32_t last, const rl_span *spans, size_t count, uint64_t *next,
        uint64_t *next_byte, const uint64_t *byte_ends, size_t width, void *offsets, uint8_t *data
    ) noexcept
