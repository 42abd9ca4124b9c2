from csrc.placer cimport rl_placer
from csrc.ring cimport rl_ring_view

cdef extern from "ring_placer.h" nogil:
    void rl_ring_placer_init(rl_placer *placer, const rl_ring_view *view) noexcept
    size_t rl_placer_seen_words(const rl_placer *placer) noexcept
