from libc.stddef cimport ptrdiff_t
from libc.stdint cimport uint8_t, uint64_t
from csrc.hash cimport rl_hasher, rl_span

cdef extern from "keys.h" nogil:
    enum: RL_BLOCK_KEYS
    enum: RL_KEYS_OK
    enum: RL_KEYS_PYTHON_ERROR
    enum: RL_KEYS_NULL
    enum: RL_KEYS_SURROGATE
    enum: RL_KEYS_NO_MEMORY
    enum: RL_KEYS_CORRUPT
    const char *RL_KEYS_CAPSULE
    ctypedef struct rl_scratch:
        uint8_t *bytes
        size_t capacity
        int error
        size_t error_index
    ctypedef struct rl_byte_table:
        const uint8_t *bytes
    ctypedef struct rl_hashing:
        const rl_hasher *hasher
        uint64_t *out
        rl_byte_table table
        rl_span *room
    ctypedef struct rl_keys:
        size_t count
        int is_words
        int needs_gil
        const uint64_t *(*words)(
            const rl_keys *keys, size_t lo, size_t count, uint64_t *buffer, rl_scratch *scratch
        ) noexcept nogil
        size_t (*spans)(
            const rl_keys *keys, size_t lo, size_t count, rl_span *out, rl_scratch *scratch
        ) noexcept nogil
        size_t (*hashes)(
            const rl_keys *keys, size_t lo, size_t count, const rl_hashing *how, rl_scratch *scratch
        ) noexcept nogil
    size_t rl_hashes_by_spans(
        const rl_keys *keys, size_t lo, size_t count, const rl_hashing *how, rl_scratch *scratch
    ) noexcept
    void rl_scratch_free(rl_scratch *scratch) noexcept

cdef extern from "keys.h" nogil:
    ctypedef struct rl_strided:
        rl_keys keys
        const uint8_t *data
        ptrdiff_t stride
        size_t width
        int is_signed
    void rl_strided_init_ints(
        rl_strided *items, const void *data, size_t count, ptrdiff_t stride, size_t width,
        int is_signed, int is_swapped,
    ) noexcept
    void rl_strided_init_bytes(
        rl_strided *items, const void *data, size_t count, ptrdiff_t stride, size_t width
    ) noexcept
    void rl_strided_init_whole(
        rl_strided *items, const void *data, size_t count, ptrdiff_t stride, size_t width
    ) noexcept
    void rl_strided_init_text(
        rl_strided *items, const void *data, size_t count, ptrdiff_t stride, size_t width,
        int is_swapped,
    ) noexcept
