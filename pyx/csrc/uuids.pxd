from libc.stdint cimport uint8_t
from csrc.hash cimport rl_span

cdef extern from "uuids.h" nogil:
    enum: RL_UUID_BYTES
    enum: RL_UUID_CHARACTERS
    size_t rl_uuids_convert(
        const rl_span *spans, const uint8_t *skipped, size_t count, bint from_text, bint as_text,
        uint8_t *out
    ) noexcept
