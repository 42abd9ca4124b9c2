from libc.stdint cimport int32_t, uint32_t, uint64_t

cdef extern from "balance.h" nogil:
    enum: RL_BALANCE_BITS
    ctypedef struct rl_balance_point:
        pass
    ctypedef struct rl_balance_node:
        uint64_t weight
        uint32_t have
        uint32_t position
    ctypedef struct rl_balance_edit:
        uint64_t token
        uint32_t owner
        int32_t sign
    ctypedef struct rl_balance:
        rl_balance_node *nodes
        uint32_t point_count
        uint64_t points_max
        rl_balance_edit *edits
        size_t edit_count
        size_t node_count
        uint32_t point_room
        size_t range_room
        size_t edit_room
    int rl_balance_init(rl_balance *balance, size_t node_count, uint64_t points_max) noexcept
    int rl_balance_load(
        rl_balance *balance, const uint64_t *tokens, const uint32_t *owners, size_t count
    ) noexcept
    int rl_balance_insert(rl_balance *balance, uint32_t position) noexcept
    void rl_balance_delete(rl_balance *balance, uint32_t node) noexcept
    uint32_t rl_balance_id(const rl_balance *balance, uint32_t position) noexcept
    void rl_balance_ask(
        rl_balance *balance, uint32_t node, uint64_t weight, uint32_t count
    ) noexcept
    int rl_balance_change(rl_balance *balance, uint32_t node, uint64_t offset) noexcept
    void rl_balance_net_edits(rl_balance *balance) noexcept
    void rl_balance_store(
        const rl_balance *balance, uint64_t *tokens, uint32_t *haves, size_t position_count
    ) noexcept
    void rl_balance_free(rl_balance *balance) noexcept
