# The C API for Cython: `cimport ringleader.capi as rl`. include/ringleader.h explains each
# function. Add `ringleader.get_include()` to the include_dirs of the extension, and call
# `rl.import_ringleader()` at the top of the module.

from libc.stdint cimport int64_t, uint32_t, uint64_t

cdef extern from "ringleader.h":
    ctypedef struct rl_snapshot:
        pass

    int import_ringleader() except -1
    rl_snapshot *acquire "ringleader->acquire"(object locator) except NULL
    tuple names "ringleader->names"(const rl_snapshot *snapshot)

cdef extern from "ringleader.h" nogil:
    void retain "ringleader->retain"(rl_snapshot *snapshot) noexcept
    void release "ringleader->release"(rl_snapshot *snapshot) noexcept
    uint32_t node_count "ringleader->node_count"(const rl_snapshot *snapshot) noexcept

    uint32_t owner_u64 "ringleader->owner_u64"(const rl_snapshot *snapshot, uint64_t key) noexcept
    uint32_t owner_i64 "ringleader->owner_i64"(const rl_snapshot *snapshot, int64_t key) noexcept
    uint32_t owner_bytes "ringleader->owner_bytes"(
        const rl_snapshot *snapshot, const void *key, size_t size
    ) noexcept

    void owners_u64 "ringleader->owners_u64"(
        const rl_snapshot *snapshot, const uint64_t *keys, size_t count, uint32_t *out
    ) noexcept
    void owners_i64 "ringleader->owners_i64"(
        const rl_snapshot *snapshot, const int64_t *keys, size_t count, uint32_t *out
    ) noexcept
    void owners_bytes "ringleader->owners_bytes"(
        const rl_snapshot *snapshot, const char *const *keys, const size_t *sizes, size_t count,
        uint32_t *out
    ) noexcept

    size_t replicas_u64 "ringleader->replicas_u64"(
        const rl_snapshot *snapshot, uint64_t key, size_t wanted, uint32_t *out
    ) noexcept
    size_t replicas_i64 "ringleader->replicas_i64"(
        const rl_snapshot *snapshot, int64_t key, size_t wanted, uint32_t *out
    ) noexcept
    size_t replicas_bytes "ringleader->replicas_bytes"(
        const rl_snapshot *snapshot, const void *key, size_t size, size_t wanted, uint32_t *out
    ) noexcept
