from libc.stdint cimport uint8_t, uint32_t

cdef extern from "murmur2.h" nogil:
    const uint32_t RL_KAFKA_SEED
    uint32_t rl_murmur2(const uint8_t *data, size_t size, uint32_t seed) noexcept
