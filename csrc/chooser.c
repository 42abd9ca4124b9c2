#include "chooser.h"

#define NOBODY UINT64_MAX

static size_t taken_words(const rl_rule *rule) { return rule->node_count / 64 + 1; }

size_t rl_chooser_bytes(const rl_rule *rule) {
    return taken_words(rule) * sizeof(uint64_t) +
           (rule->zone_count + rule->dc_count) * (sizeof(uint16_t) + sizeof(rl_tally));
}

rl_chooser rl_chooser_in(void *memory, const rl_rule *rule) {
    const size_t places = rule->zone_count + rule->dc_count;
    rl_chooser chooser = {.rule = rule, .zones = memory};
    chooser.dcs = chooser.zones + rule->zone_count;
    chooser.taken = (uint64_t *)(chooser.zones + places);
    chooser.zone_costs = (uint16_t *)(chooser.taken + taken_words(rule));
    chooser.dc_costs = chooser.zone_costs + rule->zone_count;
    memset(chooser.taken, 0, taken_words(rule) * sizeof(uint64_t) + places * sizeof(uint16_t));
    return chooser;
}

void rl_chooser_leave_out(const rl_chooser *chooser, const uint64_t *excluded) {
    memcpy(chooser->taken, excluded, taken_words(chooser->rule) * sizeof(uint64_t));
}

void rl_chooser_clear_tallies(const rl_chooser *chooser) {
    const rl_rule *rule = chooser->rule;
    memset(chooser->zones, 0, (rule->zone_count + rule->dc_count) * sizeof(rl_tally));
}

/* --- the order ------------------------------------------------------------------------------ */

/* Make the placer's node at `step` known. Returns 0 if it has no more. */
static RL_NOINLINE int widen(rl_order *order, size_t step) {
    const rl_placer *placer = order->placer;
    if (step >= order->met_max) return 0;
    const size_t width = 2 * step < order->met_max ? 2 * step : order->met_max;
    if (placer->span_replicas != NULL) {
        placer->span_replicas(placer, order->span, 1, width, order->room, order->seen);
    } else {
        placer->replicas(placer, &order->hash, 1, width, order->room, order->seen);
    }
    order->known = order->room;
    order->known_count = width;
    return 1;
}

/* --- costs ---------------------------------------------------------------------------------- */

/* Of a group's zones that have nodes left, the cheapest one with the earliest cursor. */
typedef struct cheapest {
    uint64_t cost_and_cursor; /* UINT64_MAX if no zone has nodes left */
    uint32_t dc, zone;
} cheapest;

/* So few zones are all compared, because a branch on the key would cost more. */
enum { FEW_ZONES = 8 };

RL_INLINE cheapest cheapest_of(const rl_chooser *chooser, uint32_t group) {
    const rl_rule *rule = chooser->rule;
    uint64_t least = UINT64_MAX, where = 0;
    for (uint32_t dc = rule->dc_starts[group]; dc < rule->dc_starts[group + 1] && least; dc++) {
        const uint32_t end = rule->zone_starts[dc + 1];
        for (uint32_t zone = rule->zone_starts[dc]; zone < end; zone++) {
            const rl_tally tally = chooser->zones[zone];
            const uint64_t if_empty = 0 - (uint64_t)(tally.taken == rule->sizes[zone]);
            const uint64_t cost = chooser->dc_costs[dc] | chooser->zone_costs[zone];
            const uint64_t own = cost << 32 | tally.cursor | if_empty;
            where ^= (where ^ ((uint64_t)dc << 32 | zone)) & (0 - (uint64_t)(own < least));
            least = own < least ? own : least;
            /* No zone of this datacenter can be cheaper or earlier than one that is untouched. */
            if (end - zone > FEW_ZONES && (tally.cursor | tally.taken | if_empty) == 0) break;
        }
    }
    return (cheapest){least, (uint32_t)(where >> 32), (uint32_t)where};
}

RL_INLINE void raise_costs(const rl_chooser *chooser, uint32_t dc, uint32_t zone) {
    const uint32_t dc_cap = chooser->rule->dc_cap << 8, zone_cap = chooser->rule->zone_cap;
    chooser->dc_costs[dc] += (uint16_t)((chooser->dc_costs[dc] < dc_cap) << 8);
    chooser->zone_costs[zone] += chooser->zone_costs[zone] < zone_cap;
}

RL_INLINE void clear_costs(const rl_chooser *chooser, uint32_t position) {
    const rl_place place = chooser->rule->places[position];
    chooser->dc_costs[place.dc] = chooser->zone_costs[place.zone] = 0;
}

void rl_rule_plan(rl_rule *rule, const rl_chooser *chooser) {
    rl_chooser_clear_tallies(chooser);
    rule->total = 0;
    for (uint32_t group = 0; group < rule->group_count; group++) {
        for (uint32_t turn = 0; turn < rule->wanted[group]; turn++) {
            const cheapest best = cheapest_of(chooser, group);
            if (best.cost_and_cursor == UINT64_MAX) break;
            rule->turns[rule->total++] = group << 16 | (uint32_t)(best.cost_and_cursor >> 32);
            raise_costs(chooser, best.dc, best.zone);
            chooser->zones[best.zone].taken++;
        }
    }
}

/* --- rounds --------------------------------------------------------------------------------- */

/* Whether the node is left, and has the group and the cost of `turn`. */
RL_INLINE uint32_t fits(const rl_chooser *chooser, uint32_t position, uint32_t turn) {
    const rl_place place = chooser->rule->places[position];
    const uint32_t cost = chooser->dc_costs[place.dc] | chooser->zone_costs[place.zone];
    const uint32_t is_taken = chooser->taken[position / 64] >> position % 64 & 1;
    return (((place.group << 16 | cost) ^ turn) | is_taken) == 0;
}

/* The first step from `step` on at which a node of the ring fits, or one behind the last. It looks
 * at several points at once, because a mispredicted branch costs more than they do. */
RL_INLINE size_t skip_ahead(const rl_chooser *chooser, const rl_order *order, uint32_t turn,
                            size_t step) {
    enum { POINTS = 8 }; /* at most RL_OWNERS_PAD */
    const rl_ring *ring = order->view->ring;
    for (; step < ring->count; step += POINTS) {
        const size_t point = order->start + step;
        const uint32_t *ids = ring->owners + (point < ring->count ? point : point - ring->count);
        size_t first = POINTS;
        for (size_t at = POINTS; at-- > 0;)
            first = fits(chooser, order->view->ranks[ids[at]], turn) ? at : first;
        if (first < POINTS) return step + first;
    }
    return step;
}

/* Take the first node from `step` on that fits. Returns step << 32 | position, or NOBODY. */
RL_INLINE uint64_t take(const rl_chooser *chooser, rl_order *order, uint32_t turn, size_t step,
                        const int is_ring) {
    const rl_ring *ring = is_ring ? order->view->ring : NULL;
    uint32_t position;
    for (;; step++) {
        if (is_ring) {
            size_t point = order->start + step;
            if (RL_UNLIKELY(point >= ring->count)) {
                if (step >= ring->count) return NOBODY;
                point -= ring->count;
            }
            position = order->view->ranks[ring->owners[point]];
        } else {
            if (RL_UNLIKELY(step >= order->known_count) && !widen(order, step)) return NOBODY;
            position = order->known[step];
        }
        if (fits(chooser, position, turn)) break;
    }
    const rl_place place = chooser->rule->places[position];
    chooser->taken[position / 64] |= (uint64_t)1 << position % 64;
    raise_costs(chooser, place.dc, place.zone);
    return (uint64_t)step << 32 | position;
}

/* Put `one` into the ascending chosen[0..count), without a branch. */
RL_INLINE void insert(uint64_t *chosen, size_t count, uint64_t one) {
    for (size_t at = 0; at < count; at++) {
        const uint64_t other = chosen[at];
        chosen[at] = other < one ? other : one;
        one = other < one ? one : other;
    }
    chosen[count] = one;
}

RL_INLINE int replicas(const rl_chooser chooser, rl_order *order, uint32_t *row, const int is_ring) {
    const rl_rule *rule = chooser.rule;
    uint64_t chosen[RL_REPLICAS_MAX];
    size_t step = 0;
    for (size_t at = 0; at < rule->total; at++) {
        /* Costs only rise, so a search for the same cost goes on behind the last one. */
        if (at > 0 && rule->turns[at] != rule->turns[at - 1]) step = 0;
        const uint64_t one = take(&chooser, order, rule->turns[at], step, is_ring);
        if (one == NOBODY) return -1;
        insert(chosen, at, one);
        step = (size_t)(one >> 32) + 1;
    }
    for (size_t at = 0; at < rule->total; at++) {
        const uint32_t position = row[at] = (uint32_t)chosen[at];
        clear_costs(&chooser, position);
        chooser.taken[position / 64] ^= (uint64_t)1 << position % 64;
    }
    return 0;
}

int rl_choose_replicas(const rl_chooser *chooser, rl_order *order, uint32_t *row) {
    if (order->view != NULL) return replicas(*chooser, order, row, 1);
    return replicas(*chooser, order, row, 0);
}

/* chosen[] = the next round of handoffs as `take` returns them, ascending. Returns its size, or -1.
 * The costs now depend on the key, because its earlier rounds may have emptied a zone. */
RL_INLINE int next_round(const rl_chooser chooser, rl_order *order, uint64_t *chosen,
                         const int is_ring) {
    const rl_rule *rule = chooser.rule;
    int count = 0;
    for (uint32_t group = 0; group < rule->group_count; group++) {
        for (uint32_t turn = 0; turn < rule->wanted[group]; turn++) {
            const cheapest best = cheapest_of(&chooser, group);
            if (best.cost_and_cursor == UINT64_MAX) break;
            const uint32_t wanted = group << 16 | (uint32_t)(best.cost_and_cursor >> 32);
            size_t step = (uint32_t)best.cost_and_cursor;
            if (is_ring) step = skip_ahead(&chooser, order, wanted, step);
            const uint64_t one = take(&chooser, order, wanted, step, is_ring);
            if (one == NOBODY) return -1;
            /* So no search passes a step twice for the same zone, and all rounds stay linear. */
            rl_tally *own = &chooser.zones[rule->places[(uint32_t)one].zone];
            own->cursor = chooser.zones[best.zone].cursor = (uint32_t)(one >> 32) + 1;
            own->taken++;
            insert(chosen, (size_t)count++, one);
        }
    }
    return count;
}

int rl_choose_handoffs(const rl_chooser *chooser, rl_order *order, const uint32_t *row,
                       size_t limit, uint32_t *out, size_t *count) {
    uint64_t chosen[RL_REPLICAS_MAX];
    rl_chooser_clear_tallies(chooser);
    for (size_t at = 0; at < chooser->rule->total; at++) {
        chooser->taken[row[at] / 64] |= (uint64_t)1 << row[at] % 64;
        chooser->zones[chooser->rule->places[row[at]].zone].taken++;
    }
    for (*count = 0; *count < limit;) {
        const int size = order->view != NULL ? next_round(*chooser, order, chosen, 1)
                                             : next_round(*chooser, order, chosen, 0);
        if (size <= 0) return size;
        for (int at = 0; at < size && *count < limit; at++)
            clear_costs(chooser, out[(*count)++] = (uint32_t)chosen[at]);
    }
    return 0;
}
