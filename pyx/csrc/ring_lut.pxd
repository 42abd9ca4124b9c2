from libc.stdint cimport uint8_t, uint32_t, uint64_t
from csrc.keys cimport rl_byte_table
from csrc.ring cimport rl_ring_view

cdef extern from "ring_lut.h" nogil:
    size_t rl_lut_bytes(const rl_ring_view *view) noexcept
    rl_byte_table rl_lut_table(
        const rl_ring_view *view, const uint8_t *lut, uint32_t *out
    ) noexcept
    void rl_lut_settle(
        const rl_ring_view *view, const uint64_t *hashes, size_t count, uint32_t *out
    ) noexcept
    void rl_lut_word_owners(
        const rl_ring_view *view, const uint8_t *lut, const uint64_t *words, size_t count,
        uint32_t *out
    ) noexcept

cdef extern from "lutcache.h":
    ctypedef struct rl_lut_cache:
        pass
    const uint8_t *rl_lut_for(
        rl_lut_cache *cache, const rl_ring_view *view, size_t key_count
    ) noexcept
    bint rl_has_lut(rl_lut_cache *cache) noexcept
    void rl_lut_cache_free(rl_lut_cache *cache) noexcept
