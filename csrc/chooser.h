/* Replica policies: choosing a key's replicas from the nodes, in the order in which it meets them.
 *
 * A rule puts each node into at most one group, and says how many replicas each group takes. A group
 * takes one node at a time: the first one met among those of the least *cost*. The cost of a node is
 * the pair (replicas in its datacenter, replicas in its zone), and a spread only caps these two:
 *
 *     spread      node    zone    dc      even-zone   even-dc
 *     caps        0, 0    0, 1    1, 1    0, none     none, none
 *
 * The least cost follows from the zones that have nodes left, so a search ends at its first match.
 * The replicas are listed in the order met. Handoffs are further rounds among the remaining nodes.
 *
 * Excluded nodes must be missing from the sizes of their zones. They must also be missing from the
 * order, unless the chooser leaves them out. The caller owns every buffer. */
#ifndef RL_CHOOSER_H
#define RL_CHOOSER_H

#include "placer.h"
#include "ring.h"

#define RL_REPLICAS_MAX 255
#define RL_NO_GROUP UINT32_MAX

/* Datacenters are numbered in the order of their groups, and zones in that of their datacenters. */
typedef struct rl_place {
    uint32_t group; /* or RL_NO_GROUP; then the other two are 0 */
    uint32_t dc;
    uint32_t zone;
} rl_place;

typedef struct rl_rule {
    size_t node_count, zone_count, dc_count, group_count;
    uint32_t dc_cap, zone_cap;   /* RL_REPLICAS_MAX is no cap */
    const rl_place *places;      /* [node_count] by position */
    const uint32_t *dc_starts;   /* [group_count + 1] the first datacenter of each group */
    const uint32_t *zone_starts; /* [dc_count + 1] the first zone of each datacenter */
    const uint32_t *sizes;       /* [zone_count] the nodes of each zone that an order has */
    const uint32_t *wanted;      /* [group_count]; Invariant: their sum <= RL_REPLICAS_MAX */
    /* rl_rule_plan() sets these two. The costs of the replicas are the same for all keys, because
     * the order only decides between nodes of equal cost. */
    size_t total;                    /* the replicas that the groups have nodes for */
    uint32_t turns[RL_REPLICAS_MAX]; /* [total] group << 16 | cost, ascending */
} rl_rule;

/* The nodes in the order in which one key meets them. A node may come again. */
typedef struct rl_order {
    const rl_ring_view *view; /* NULL for a placer */
    size_t start;             /* the key's point on the ring */
    /* A placer is asked for twice as many nodes whenever the known ones do not suffice. */
    const rl_placer *placer;
    uint64_t hash;
    const rl_span *span;   /* the key, if the placer has span functions */
    const uint32_t *known; /* [known_count] the first nodes */
    size_t known_count;    /* Invariant: >= 1 */
    size_t met_max;        /* the most nodes that the placer can be asked for */
    uint32_t *room;        /* [met_max] */
    uint64_t *seen;        /* as in rl_placer.replicas */
} rl_order;

/* What a datacenter or a zone has given so far. */
typedef struct rl_tally {
    uint32_t taken;  /* its nodes in all rounds */
    uint32_t cursor; /* Invariant: the order has no node of the zone that is left before this step */
} rl_tally;

/* The working memory of one thread. Choosing replicas leaves its bits and costs as they were. */
typedef struct rl_chooser {
    const rl_rule *rule;
    uint64_t *taken;      /* a bit for every position */
    uint16_t *zone_costs; /* [zone_count] bits 0 to 7 of a cost in this round */
    uint16_t *dc_costs;   /* [dc_count] its bits 8 to 15 */
    rl_tally *zones;      /* [zone_count] */
    rl_tally *dcs;        /* [dc_count] */
} rl_chooser;

size_t rl_chooser_bytes(const rl_rule *rule);

/* memory: rl_chooser_bytes(), aligned to 8. It need not be initialised. */
rl_chooser rl_chooser_in(void *memory, const rl_rule *rule);

/* Pass over the positions whose bits are set, as if they were taken. */
void rl_chooser_leave_out(const rl_chooser *chooser, const uint64_t *excluded);

/* Call this before using `zones` and `dcs`. The replicas of a key do not need them, and so do not
 * pay for clearing them in a fleet with thousands of zones. */
void rl_chooser_clear_tallies(const rl_chooser *chooser);

/* Complete a rule, and use up a chooser of it. */
void rl_rule_plan(rl_rule *rule, const rl_chooser *chooser);

/* row[0..total) = the key's replicas. Returns 0, or -1 if the order lacks a node that the rule
 * counts on. The chooser is then used up. */
int rl_choose_replicas(const rl_chooser *chooser, rl_order *order, uint32_t *row);

/* out[0..*count) = the first `limit` handoffs after the replicas `row`, or all if there are fewer.
 * Returns as above, and always uses the chooser up. Cost: O(nodes * zones) at most. */
int rl_choose_handoffs(const rl_chooser *chooser, rl_order *order, const uint32_t *row,
                       size_t limit, uint32_t *out, size_t *count);

#endif
