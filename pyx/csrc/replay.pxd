from libc.stdint cimport uint32_t, uint64_t, uint8_t
from csrc.log cimport rl_log

cdef extern from "replay.h" nogil:
    ctypedef struct rl_replay:
        uint32_t kind_and_group
        uint32_t tag
        uint64_t sequence_max
        const uint8_t *state
        size_t state_bytes
        size_t at
        uint64_t sequence
        size_t batch_at
        uint64_t written_from
        const uint8_t *last_state
    void rl_replay_blocks(rl_log *log, const uint8_t *data, size_t size, rl_replay *replay) noexcept
