#include "balance_circle.h"

#include <assert.h>

/* --- points --------------------------------------------------------------------------------- */

void rl_circle_measure(rl_balance *balance, uint32_t at) {
    point *points = balance->points;
    points[at].size = distance(points[points[at].prev].token, points[at].token);
    balance->nodes[points[at].owner].sizes[points[at].slot] = points[at].size;
}

static int reserve_slots(node *own, size_t room) {
    if (grow_room((void **)&own->points, sizeof *own->points, room) != 0) return -1;
    if (grow_room((void **)&own->sizes, sizeof *own->sizes, room) != 0) return -1;
    own->room = (uint32_t)room;
    return 0;
}

static int reserve_points(rl_balance *balance, uint64_t room) {
    if (room <= balance->point_room) return 0;
    if (room >= NONE) return -1;
    if (grow_room((void **)&balance->points, sizeof(point), (size_t)room) != 0) return -1;
    balance->point_room = (uint32_t)room;
    return 0;
}

/* Record that a point has been added (sign 1), or is about to be removed (-1). */
static void note(rl_balance *balance, uint32_t at, int32_t sign) {
    if (balance->edit_count == balance->edit_room) {
        const size_t room = 2 * balance->edit_room + 64;
        if (grow_room((void **)&balance->edits, sizeof *balance->edits, room) != 0) {
            balance->edits_lost = 1;
            return;
        }
        balance->edit_room = room;
    }
    const point *here = balance->points + at;
    balance->edits[balance->edit_count++] =
        (rl_balance_edit){here->token << SHIFT, here->owner, sign};
}

void rl_circle_move(rl_balance *balance, uint32_t at, uint64_t token) {
    if (balance->points[at].token == (token & MASK)) return;
    note(balance, at, -1);
    balance->points[at].token = token & MASK;
    note(balance, at, 1);
}

uint32_t rl_circle_insert(rl_balance *balance, uint32_t after, uint64_t token, uint32_t owner) {
    node *own = balance->nodes + owner;
    uint32_t at = balance->spare;
    if (own->have == own->room) {
        size_t room = own->room + own->room / 2 + (own->count ? own->count : 8);
        if (reserve_slots(own, room) != 0) return NONE;
    }
    if (at != NONE) {
        balance->spare = balance->points[at].next;
    } else {
        uint64_t room = balance->point_room;
        if (balance->point_end == room && reserve_points(balance, room + room / 2 + 64) != 0)
            return NONE;
        at = balance->point_end++;
    }
    point *new = balance->points + at;
    new->token = token & MASK;
    new->owner = owner;
    new->used = new->site = 0;
    if (after == NONE) {
        new->prev = new->next = at;
    } else {
        new->prev = after;
        new->next = balance->points[after].next;
        balance->points[new->next].prev = at;
        balance->points[after].next = at;
    }
    new->slot = own->have;
    own->points[own->have++] = at;
    balance->point_count++;
    note(balance, at, 1);
    return at;
}

void rl_circle_drop(rl_balance *balance, uint32_t at) {
    point *points = balance->points, *old = points + at;
    node *own = balance->nodes + old->owner;
    note(balance, at, -1);
    uint32_t last = own->points[--own->have];
    own->points[old->slot] = last;
    own->sizes[old->slot] = own->sizes[own->have];
    points[last].slot = old->slot;
    balance->point_count--;
    points[old->prev].next = old->next;
    points[old->next].prev = old->prev;
    old->next = balance->spare;
    balance->spare = at;
}

/* --- making and reading --------------------------------------------------------------------- */

int rl_balance_init(rl_balance *balance, size_t node_count, uint64_t points_max) {
    memset(balance, 0, sizeof *balance);
    balance->spare = NONE;
    balance->points_max = points_max;
    balance->nodes = (node *)calloc(node_count ? node_count : 1, sizeof *balance->nodes);
    if (balance->nodes == NULL) return -1;
    balance->node_count = node_count;
    for (size_t i = 0; i < node_count; i++) balance->nodes[i].position = (uint32_t)i;
    return 0;
}

void rl_balance_free(rl_balance *balance) {
    for (size_t i = 0; i < balance->node_count; i++) {
        free(balance->nodes[i].points);
        free(balance->nodes[i].sizes);
    }
    free(balance->nodes);
    free(balance->points);
    free(balance->ranges);
    free(balance->edits);
    memset(balance, 0, sizeof *balance);
    balance->spare = NONE;
}

int rl_balance_load(rl_balance *balance, const uint64_t *tokens, const uint32_t *owners,
                    size_t count) {
    if (reserve_points(balance, (uint64_t)count + count / 64 + 64) != 0) return -1;
    for (size_t i = 0; i < count; i++) balance->nodes[owners[i]].room++;
    for (size_t i = 0; i < balance->node_count; i++)
        if (reserve_slots(balance->nodes + i, balance->nodes[i].room) != 0) return -1;
    for (uint32_t i = 0, prev = (uint32_t)count - 1; i < count; prev = i++) {
        node *own = balance->nodes + owners[i];
        const uint64_t token = tokens[i] >> SHIFT, size = distance(tokens[prev] >> SHIFT, token);
        const uint32_t next = i + 1 < count ? i + 1 : 0;
        balance->points[i] = (point){token, size, owners[i], prev, next, own->have, 0, 0};
        own->sizes[own->have] = size;
        own->points[own->have++] = i;
        own->load += size;
    }
    balance->point_count = balance->point_end = (uint32_t)count;
    return 0;
}

int rl_balance_insert(rl_balance *balance, uint32_t position) {
    size_t id = 0;
    while (id < balance->node_count && balance->nodes[id].position != NONE) id++;
    if (id == balance->node_count) {
        if (grow_room((void **)&balance->nodes, sizeof(node), id + 1) != 0) return -1;
        memset(balance->nodes + id, 0, sizeof(node));
        balance->node_count++;
    }
    for (size_t i = 0; i < balance->node_count; i++) {
        node *own = balance->nodes + i;
        own->position += own->position != NONE && own->position >= position;
    }
    balance->nodes[id].position = position;
    return 0;
}

void rl_balance_delete(rl_balance *balance, uint32_t at) {
    node *gone = balance->nodes + at;
    const uint32_t position = gone->position;
    assert(gone->weight == 0 && gone->have == 0);
    free(gone->points);
    free(gone->sizes);
    memset(gone, 0, sizeof *gone);
    gone->position = NONE;
    for (size_t i = 0; i < balance->node_count; i++) {
        node *own = balance->nodes + i;
        own->position -= own->position != NONE && own->position > position;
    }
}

uint32_t rl_balance_id(const rl_balance *balance, uint32_t position) {
    uint32_t id = 0;
    while (balance->nodes[id].position != position) id++;
    return id;
}

void rl_balance_ask(rl_balance *balance, uint32_t at, uint64_t weight, uint32_t count) {
    assert((weight == 0) == (count == 0));
    balance->weight += weight - balance->nodes[at].weight;
    if (at >= balance->asked_end) balance->asked_end = (size_t)at + 1;
    balance->nodes[at].weight = weight;
    balance->nodes[at].count = count;
}

void rl_balance_store(const rl_balance *balance, uint64_t *tokens, uint32_t *haves,
                      size_t position_count) {
    const point *points = balance->points;
    const node *nodes = balance->nodes;
    uint32_t at = NONE, end = 0;
    for (size_t i = 0; i < balance->node_count; i++) {
        if (nodes[i].have > 0 && nodes[i].points[0] < at) at = nodes[i].points[0];
        if (nodes[i].position != NONE) haves[nodes[i].position] = nodes[i].have;
    }
    for (size_t i = 0; i < position_count; i++) { /* for now, where its next token goes */
        end += haves[i];
        haves[i] = end - haves[i];
    }
    while (at != NONE && points[points[at].prev].token < points[at].token) at = points[at].prev;
    for (uint32_t i = 0; i < balance->point_count; i++, at = points[at].next)
        tokens[haves[nodes[points[at].owner].position]++] = points[at].token << SHIFT;
    for (size_t i = position_count; i-- > 1;) haves[i] -= haves[i - 1];
}

static int by_edit(const void *a, const void *b) {
    const rl_balance_edit *x = (const rl_balance_edit *)a, *y = (const rl_balance_edit *)b;
    if (x->token != y->token) return x->token < y->token ? -1 : 1;
    return x->owner < y->owner ? -1 : x->owner > y->owner;
}

void rl_balance_net_edits(rl_balance *balance) {
    rl_balance_edit *edits = balance->edits;
    size_t count = 0;
    if (balance->edit_count == 0) return;
    qsort(edits, balance->edit_count, sizeof *edits, by_edit);
    for (size_t i = 0; i < balance->edit_count;) {
        rl_balance_edit sum = edits[i++];
        while (i < balance->edit_count && by_edit(&sum, edits + i) == 0) sum.sign += edits[i++].sign;
        if (sum.sign != 0) edits[count++] = sum;
    }
    balance->edit_count = count;
}
