from cpython.object cimport PyTypeObject
from libc.stdint cimport uint32_t, uintptr_t
from csrc.keys cimport rl_hashing, rl_keys, rl_scratch

cdef extern from "direct.h":
    const char *RL_COLUMN_CALLS_CAPSULE
    const char *RL_TABLE_CALLS_CAPSULE
    ctypedef struct rl_column_calls:
        object (*open)(object keys, const rl_keys **view)
        bint (*has_ints)(object column) except -1
        bint (*overlaps)(object column, uintptr_t address, size_t nbytes) except -1
        size_t (*hashes)(
            const rl_keys *keys, size_t lo, size_t count, const rl_hashing *how, rl_scratch *scratch
        ) noexcept nogil
    ctypedef struct rl_table_calls:
        PyTypeObject *type
        bint (*owners)(
            object table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi,
            rl_scratch *scratch,
        ) noexcept
        int (*replicas)(
            object table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi, size_t width,
            rl_scratch *scratch,
        ) except -1
        object (*name)(object table, uint32_t position)
    object rl_decimal(uint32_t number)
    enum: RL_FEW_TEXTS_MAX
    ctypedef struct rl_few_texts:
        rl_keys keys
    bint rl_few_texts_init(rl_few_texts *few, object keys, const rl_column_calls *columns) noexcept
