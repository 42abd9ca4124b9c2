#include "shuffle.h"

#include "mix.h"
#include "rendezvous.h"

/* Rows often repeat their tenant. So a call remembers subsets, in about so many cells. */
enum { CACHED_CELLS = 1 << 16 };

typedef struct contender {
    double time;
    uint64_t draw;
    uint32_t entry, position;
} contender;

typedef struct workspace {
    size_t size, rounds, slot_count;
    contender *firsts; /* [entries] at each zone's start, its first `rounds` entries */
    contender *chosen; /* [size] */
    uint64_t *tenants; /* [slot_count] whose subset a slot has */
    uint32_t *subsets; /* [slot_count][size] entries; an empty slot begins with NO_NODE */
} workspace;

RL_INLINE int is_before(const contender *a, const contender *b) {
    if (a->time != b->time) return a->time < b->time;
    return a->draw != b->draw ? a->draw < b->draw : a->position > b->position;
}

/* Put `one` into the sorted list[0..count), which keeps its first `most`. Returns the new count. */
RL_INLINE size_t keep(contender *list, size_t count, size_t most, contender one) {
    if (count == most && !is_before(&one, list + count - 1)) return count;
    count += count < most;
    size_t at = count - 1;
    for (; at > 0 && is_before(&one, list + at - 1); at--) list[at] = list[at - 1];
    list[at] = one;
    return count;
}

static void rank_zone(const rl_shuffle *state, uint64_t tenant, size_t zone, size_t most,
                      contender *list) {
    size_t count = 0;
    uint64_t draw_max = UINT64_MAX; /* with equal weights, of the last in a full list */
    for (uint32_t entry = state->starts[zone]; entry < state->starts[zone + 1]; entry++) {
        const uint64_t draw = rl_mix(tenant, state->salts[entry]);
        if (draw > draw_max) continue;
        contender one = {0, draw, entry, state->positions[entry]};
        if (state->weights != NULL) {
            const double half = (double)(int64_t)(draw >> 1);
            if (count == most && (half + half) * state->bounds[entry] > list[most - 1].time)
                continue;
            one.time = rl_rendezvous_exponential(draw) / state->weights[entry];
        }
        count = keep(list, count, most, one);
        if (count == most && state->weights == NULL) draw_max = list[most - 1].draw;
    }
}

static void choose(const rl_shuffle *state, const workspace *work, uint64_t tenant,
                   uint32_t *entries) {
    const uint32_t *starts = state->starts;
    for (size_t zone = 0; zone < state->zone_count; zone++)
        rank_zone(state, tenant, zone, work->rounds, work->firsts + starts[zone]);
    for (size_t round = 0, taken = 0; taken < work->size; round++) {
        size_t count = 0;
        for (size_t zone = 0; zone < state->zone_count; zone++)
            if (round < starts[zone + 1] - starts[zone])
                count = keep(work->chosen, count, work->size - taken,
                             work->firsts[starts[zone] + round]);
        for (size_t i = 0; i < count; i++) entries[taken++] = work->chosen[i].entry;
    }
}

/* A power of two. */
static size_t slots_for(size_t size, size_t count) {
    size_t slots = 1;
    while (slots < count && 2 * slots * size <= CACHED_CELLS) slots *= 2;
    return slots;
}

size_t rl_shuffle_room_bytes(const rl_shuffle *state, size_t size, size_t count) {
    return (state->starts[state->zone_count] + size) * sizeof(contender) +
           slots_for(size, count) * (sizeof(uint64_t) + size * sizeof(uint32_t));
}

static workspace workspace_in(void *room, const rl_shuffle *state, size_t size, size_t count) {
    workspace work = {size, 0, slots_for(size, count), room, NULL, NULL, NULL};
    work.chosen = work.firsts + state->starts[state->zone_count];
    work.tenants = (uint64_t *)(work.chosen + size);
    work.subsets = (uint32_t *)(work.tenants + work.slot_count);
    for (size_t slot = 0; slot < work.slot_count; slot++)
        work.subsets[slot * size] = RL_SHUFFLE_NO_NODE;
    for (size_t taken = 0; taken < size; work.rounds++)
        for (size_t zone = 0; zone < state->zone_count; zone++)
            taken += work.rounds < state->starts[zone + 1] - state->starts[zone];
    return work;
}

/* The entries of a subset. They stay until the next call. */
RL_INLINE const uint32_t *subset_of(const rl_shuffle *state, const workspace *work,
                                    uint64_t tenant) {
    const size_t slot = (size_t)tenant & (work->slot_count - 1);
    uint32_t *entries = work->subsets + slot * work->size;
    if (entries[0] == RL_SHUFFLE_NO_NODE || work->tenants[slot] != tenant) {
        work->tenants[slot] = tenant;
        choose(state, work, tenant, entries);
    }
    return entries;
}

void rl_shuffle_subsets(const rl_shuffle *state, const uint64_t *tenants, size_t count, size_t size,
                        uint32_t *out, void *room) {
    const workspace work = workspace_in(room, state, size, count);
    for (size_t i = 0; i < count; i++) {
        const uint32_t *entries = subset_of(state, &work, tenants[i]);
        for (size_t r = 0; r < size; r++) out[i * size + r] = state->positions[entries[r]];
    }
}

void rl_shuffle_entries(const rl_shuffle *state, uint64_t tenant, size_t size, uint32_t *entries,
                        void *room) {
    const workspace work = workspace_in(room, state, size, 1);
    choose(state, &work, tenant, entries);
}

RL_INLINE uint64_t tenants_hash(uint64_t tenant, uint64_t key) {
    return key ^ rl_placer_rehash(tenant, 1);
}

uint64_t rl_shuffle_draw(const rl_shuffle *state, uint64_t tenant, uint64_t key, uint32_t entry) {
    return rl_mix(tenants_hash(tenant, key), state->salts[entry]);
}

RL_INLINE uint32_t owner_among(const rl_shuffle *state, uint64_t hash, const uint32_t *entries,
                               size_t size, const uint8_t *excluded) {
    uint64_t least = UINT64_MAX;
    uint32_t owner = RL_SHUFFLE_NO_NODE;
    for (size_t r = 0; r < size; r++) {
        const uint32_t position = state->positions[entries[r]];
        if (excluded != NULL && excluded[position]) continue;
        const uint64_t draw = rl_mix(hash, state->salts[entries[r]]);
        if (RL_UNLIKELY(draw == least)) {
            if (owner == RL_SHUFFLE_NO_NODE || position > owner) owner = position;
            continue;
        }
        owner = draw < least ? position : owner;
        least = draw < least ? draw : least;
    }
    return owner;
}

uint32_t rl_shuffle_owner(const rl_shuffle *state, uint64_t tenant, uint64_t key,
                          const uint32_t *entries, size_t size) {
    return owner_among(state, tenants_hash(tenant, key), entries, size, NULL);
}

void rl_shuffle_owners(const rl_shuffle *state, const uint64_t *tenants, const uint64_t *keys,
                       size_t count, size_t size, const uint8_t *excluded, uint32_t *out,
                       void *room) {
    const workspace work = workspace_in(room, state, size, count);
    for (size_t i = 0; i < count; i++) {
        const uint32_t *entries = subset_of(state, &work, tenants[i]);
        out[i] = owner_among(state, tenants_hash(tenants[i], keys[i]), entries, size, excluded);
    }
}

void rl_shuffle_overlaps(const uint32_t *subsets, size_t size, size_t lo, size_t hi,
                         const uint32_t *members, const uint64_t *starts, uint32_t *shared,
                         uint64_t *at_least) {
    for (size_t tenant = lo; tenant < hi; tenant++) {
        const uint32_t *subset = subsets + tenant * size;
        uint64_t firsts = 0; /* most pairs share one node, and a register counts them faster */
        /* The tenant is a member of each of its nodes, and so ends each list. */
        for (size_t r = 0; r < size; r++)
            for (const uint32_t *other = members + starts[subset[r]]; *other < tenant; other++) {
                const uint32_t count = ++shared[*other];
                if (RL_LIKELY(count == 1)) {
                    firsts++;
                } else {
                    at_least[count]++;
                }
            }
        at_least[1] += firsts;
        for (size_t r = 0; r < size; r++)
            for (const uint32_t *other = members + starts[subset[r]]; *other < tenant; other++)
                shared[*other] = 0;
    }
}
