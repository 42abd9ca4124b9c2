from libc.stdint cimport uint8_t, uint64_t
from csrc.hash cimport rl_hasher, rl_span

cdef extern from "pykey.h":
    ctypedef struct rl_key_room:
        uint8_t small[256]
        uint8_t *heap
    void rl_pykey_init(object type_error, object range_error, object text_error) noexcept
    int rl_key_span(object key, Py_ssize_t position, rl_span *span, rl_key_room *room) except -1
    bint rl_key_read_int64(object key, uint64_t *word) noexcept
    void rl_key_release(rl_key_room *room) noexcept
    uint64_t rl_key_hash(const rl_hasher *hasher, object key) except? 0
