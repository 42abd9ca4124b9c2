from libc.stdint cimport uint32_t, uint64_t
from csrc.placer cimport rl_placer
from csrc.ring cimport rl_ring

cdef extern from "multiprobe.h" nogil:
    enum: RL_PROBES_MAX
    ctypedef struct rl_multiprobe:
        rl_placer placer
        rl_ring ring
        uint64_t *firsts
        uint32_t *steps
    uint32_t rl_multiprobe_bits(size_t count) noexcept
    bint rl_multiprobe_filters(size_t count, uint32_t probes) noexcept
    void rl_multiprobe_init(rl_multiprobe *multi, uint32_t probes) noexcept
