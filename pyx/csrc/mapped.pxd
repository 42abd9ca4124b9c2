from libc.stdint cimport uint32_t, uint64_t

from csrc.ring cimport rl_ring_view


cdef extern from "mapped.h" nogil:
    enum:
        RL_MAPPED_ALIGNMENT

    ctypedef struct rl_mapped:
        rl_ring_view view
        uint32_t node_count
        uint32_t live_count
        uint32_t int_keys
        const uint32_t *name_starts
        const char *names

    const char *rl_mapped_newer
    const char *rl_mapped_no_memory

    const char *rl_mapped_parse(rl_mapped *mapped, const void *data, size_t size)
    uint64_t rl_mapped_size(const rl_ring_view *view, uint32_t node_count, uint32_t name_bytes)
    void rl_mapped_write(
        void *out, const rl_ring_view *view, uint32_t int_keys, uint32_t node_count,
        const uint32_t *name_starts, const char *names,
    )
