from libc.stdint cimport uint32_t, uint64_t

cdef extern from "base.h" nogil:
    uint32_t rl_load32(const void *p) noexcept
    void rl_store32(void *p, uint32_t x) noexcept
    uint64_t rl_load64(const void *p) noexcept
    void rl_store64(void *p, uint64_t x) noexcept
