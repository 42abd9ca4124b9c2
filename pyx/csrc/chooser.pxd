from libc.stdint cimport uint32_t, uint64_t
from csrc.hash cimport rl_span
from csrc.placer cimport rl_placer
from csrc.ring cimport rl_ring_view

cdef extern from "chooser.h" nogil:
    enum: RL_REPLICAS_MAX
    uint32_t RL_NO_GROUP
    ctypedef struct rl_place:
        uint32_t group
        uint32_t dc
        uint32_t zone
    ctypedef struct rl_rule:
        size_t node_count
        size_t zone_count
        size_t dc_count
        size_t group_count
        size_t total
        uint32_t dc_cap
        uint32_t zone_cap
        const rl_place *places
        const uint32_t *dc_starts
        const uint32_t *zone_starts
        const uint32_t *sizes
        const uint32_t *wanted
    ctypedef struct rl_order:
        const rl_ring_view *view
        size_t start
        const rl_placer *placer
        uint64_t hash
        const rl_span *span
        const uint32_t *known
        size_t known_count
        size_t met_max
        uint32_t *room
        uint64_t *seen
    ctypedef struct rl_chooser:
        const rl_rule *rule
    size_t rl_chooser_bytes(const rl_rule *rule) noexcept
    rl_chooser rl_chooser_in(void *memory, const rl_rule *rule) noexcept
    void rl_chooser_leave_out(const rl_chooser *chooser, const uint64_t *excluded) noexcept
    void rl_rule_plan(rl_rule *rule, const rl_chooser *chooser) noexcept
    int rl_choose_replicas(const rl_chooser *chooser, rl_order *order, uint32_t *row) noexcept
    int rl_choose_handoffs(
        const rl_chooser *chooser, rl_order *order, const uint32_t *row, size_t limit,
        uint32_t *out, size_t *count
    ) noexcept
