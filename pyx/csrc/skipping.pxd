from libc.stdint cimport uint32_t, uint64_t
from csrc.placer cimport rl_placer

cdef extern from "skipping.h" nogil:
    ctypedef struct rl_skipping:
        rl_placer placer
        int rehashes
        void *(*borrow_spare)(const rl_skipping *state) noexcept nogil
        void (*return_spare)(const rl_skipping *state) noexcept nogil
        void *context
    void rl_skipping_init(rl_skipping *state) noexcept
    size_t rl_skipping_room_bytes(const rl_skipping *state) noexcept
    void rl_skipping_tabulate(
        rl_skipping *state, uint32_t power, size_t width, uint32_t *rows, uint64_t *seen
    ) noexcept
