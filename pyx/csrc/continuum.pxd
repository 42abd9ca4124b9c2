from libc.stdint cimport uint8_t, uint32_t, uint64_t
from csrc.hash cimport rl_span

cdef extern from "continuum.h" nogil:
    const uint32_t RL_POINT_DROPPED
    enum: RL_LABEL_BATCH
    enum: RL_LABEL_SUFFIX_BYTES
    ctypedef struct rl_point:
        uint64_t high
        uint64_t low
        uint32_t owner
    ctypedef struct rl_continuum:
        rl_point *points
        uint32_t *starts
        size_t count
        unsigned bits
        bint is_ketama
    rl_point rl_point_read(const uint8_t *bytes, size_t size, uint32_t owner) noexcept
    void rl_numbered_points(
        rl_span label, uint32_t digests, unsigned words, uint8_t *scratch, uint8_t *out
    ) noexcept
    void rl_continuum_build(rl_continuum *ring, const rl_point *points, size_t count) noexcept
    void rl_continuum_renumber(rl_continuum *ring, uint32_t *numbers, size_t owners) noexcept
    size_t rl_continuum_rank(const rl_continuum *ring, rl_point point) noexcept
    size_t rl_continuum_find(const rl_continuum *ring, const uint8_t *key, size_t size) noexcept
