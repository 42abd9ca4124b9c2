from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef extern from "shuffle.h" nogil:
    ctypedef struct rl_shuffle:
        const uint64_t *salts
        const double *weights
        const double *bounds
        const uint32_t *positions
        const uint32_t *starts
        size_t zone_count
    size_t rl_shuffle_room_bytes(const rl_shuffle *state, size_t size, size_t count) noexcept
    void rl_shuffle_subsets(
        const rl_shuffle *state, const uint64_t *tenants, size_t count, size_t size, uint32_t *out,
        void *room
    ) noexcept
    void rl_shuffle_entries(
        const rl_shuffle *state, uint64_t tenant, size_t size, uint32_t *entries, void *room
    ) noexcept
    uint32_t rl_shuffle_owner(
        const rl_shuffle *state, uint64_t tenant, uint64_t key, const uint32_t *entries, size_t size
    ) noexcept
    uint64_t rl_shuffle_draw(
        const rl_shuffle *state, uint64_t tenant, uint64_t key, uint32_t entry
    ) noexcept
    void rl_shuffle_owners(
        const rl_shuffle *state, const uint64_t *tenants, const uint64_t *keys, size_t count,
        size_t size, const uint8_t *excluded, uint32_t *out, void *room
    ) noexcept
    void rl_shuffle_overlaps(
        const uint32_t *subsets, size_t size, size_t lo, size_t hi, const uint32_t *members,
        const uint64_t *starts, uint32_t *shared, uint64_t *at_least
    ) noexcept
