from libc.stdint cimport int64_t, uint8_t, uint32_t

cdef extern from "routes.h" nogil:
    enum: RL_SIDE_OLD, RL_SIDE_NEW, RL_NODE_DOWN, RL_NODE_LIVE
    ctypedef struct rl_side:
        const uint32_t *rows
        size_t width
        const uint32_t *ids
    ctypedef struct rl_routes:
        rl_side before
        rl_side after
        const uint32_t *labels
        const uint8_t *sides
        const uint32_t *switches
        const int64_t *states
    uint32_t rl_routes_greatest(const uint32_t *values, size_t count) noexcept
    void rl_routes_fill(rl_routes routes, size_t count, size_t width, uint32_t *out) noexcept
