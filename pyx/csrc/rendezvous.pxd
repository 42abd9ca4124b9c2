from libc.stdint cimport uint32_t, uint64_t, uint8_t
from csrc.placer cimport rl_placer

cdef extern from "rendezvous.h" nogil:
    ctypedef struct rl_rendezvous:
        rl_placer placer
        const uint64_t *salts
        const double *weights
        const double *bounds
        const uint32_t *targets
        const uint32_t *starts
        const uint8_t *even
        uint32_t leaf_start
    int rl_rendezvous_init(
        rl_rendezvous *state, uint32_t kind, uint64_t seed, uint64_t seed_hi, int is_flat
    ) noexcept
    void rl_rendezvous_set_ratios(rl_rendezvous *state, float *ratios) noexcept
    double rl_rendezvous_exponential(uint64_t draw) noexcept
    double rl_rendezvous_bound(double weight) noexcept
    ctypedef struct rl_pymemcache_node:
        uint32_t position
    ctypedef struct rl_pymemcache:
        rl_placer placer
        const rl_pymemcache_node *nodes
    void rl_pymemcache_init(rl_pymemcache *state) noexcept
    rl_pymemcache_node rl_pymemcache_prepare(
        const uint8_t *name, size_t size, uint32_t seed, uint32_t position
    ) noexcept
