#include "balance.h"

#include <assert.h>
#include <stdlib.h>

#include "balance_circle.h"

typedef struct rl_balance_range {
    uint64_t size, token;
    uint32_t point;
} range;

/* A boundary where the node is to get a range, cut from the ranges before and after it. */
typedef struct site {
    uint32_t before, after;
    uint32_t last; /* of the node's own points between the two; NONE if it has none there */
    int cuts[2];
    uint64_t taken[2];
} site;

/* One end of a site, by the node that gives. */
typedef struct use {
    uint32_t owner;
    uint32_t site;
    uint32_t end;
    uint64_t most;
} use;

typedef struct donor {
    uint64_t level;
    uint32_t owner, position;
    uint32_t first, count; /* of its uses */
    uint64_t room, give;
} donor;

/* --- arithmetic ----------------------------------------------------------------------------- */

/* floor(a * b / c), or UINT64_MAX if it is larger. */
static uint64_t mul_div(uint64_t a, uint64_t b, uint64_t c) {
#if defined(__SIZEOF_INT128__)
    __extension__ typedef unsigned __int128 u128;
    u128 product = (u128)a * b;
    if ((uint64_t)(product >> 64) == 0) return (uint64_t)product / c;
    if ((uint64_t)(product >> 64) >= c) return UINT64_MAX;
#if RL_X86_64 && defined(__GNUC__)
    uint64_t quotient, rest; /* it fits: one instruction instead of the compiler's function */
    __asm__("divq %4"
            : "=a"(quotient), "=d"(rest)
            : "0"((uint64_t)product), "1"((uint64_t)(product >> 64)), "r"(c)
            : "cc");
    (void)rest;
    return quotient;
#else
    return (uint64_t)(product / c);
#endif
#else
    uint64_t a0 = (uint32_t)a, a1 = a >> 32, b0 = (uint32_t)b, b1 = b >> 32;
    uint64_t low = a0 * b0, mid1 = a1 * b0, mid2 = a0 * b1, high = a1 * b1;
    uint64_t cross = (low >> 32) + (uint32_t)mid1 + mid2;
    high += (mid1 >> 32) + (cross >> 32);
    low = (cross << 32) | (uint32_t)low;
    if (high >= c) return UINT64_MAX;
    for (int bit = 0; bit < 64; bit++) {
        uint64_t carry = high >> 63;
        high = (high << 1) | (low >> 63);
        low <<= 1;
        if (carry || high >= c) {
            high -= c;
            low |= 1;
        }
    }
    return low;
#endif
}

static uint64_t level_of(uint64_t load, uint64_t due) {
    return mul_div(load, (uint64_t)1 << 32, due);
}

static uint64_t min_of(uint64_t a, uint64_t b) { return a < b ? a : b; }

/* a - b, or 0 where that is negative. */
static uint64_t less(uint64_t a, uint64_t b) { return a > b ? a - b : 0; }

static uint64_t size_of(const rl_balance *balance, uint32_t at) {
    return balance->points[at].size;
}

/* --- more: which sites ---------------------------------------------------------------------- */

/* Whether range a stands before range b: larger, then of the smaller token. */
static int before(const range *a, const range *b) {
    return a->size + (a->token < b->token) > b->size; /* no branch; sizes are at most 2**62 */
}

static void sift(range *heap, uint32_t count, uint32_t at) {
    range moved = heap[at];
    for (;;) {
        uint32_t child = 2 * at + 1;
        if (child >= count) break;
        if (child + 1 < count) child += (uint32_t)before(heap + child + 1, heap + child);
        if (!before(heap + child, &moved)) break;
        heap[at] = heap[child];
        at = child;
    }
    heap[at] = moved;
}

/* Make the node's heap of its ranges that are at least half as large as its largest, or of the
 * others. Only the points of these ranges are read. */
static void fill_heap(const point *points, node *own, int large) {
    const uint64_t *sizes = own->sizes, largest = own->largest;
    const uint32_t *own_points = own->points, have = own->have;
    range *heap = own->heap;
    uint32_t count = 0;
    for (uint32_t i = 0; i < have; i++) {
        heap[count].point = own_points[i];
        count += (2 * sizes[i] >= largest) == large;
    }
    for (uint32_t i = 0; i < count; i++) rl_prefetch(points + heap[i].point);
    for (uint32_t i = 0; i < count; i++) {
        heap[i].size = points[heap[i].point].size;
        heap[i].token = points[heap[i].point].token;
    }
    for (uint32_t i = count / 2; i-- > 0;) sift(heap, count, i);
    own->heap_count = count;
}

/* The largest unused ranges, at least half as large as the largest, in own->window. */
static void fill_window(rl_balance *balance, node *own, range **free_ranges) {
    const point *points = balance->points;
    if (own->chosen != balance->round) {
        own->chosen = balance->round;
        own->window_count = 0;
        own->heap = *free_ranges;
        *free_ranges += own->have;
        own->largest = 0;
        for (uint32_t i = 0; i < own->have; i++)
            own->largest = own->sizes[i] > own->largest ? own->sizes[i] : own->largest;
        fill_heap(points, own, 1);
        own->rest_count = own->have - own->heap_count;
    }
    uint32_t count = 0;
    for (uint32_t i = 0; i < own->window_count; i++)
        if (points[own->window[i]].used != balance->round)
            own->window[count++] = own->window[i];
    while (count < RL_BALANCE_WINDOW) {
        if (own->heap_count == 0) {
            if (own->rest_count == 0) break;
            if (count > 0 && size_of(balance, own->window[0]) == own->largest) break;
            fill_heap(points, own, 0);
            own->rest_count = 0;
        }
        range largest = own->heap[0];
        if (points[largest.point].used != balance->round) {
            if (count > 0 && 2 * largest.size < size_of(balance, own->window[0])) break;
            own->window[count++] = largest.point;
        }
        own->heap[0] = own->heap[--own->heap_count];
        sift(own->heap, own->heap_count, 0);
    }
    own->window_count = count;
}

/* A tournament: tree[1] is the fullest node, the first of equals; NONE loses to all. */
static uint32_t fuller(const rl_balance *balance, uint32_t a, uint32_t b) {
    if (a == NONE || b == NONE) return a == NONE ? b : a;
    uint64_t x = balance->nodes[a].level, y = balance->nodes[b].level;
    if (x != y) return x > y ? a : b;
    return balance->nodes[a].position < balance->nodes[b].position ? a : b;
}

static void replay(const rl_balance *balance, uint32_t *tree, size_t leaves, uint32_t at) {
    for (size_t i = (leaves + at) / 2; i > 0; i /= 2)
        tree[i] = fuller(balance, tree[2 * i], tree[2 * i + 1]);
}

static size_t choose(rl_balance *balance, uint32_t changed, uint64_t amount, uint32_t extra,
                     uint32_t *tree, size_t leaves, site *sites) {
    point *points = balance->points;
    node *nodes = balance->nodes;
    const uint64_t piece = amount / extra;
    const uint32_t round = balance->round;
    size_t site_count = 0;
    range *free_ranges = balance->ranges;
    for (size_t i = 0; i < leaves; i++) {
        tree[leaves + i] = NONE;
        if (i >= balance->asked_end || nodes[i].have == 0) continue;
        nodes[i].guess = nodes[i].load;
        nodes[i].level = level_of(nodes[i].load, nodes[i].due);
        if (i != changed) tree[leaves + i] = (uint32_t)i;
    }
    for (size_t i = leaves - 1; i > 0; i--)
        tree[i] = fuller(balance, tree[2 * i], tree[2 * i + 1]);
    while (site_count < extra && tree[1] != NONE) {
        const uint32_t giver = tree[1];
        node *own = nodes + giver;
        uint32_t best = NONE;
        int best_end = 0, best_enough = 0;
        uint64_t best_helps = 0, best_size = 0;
        fill_window(balance, own, &free_ranges);
        for (uint32_t i = 0; i < own->window_count; i++) { /* their misses all in flight together */
            rl_prefetch(points + points[own->window[i]].prev);
            rl_prefetch(points + points[own->window[i]].next);
        }
        const uint64_t largest = own->window_count ? size_of(balance, own->window[0]) : 0;
        for (uint32_t i = 0; i < own->window_count; i++) {
            const uint32_t at = own->window[i];
            const uint64_t size = size_of(balance, at);
            if (2 * size < largest) break;
            for (int end = 0; end < 2; end++) { /* 0: at its begin, 1: at its end */
                const uint32_t other = end ? points[at].next : points[at].prev;
                const uint32_t owner = points[other].owner;
                uint64_t helps = 0;
                if (owner == changed || points[end ? at : other].site == round) continue;
                if (owner != giver && points[other].used != round &&
                    2 * size_of(balance, other) >= piece)
                    helps = nodes[owner].level;
                const int enough = helps ? 2 * size >= piece : size > piece;
                /* Of equals the first: ranges come by size, then by token. */
                if (best != NONE) {
                    if (enough != best_enough) {
                        if (enough < best_enough) continue;
                    } else if (helps != best_helps) {
                        if (helps < best_helps) continue;
                    } else if (size <= best_size) {
                        continue;
                    }
                }
                best = at;
                best_end = end;
                best_enough = enough;
                best_helps = helps;
                best_size = size;
            }
        }
        if (best == NONE) { /* all its ranges are used, or lie between sites */
            tree[leaves + giver] = NONE;
            replay(balance, tree, leaves, giver);
            continue;
        }
        const uint32_t other = best_end ? points[best].next : points[best].prev;
        site *new = sites + site_count++;
        memset(new, 0, sizeof *new);
        new->before = best_end ? best : other;
        new->after = best_end ? other : best;
        new->last = NONE;
        new->cuts[!best_end] = 1;
        points[best].used = round;
        points[new->before].site = round;
        uint64_t x = min_of(piece, best_size);
        if (best_helps) {
            node *second = nodes + points[other].owner;
            points[other].used = round;
            new->cuts[best_end] = 1;
            uint64_t both = less(own->guess + second->guess, piece);
            x = less(own->guess, mul_div(both, own->due, own->due + second->due));
            x = min_of(x, min_of(piece, best_size));
            second->guess = less(second->guess, min_of(piece - x, size_of(balance, other)));
            second->level = level_of(second->guess, second->due);
        }
        own->guess = less(own->guess, x);
        own->level = level_of(own->guess, own->due);
        replay(balance, tree, leaves, giver);
        if (best_helps) replay(balance, tree, leaves, points[other].owner);
    }
    return site_count;
}

static int by_token(const void *a, const void *b) {
    const range *x = (const range *)a, *y = (const range *)b;
    return x->token < y->token ? -1 : x->token > y->token;
}

/* runs[] = the last point before each run of the node's own, in order; returns how many. */
static size_t find_runs(const rl_balance *balance, uint32_t changed, range *runs) {
    const point *points = balance->points;
    const node *own = balance->nodes + changed;
    size_t count = 0;
    for (uint32_t i = 0; i < own->have; i++) {
        uint32_t prev = points[own->points[i]].prev;
        if (points[prev].owner == changed) continue;
        runs[count++] = (range){0, points[prev].token, prev};
    }
    qsort(runs, count, sizeof *runs, by_token);
    return count;
}

static uint32_t last_of_run(const rl_balance *balance, uint32_t changed, uint32_t before_run) {
    const point *points = balance->points;
    uint32_t at = points[before_run].next;
    while (points[points[at].next].owner == changed) at = points[at].next;
    return at;
}

/* The ranges on both sides of what the node has. */
static size_t beside(rl_balance *balance, uint32_t changed, range *runs, site *sites) {
    point *points = balance->points;
    size_t run_count = find_runs(balance, changed, runs), site_count = 0;
    for (size_t i = 0; i < run_count; i++) {
        site *new = sites + site_count;
        memset(new, 0, sizeof *new);
        new->before = runs[i].point;
        new->last = last_of_run(balance, changed, new->before);
        new->after = points[new->last].next;
        new->cuts[0] = points[new->before].used != balance->round;
        points[new->before].used = balance->round;
        new->cuts[1] = points[new->after].used != balance->round;
        points[new->after].used = balance->round;
        if (new->cuts[0] || new->cuts[1]) site_count++;
    }
    return site_count;
}

/* --- more: how much at each site ------------------------------------------------------------ */

static int by_use(const void *a, const void *b) {
    const use *x = (const use *)a, *y = (const use *)b;
    if (x->owner != y->owner) return x->owner < y->owner ? -1 : 1;
    if (x->most != y->most) return x->most < y->most ? -1 : 1;
    if (x->site != y->site) return x->site < y->site ? -1 : 1;
    return x->end < y->end ? -1 : x->end > y->end;
}

static int by_level(const void *a, const void *b) {
    const donor *x = (const donor *)a, *y = (const donor *)b;
    if (x->level != y->level) return x->level > y->level ? -1 : 1;
    return x->position < y->position ? -1 : x->position > y->position;
}

/* Bring the fullest donors to one level by taking `amount`; returns what could not be taken. */
static uint64_t fill(rl_balance *balance, donor *donors, size_t donor_count, uint64_t amount) {
    node *nodes = balance->nodes;
    uint64_t left = amount;
    for (int turn = 0; turn < RL_BALANCE_FILLS && left > 0; turn++) {
        uint64_t loads = 0, dues = 0;
        size_t chosen = 0;
        for (size_t i = 0; i < donor_count; i++)
            donors[i].level = level_of(nodes[donors[i].owner].load, nodes[donors[i].owner].due);
        qsort(donors, donor_count, sizeof *donors, by_level);
        size_t end = 0;
        for (; end < donor_count; end++) {
            if (donors[end].give == donors[end].room) continue;
            const node *own = nodes + donors[end].owner;
            if (chosen > 0 && loads > left && donors[end].level <= level_of(loads - left, dues))
                break;
            chosen++;
            loads += own->load;
            dues += own->due;
        }
        const uint64_t stays = less(loads, left);
        for (size_t i = 0; i < end; i++) {
            donor *from = donors + i;
            node *own = nodes + from->owner;
            if (from->give == from->room) continue;
            uint64_t give = less(own->load, mul_div(stays, own->due, dues));
            give = min_of(give, min_of(from->room - from->give, left));
            from->give += give;
            own->load -= give;
            left -= give;
        }
    }
    return left;
}

/* Take `amount` at these sites; *taken is what could be.  0, or -1 without memory. */
static int cut(rl_balance *balance, uint32_t changed, uint64_t amount, site *sites,
               size_t site_count, uint64_t *taken) {
    use *uses = (use *)malloc((2 * site_count + 1) * sizeof *uses);
    donor *donors = (donor *)malloc((2 * site_count + 1) * sizeof *donors);
    size_t use_count = 0, donor_count = 0;
    int result = -1;
    if (uses == NULL || donors == NULL) goto done;
    for (size_t i = 0; i < site_count; i++)
        for (uint32_t end = 0; end < 2; end++) {
            if (!sites[i].cuts[end]) continue;
            uint32_t at = end ? sites[i].after : sites[i].before;
            const node *from = balance->nodes + balance->points[at].owner;
            const uint64_t part = from->due / (8 * (uint64_t)(from->count ? from->count : 1));
            const uint64_t size = size_of(balance, at), eighth = min_of(size / 8, part);
            const uint64_t kept = eighth ? eighth : 1;
            uses[use_count++] =
                (use){balance->points[at].owner, (uint32_t)i, end, size - kept};
        }
    qsort(uses, use_count, sizeof *uses, by_use);
    for (size_t i = 0; i < use_count; i++) {
        const uint32_t owner = uses[i].owner, position = balance->nodes[owner].position;
        if (i == 0 || owner != uses[i - 1].owner)
            donors[donor_count++] = (donor){0, owner, position, (uint32_t)i, 0, 0, 0};
        donors[donor_count - 1].count++;
        donors[donor_count - 1].room += uses[i].most;
    }
    for (size_t i = 0; i < donor_count; i++) {
        const node *own = balance->nodes + donors[i].owner;
        donors[i].room = min_of(donors[i].room, less(own->load, own->due - own->due / 4));
    }
    *taken = amount - fill(balance, donors, donor_count, amount);
    for (size_t i = 0; i < donor_count; i++) {
        uint64_t give = donors[i].give;
        for (uint32_t j = 0; j < donors[i].count; j++) {
            const use *here = uses + donors[i].first + j;
            const uint64_t share = (give + (donors[i].count - j) - 1) / (donors[i].count - j);
            const uint64_t x = min_of(share, here->most);
            sites[here->site].taken[here->end] = x;
            give -= x;
        }
        assert(give == 0);
    }
    balance->nodes[changed].load += *taken;
    for (size_t i = 0; i < site_count; i++) {
        const uint64_t x = sites[i].taken[0], y = sites[i].taken[1];
        if (x + y == 0) continue;
        if (sites[i].last == NONE) {
            uint64_t token = balance->points[sites[i].before].token + y;
            if (rl_circle_insert(balance, sites[i].before, token, changed) == NONE) goto done;
        } else {
            rl_circle_move(balance, sites[i].last, balance->points[sites[i].last].token + y);
        }
        const point *first = balance->points + sites[i].before;
        rl_circle_move(balance, sites[i].before, first->token - x);
        rl_circle_measure(balance, sites[i].before);
        rl_circle_measure(balance, first->next);
        rl_circle_measure(balance, balance->points[sites[i].after].prev);
        rl_circle_measure(balance, sites[i].after);
    }
    result = 0;
done:
    free(uses);
    free(donors);
    return result;
}

static int grow(rl_balance *balance, uint32_t changed) {
    const node *own = balance->nodes + changed;
    const uint32_t extra = own->count > own->have ? own->count - own->have : 0;
    const uint32_t had = own->have;
    uint64_t left = own->due - own->load, now = 0, taken = 0;
    size_t leaves = 1, new_count = 0, old_count;
    int result = -1;
    while (leaves < balance->asked_end) leaves *= 2;
    uint32_t *tree = (uint32_t *)malloc(2 * leaves * sizeof *tree);
    site *sites = (site *)malloc(((size_t)extra + had + 1) * sizeof *sites);
    if (tree == NULL || sites == NULL) goto done;
    if (extra > 0) {
        /* Where it has points already, no more than these new ones are for. */
        now = had == 0 ? left : min_of(left, 2 * mul_div(own->due, extra, own->count));
        new_count = choose(balance, changed, now, extra, tree, leaves, sites);
    }
    /* Before anything is cut: new points are not its ranges yet. */
    old_count = had > 0 ? beside(balance, changed, balance->ranges, sites + new_count) : 0;
    if (new_count > 0) {
        if (cut(balance, changed, now, sites, new_count, &taken) != 0) goto done;
        left -= taken;
    }
    if (left > 0 && old_count > 0 &&
        cut(balance, changed, left, sites + new_count, old_count, &taken) != 0)
        goto done;
    result = 0;
done:
    free(tree);
    free(sites);
    return result;
}

/* --- less ----------------------------------------------------------------------------------- */

typedef struct run {
    uint32_t before, last, after;
    int goes;             /* none of it stays the node's */
    uint64_t begin, size; /* begin is where the point before it stood */
    uint64_t freed;       /* = x + y + the middles */
    uint64_t x, y;        /* what goes to the owners before and after it */
    uint32_t middles;     /* the first of them, linked by next; NONE */
    uint32_t last_middle;
} run;

typedef struct middle {
    uint64_t part;
    uint32_t owner;
    uint32_t next;
} middle;

static int by_size(const void *a, const void *b) {
    const range *x = (const range *)a, *y = (const range *)b;
    if (x->size != y->size) return x->size < y->size ? -1 : 1;
    return x->point < y->point ? -1 : x->point > y->point;
}

static int by_size_down(const void *a, const void *b) {
    const range *x = (const range *)a, *y = (const range *)b;
    if (x->size != y->size) return x->size > y->size ? -1 : 1;
    return x->point < y->point ? -1 : x->point > y->point;
}

/* freed and goes of each run; order[] is room for as many. */
static void free_runs(const node *own, run *runs, size_t run_count, range *order) {
    uint64_t left = own->load - own->due, kept = 0;
    size_t surplus = run_count > own->count ? run_count - own->count : 0;
    for (size_t i = 0; i < run_count; i++) order[i] = (range){runs[i].size, 0, (uint32_t)i};
    qsort(order, run_count, sizeof *order, by_size);
    for (size_t i = 0; i < surplus && order[i].size <= left; i++) {
        runs[order[i].point].goes = 1;
        left -= order[i].size;
    }
    for (size_t i = 0; i < run_count; i++) kept += runs[i].goes ? 0 : runs[i].size;
    for (size_t i = 0; i < run_count; i++)
        runs[i].freed = runs[i].goes
                            ? runs[i].size
                            : min_of(mul_div(left, runs[i].size, kept), runs[i].size - 1);
}

/* Split what is freed between the neighbours until their levels are as equal as they get. */
static void relax(rl_balance *balance, run *runs, size_t run_count) {
    const point *points = balance->points;
    node *nodes = balance->nodes;
    for (size_t i = 0; i < run_count; i++) {
        runs[i].y = runs[i].freed;
        nodes[points[runs[i].after].owner].load += runs[i].y;
    }
    for (int sweep = 0; sweep < RL_BALANCE_SWEEPS; sweep++) {
        uint64_t moved = 0;
        for (size_t i = 0; i < run_count; i++) {
            node *p = nodes + points[runs[i].before].owner;
            node *q = nodes + points[runs[i].after].owner;
            if (p == q) continue;
            uint64_t want = mul_div(p->load + q->load, p->due, p->due + q->due);
            uint64_t x = min_of(less(want, p->load - runs[i].x), runs[i].freed);
            moved += x > runs[i].x ? x - runs[i].x : runs[i].x - x;
            p->load += x - runs[i].x;
            q->load -= x - runs[i].x;
            runs[i].x = x;
            runs[i].y = runs[i].freed - x;
        }
        if (moved <= RL_BALANCE_CIRCLE >> 40) break;
    }
}

static uint64_t over_of(const node *own) {
    uint32_t count = own->count ? own->count : 1;
    return less(own->load, own->due + own->due / (4 * (uint64_t)count));
}

static void over(const rl_balance *balance, const run *here, uint64_t *x, uint64_t *y) {
    const point *points = balance->points;
    const uint32_t p = points[here->before].owner, q = points[here->after].owner;
    *x = p == q ? 0 : min_of(here->x, over_of(balance->nodes + p));
    *y = min_of(here->y, over_of(balance->nodes + q));
}

/* What is too much for a range's neighbours goes to the emptiest nodes, as new points. */
static int hand_out(rl_balance *balance, uint32_t changed, run *runs, size_t run_count,
                    range *order, uint32_t *tree, size_t leaves, middle **middles) {
    const point *points = balance->points;
    node *nodes = balance->nodes;
    uint64_t limit = 0, stays = 0;
    size_t middle_count = 0, middle_room = 0;
    int seeded = 0;
    for (size_t i = 0; i < balance->node_count; i++) limit += nodes[i].count;
    limit = min_of(limit * RL_BALANCE_ROOM, balance->points_max);
    for (size_t i = 0; i < run_count; i++) {
        uint64_t x, y;
        over(balance, runs + i, &x, &y);
        order[i] = (range){x + y, 0, (uint32_t)i};
        stays += !runs[i].goes;
    }
    uint64_t spare = less(limit, balance->point_count - nodes[changed].have + stays);
    qsort(order, run_count, sizeof *order, by_size_down);
    for (size_t i = 0; i < run_count; i++) {
        run *here = runs + order[i].point;
        const uint32_t p = points[here->before].owner, q = points[here->after].owner;
        while (spare > 0) {
            uint64_t x, y;
            over(balance, here, &x, &y);
            if (x + y == 0) break;
            if (!seeded) { /* the tournament's fullest is the emptiest: levels upside down */
                for (size_t j = 0; j < leaves; j++) {
                    tree[leaves + j] = NONE;
                    if (j >= balance->node_count || nodes[j].due == 0 || j == changed) continue;
                    nodes[j].level = ~level_of(nodes[j].load, nodes[j].due);
                    tree[leaves + j] = (uint32_t)j;
                }
                for (size_t j = leaves - 1; j > 0; j--)
                    tree[j] = fuller(balance, tree[2 * j], tree[2 * j + 1]);
                seeded = 1;
            }
            const uint32_t emptiest = tree[1];
            node *to = nodes + emptiest;
            const uint64_t count = to->count ? to->count : 1;
            const uint64_t part = min_of(x + y, less(to->due + to->due / (4 * count), to->load));
            if (emptiest == p || emptiest == q || part <= to->due / (8 * count)) break;
            if (middle_count == middle_room) {
                middle_room = 2 * middle_room + 64;
                if (grow_room((void **)middles, sizeof **middles, middle_room) != 0) return -1;
            }
            x = min_of(x, part);
            y = part - x;
            here->x -= x;
            here->y -= y;
            nodes[p].load -= x;
            nodes[q].load -= y;
            to->load += part;
            const uint32_t changes[3] = {p, q, emptiest};
            for (int j = 0; j < 3; j++) {
                node *own = nodes + changes[j];
                own->level = ~level_of(own->load, own->due);
                replay(balance, tree, leaves, changes[j]);
            }
            (*middles)[middle_count] = (middle){part, emptiest, NONE};
            if (here->middles == NONE) {
                here->middles = (uint32_t)middle_count;
            } else {
                (*middles)[here->last_middle].next = (uint32_t)middle_count;
            }
            here->last_middle = (uint32_t)middle_count++;
            spare--;
        }
    }
    return 0;
}

static int apply(rl_balance *balance, uint32_t changed, run *here, const middle *middles) {
    const uint32_t p = balance->points[here->before].owner;
    /* Not here->after, which an earlier run may have merged with this one. */
    const uint32_t after = balance->points[here->last].next;
    const uint32_t q = balance->points[after].owner;
    uint32_t at = balance->points[here->before].next;
    while (at != here->last) {
        uint32_t next = balance->points[at].next;
        rl_circle_drop(balance, at);
        at = next;
    }
    if (here->goes) {
        rl_circle_drop(balance, at);
    } else {
        rl_circle_move(balance, at, balance->points[at].token - here->y);
    }
    balance->nodes[changed].load -= here->freed;
    if (here->x > 0) {
        rl_circle_move(balance, here->before, here->begin + here->x);
        rl_circle_measure(balance, here->before);
    } else if (here->goes && p == q && here->middles == NONE &&
               balance->nodes[p].have > balance->nodes[p].count) {
        rl_circle_drop(balance, here->before);
    }
    uint64_t token = here->begin + here->x;
    uint32_t cursor = here->before;
    for (uint32_t i = here->middles; i != NONE; i = middles[i].next) {
        token += middles[i].part;
        cursor = rl_circle_insert(balance, cursor, token, middles[i].owner);
        if (cursor == NONE) return -1;
        rl_circle_measure(balance, cursor);
    }
    rl_circle_measure(balance, balance->points[after].prev);
    rl_circle_measure(balance, after);
    return 0;
}

static int shrink(rl_balance *balance, uint32_t changed) {
    const node *own = balance->nodes + changed;
    const size_t had = own->have;
    size_t leaves = 1;
    int result = -1;
    while (leaves < balance->node_count) leaves *= 2;
    run *runs = (run *)calloc(had + 1, sizeof *runs);
    uint32_t *tree = (uint32_t *)malloc(2 * leaves * sizeof *tree);
    middle *middles = NULL;
    if (runs == NULL || tree == NULL) goto done;
    range *order = balance->ranges;
    size_t run_count = find_runs(balance, changed, order);
    for (size_t i = 0; i < run_count; i++) {
        run *here = runs + i;
        here->before = order[i].point;
        here->last = last_of_run(balance, changed, here->before);
        here->after = balance->points[here->last].next;
        here->begin = balance->points[here->before].token;
        here->size = distance(here->begin, balance->points[here->last].token);
        here->middles = NONE;
    }
    free_runs(own, runs, run_count, order);
    relax(balance, runs, run_count);
    if (hand_out(balance, changed, runs, run_count, order, tree, leaves, &middles) != 0) goto done;
    for (size_t i = 0; i < run_count; i++)
        if (apply(balance, changed, runs + i, middles) != 0) goto done;
    result = 0;
done:
    free(runs);
    free(tree);
    free(middles);
    return result;
}

/* --- a change ------------------------------------------------------------------------------- */

static int lay_out(rl_balance *balance, uint32_t changed, uint64_t offset) {
    node *own = balance->nodes + changed;
    uint32_t last = NONE;
    while (own->have > 0) rl_circle_drop(balance, own->points[own->have - 1]);
    own->load = own->count ? RL_BALANCE_CIRCLE : 0;
    for (uint32_t i = 0; i < own->count; i++) {
        uint64_t token = offset + mul_div(i, RL_BALANCE_CIRCLE, own->count);
        last = rl_circle_insert(balance, last, token, changed);
        if (last == NONE) return -1;
    }
    for (uint32_t i = 0; i < own->have; i++) rl_circle_measure(balance, own->points[i]);
    return 0;
}

static int change(rl_balance *balance, uint32_t changed, uint64_t offset) {
    node *nodes = balance->nodes, *own = nodes + changed;
    balance->round++;
    uint64_t weight = 0, due = 0; /* most nodes weigh what the one before does: divide once */
    for (size_t i = 0; i < balance->asked_end; i++) {
        if (nodes[i].weight != weight) {
            weight = nodes[i].weight;
            due = weight ? mul_div(weight, RL_BALANCE_CIRCLE, balance->weight) : 0;
        }
        nodes[i].due = due + (weight && due == 0);
    }
    if (own->have == balance->point_count) return lay_out(balance, changed, offset);
    if (balance->range_room < balance->point_count) {
        size_t room = (size_t)balance->point_count + balance->point_count / 2;
        if (grow_room((void **)&balance->ranges, sizeof(range), room) != 0) return -1;
        balance->range_room = room;
    }
    if (own->due > own->load) return grow(balance, changed);
    if (own->due < own->load) return shrink(balance, changed);
    return 0;
}

int rl_balance_change(rl_balance *balance, uint32_t changed, uint64_t offset) {
    balance->edit_count = 0;
    return change(balance, changed, offset) != 0 || balance->edits_lost ? -1 : 0;
}
