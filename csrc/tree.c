#include "tree.h"

#include "pool.h"

enum { FAN = RL_TREE_FAN, ROOMY = FAN - FAN / 8, AHEAD = 8 };

static rl_node *dropped;

/* --- searching -------------------------------------------------------------------------------- */

/* The ranks that a node may hold.  Hashes spread evenly in it, which tells where to look. */
typedef struct range {
    uint64_t low, high;
} range;

/* Where a rank lies in a range, 0 ... 1. */
RL_INLINE float share_of(range in, uint64_t rank) {
    if (rank >= in.high) return 1;
    if (rank <= in.low) return 0;
    return (float)(int64_t)((rank - in.low) >> 1) / ((float)(int64_t)((in.high - in.low) >> 1) + 1);
}

RL_INLINE void fetch(const rl_node *node, float share) {
    uintptr_t likely = (uintptr_t)node + sizeof(rl_item) * (size_t)(int)(1 + share * (FAN * 0.7f));
    rl_prefetch(node);
    for (int line = -2; line <= 2; line++) rl_prefetch((void *)(likely + (uintptr_t)(64 * line)));
}

/* The number of items whose rank is at most this one. */
RL_INLINE int count_up_to(const rl_node *node, uint64_t rank, float share) {
    int count = node->count, at = (int)(share * (float)count);
    while (at < count && node->items[at].rank <= rank) at++;
    while (at > 0 && node->items[at - 1].rank > rank) at--;
    return at;
}

/* The same by bisection, for scores and other numbers, which need not spread evenly. */
RL_INLINE int bisect(const rl_node *node, uint64_t rank) {
    int at = 0;
    for (int left = node->count; left > 1; left -= left / 2) {
        at += node->items[at + left / 2].rank <= rank ? left / 2 : 0;
    }
    return at + (node->items[at].rank <= rank);
}

RL_INLINE range narrowed(range in, const rl_node *node, int at) {
    return (range){node->items[at].rank, at + 1 < node->count ? node->items[at + 1].rank : in.high};
}

/* Compares the first key of an item with `key`. */
static int compare(const rl_node *node, int at, const uint8_t *key, size_t size) {
    for (; node->height > 0; at = 0) node = node->items[at].to;
    const rl_entry *entry = node->items[at].to;
    int order = memcmp(entry->bytes, key, entry->key_bytes < size ? entry->key_bytes : size);
    return order != 0 ? order : (entry->key_bytes > size) - (entry->key_bytes < size);
}

rl_entry *rl_tree_seek(rl_node *node, uint64_t rank, const uint8_t *key, size_t size, rl_path *path) {
    path->depth = node == NULL ? 0 : node->height + 1;
    range in = {0, UINT64_MAX};
    for (int height = path->depth - 1; height >= 0; height--) {
        /* Only hashes reach the end of the range. */
        if (in.high == UINT64_MAX) in = (range){node->items[0].rank, node->items[node->count - 1].rank};
        float share = share_of(in, rank);
        if (height + 2 < path->depth) fetch(node, share);
        int end = node->owns || height == 0 ? count_up_to(node, rank, share) : bisect(node, rank);
        int low = end, found = 0;
        if (end > 1 && node->items[end - 2].rank == rank && node->items[0].rank == rank) low = 0;
        while (low > 0 && node->items[low - 1].rank == rank) low--;
        /* The last one first: a snapshot lists equal ranks in ascending order. */
        for (int middle = end - 1; low < end && !found; middle = (low + end) / 2) {
            int order = compare(node, middle, key, size);
            found = order == 0;
            if (order <= 0) {
                low = middle + 1;
            } else {
                end = middle;
            }
        }
        path->nodes[height] = node;
        int at = path->at[height] = low - (height == 0 ? found : low > 0);
        if (height == 0) return found ? node->items[at].to : NULL;
        in = narrowed(in, node, at);
        node = node->items[at].to;
    }
    return NULL;
}

void rl_tree_warm(const rl_node *root, const uint64_t *ranks, size_t count) {
    const rl_node *nodes[RL_TREE_WARM_MAX];
    range in[RL_TREE_WARM_MAX];
    if (count < 4 || rl_tree_count(root) < 1 << 15) return; /* it would cost more than it saves */
    for (size_t i = 0; i < count; i++) nodes[i] = root, in[i] = (range){0, UINT64_MAX};
    for (int height = root->height; height >= 0; height--) {
        for (size_t i = 0; i < count; i++) {
            int at = count_up_to(nodes[i], ranks[i], share_of(in[i], ranks[i]));
            at -= at > 0;
            rl_item item = nodes[i]->items[at];
            if (height > 0) {
                in[i] = narrowed(in[i], nodes[i], at);
                nodes[i] = item.to;
                if (height <= 2) fetch(item.to, share_of(in[i], ranks[i]));
            } else if (item.rank == ranks[i]) {
                rl_prefetch(item.to);
                rl_prefetch((void *)((uintptr_t)item.to + 64));
            }
        }
    }
}

void rl_tree_fetch_leaf(const rl_node *node, uint64_t rank) {
    if (rl_tree_count(node) < 1 << 12) return; /* it is in the cache */
    for (int height = node->height; height > 0; height--) {
        int at = bisect(node, rank);
        node = node->items[at - (at > 0)].to;
    }
    /* An insertion moves all later items. */
    for (size_t at = 0; at < FAN * sizeof(rl_item); at += 64) rl_prefetch((const uint8_t *)node + at);
}

/* Entries below the first `count` items. */
static size_t total_of(const rl_node *node, int count) {
    if (node->height == 0) return (size_t)count;
    size_t total = 0;
    for (int i = 0; i < count; i++) total += rl_tree_count(node->items[i].to);
    return total;
}

static uint32_t plain_of(const rl_node *node, int at) {
    const void *to = node->items[at].to;
    if (node->height > 0) return ((const rl_node *)to)->plain;
    return ((const rl_entry *)to)->number == RL_NO_NUMBER;
}

rl_entry *rl_tree_plain_at(const rl_node *node, size_t position) {
    if (node == NULL || position >= node->plain) return NULL;
    for (;;) {
        int at = 0;
        while (position >= plain_of(node, at)) position -= plain_of(node, at++);
        if (node->height == 0) return node->items[at].to;
        node = node->items[at].to;
    }
}

size_t rl_tree_position(const rl_path *path) {
    size_t total = 0;
    for (int i = 0; i < path->depth; i++) total += total_of(path->nodes[i], path->at[i]);
    return total;
}

size_t rl_tree_below(rl_node *root, uint64_t rank) {
    rl_path path;
    rl_tree_seek(root, rank, (const uint8_t *)"", 0, &path);
    return rl_tree_position(&path);
}

rl_entry *rl_tree_at(rl_node *node, size_t position, rl_path *path) {
    if (position >= rl_tree_count(node)) return NULL;
    path->depth = node->height + 1;
    while (node->height > 0) {
        int at = 0;
        if (position > node->total / 2) { /* a queue is used at both ends */
            size_t before = node->total;
            for (at = node->count; before > position;) before -= rl_tree_count(node->items[--at].to);
            position -= before;
        } else {
            for (size_t below; position >= (below = rl_tree_count(node->items[at].to)); at++) {
                position -= below;
            }
        }
        path->nodes[node->height] = node;
        path->at[node->height] = at;
        node = node->items[at].to;
    }
    path->nodes[0] = node;
    path->at[0] = (int)position;
    return node->items[position].to;
}

rl_entry *rl_tree_next(rl_path *path) {
    int height = 0;
    while (++path->at[height] == path->nodes[height]->count) {
        if (++height == path->depth) return NULL;
    }
    for (; height > 0; height--) {
        rl_node *child = path->nodes[height]->items[path->at[height]].to;
        path->nodes[height - 1] = child;
        path->at[height - 1] = 0;
        for (int i = 0; i < child->count; i++) rl_prefetch(child->items[i].to);
    }
    return rl_path_item(path)->to;
}

rl_entry *rl_tree_previous(rl_path *path) {
    int height = 0;
    while (path->at[height]-- == 0) {
        if (++height == path->depth) return NULL;
    }
    for (; height > 0; height--) {
        rl_node *child = path->nodes[height]->items[path->at[height]].to;
        path->nodes[height - 1] = child;
        path->at[height - 1] = child->count - 1;
    }
    return rl_path_item(path)->to;
}

size_t rl_tree_shared(const rl_path *path, rl_node *other) {
    rl_path there;
    const rl_item *item = rl_path_item(path);
    const rl_entry *entry = item->to;
    if (rl_tree_seek(other, item->rank, entry->bytes, entry->key_bytes, &there) != entry) return 0;
    size_t total = 1;
    for (int height = 0; height < path->depth && height < there.depth; height++) {
        const rl_node *node = path->nodes[height], *other_node = there.nodes[height];
        int at = path->at[height] + 1, to = there.at[height] + 1;
        for (; at < node->count && to < other_node->count; at++, to++) {
            if (node->items[at].to != other_node->items[to].to) break;
            total += height == 0 ? 1 : rl_tree_count(node->items[at].to);
        }
        if (at < node->count || to < other_node->count) break;
    }
    return total;
}

/* --- changing --------------------------------------------------------------------------------- */

static size_t node_bytes(int count) { return sizeof(rl_node) + (size_t)count * sizeof(rl_item); }
static void free_node(rl_node *node) { rl_pool_give(node, node_bytes(node->capacity)); }
static rl_item item_of(rl_node *child) { return (rl_item){child->items[0].rank, child}; }

static rl_node *new_node(int capacity, int height, int owns) {
    rl_node *node = rl_pool_take(node_bytes(capacity));
    *node = (rl_node){
        .refs = 1, .capacity = (uint8_t)capacity, .height = (uint8_t)height, .owns = (uint8_t)owns
    };
    return node;
}

/* Appends the items of `from`, and gives up a reference to it. */
static rl_node *absorb(rl_node *node, rl_node *from) {
    memcpy(node->items + node->count, from->items, from->count * sizeof(rl_item));
    node->count += from->count;
    node->total += from->total;
    node->plain += from->plain;
    if (--from->refs == 0) {
        free_node(from);
    } else if (from->height > 0) {
        for (int i = 0; i < from->count; i++) ((rl_node *)from->items[i].to)->refs++;
    } else if (from->owns) {
        for (int i = 0; i < from->count; i++) ((rl_entry *)from->items[i].to)->refs++;
    }
    return node;
}

static rl_node *unshared(rl_node *node) {
    return node->refs == 1 ? node : absorb(new_node(node->capacity, node->height, node->owns), node);
}

void rl_tree_unshare(rl_node **root, rl_path *path) {
    for (int height = path->depth - 1; height >= 0; height--) {
        if (RL_LIKELY(path->nodes[height]->refs == 1)) continue;
        rl_node *copy = path->nodes[height] = unshared(path->nodes[height]);
        if (height == path->depth - 1) {
            *root = copy;
        } else {
            path->nodes[height + 1]->items[path->at[height + 1]].to = copy;
        }
    }
}

static void count_along(rl_path *path, int total, int plain) {
    for (int height = 0; height < path->depth; height++) {
        path->nodes[height]->total += (uint32_t)total;
        path->nodes[height]->plain += (uint32_t)plain;
    }
}

void rl_tree_renumber(rl_path *path, uint64_t number) {
    rl_entry *entry = rl_path_item(path)->to;
    count_along(path, 0, (number == RL_NO_NUMBER) - (entry->number == RL_NO_NUMBER));
    entry->number = number;
}

static void put_item(rl_node *node, int at, rl_item item) {
    memmove(node->items + at + 1, node->items + at, (size_t)(node->count++ - at) * sizeof item);
    node->items[at] = item;
}

static void take_item(rl_node *node, int at) {
    memmove(node->items + at, node->items + at + 1, (size_t)(--node->count - at) * sizeof(rl_item));
}

/* Adds an item that the total includes already.  Returns the new right neighbour, if it splits. */
static rl_node *add_item(rl_node *node, int at, rl_item item) {
    if (node->count < FAN) {
        put_item(node, at, item);
        return NULL;
    }
    /* Ascending ranks would leave every node half empty. */
    int kept = at == FAN ? ROOMY : FAN / 2;
    rl_node *right = new_node(FAN, node->height, node->owns);
    right->count = (uint8_t)(FAN - kept);
    node->count = (uint8_t)kept;
    memcpy(right->items, node->items + kept, right->count * sizeof item);
    put_item(at <= kept ? node : right, at <= kept ? at : at - kept, item);
    right->total = (uint32_t)total_of(right, right->count);
    if (node->plain == node->total) {
        right->plain = right->total; /* without a cache miss for each entry */
    } else if (node->plain > 0) {
        for (int i = 0; i < right->count; i++) right->plain += plain_of(right, i);
    }
    node->plain -= right->plain;
    node->total -= right->total;
    return right;
}

/* Most collections have only one leaf, so that grows in small steps. */
static int grown(int capacity) {
    capacity += capacity < 12 ? 2 - capacity % 2 : 4;
    return capacity < FAN ? capacity : FAN;
}

void rl_tree_insert(rl_node **root, rl_path *path, uint64_t rank, rl_entry *entry, int owns) {
    if (*root == NULL) {
        *root = path->nodes[0] = new_node(3, 0, owns);
        path->at[0] = 0;
        path->depth = 1;
    } else if ((*root)->count == (*root)->capacity && (*root)->capacity < FAN) {
        *root = path->nodes[0] = absorb(new_node(grown((*root)->capacity), 0, owns), *root);
    }
    rl_tree_unshare(root, path);
    count_along(path, 1, entry->number == RL_NO_NUMBER);
    rl_node *right = add_item(path->nodes[0], path->at[0], (rl_item){rank, entry});
    for (int height = 1; height < path->depth; height++) {
        rl_node *node = path->nodes[height];
        node->items[path->at[height]] = item_of(path->nodes[height - 1]);
        if (right != NULL) right = add_item(node, path->at[height] + 1, item_of(right));
    }
    if (right != NULL) {
        rl_node *top = new_node(FAN, path->depth, owns);
        put_item(top, 0, item_of(*root));
        put_item(top, 1, item_of(right));
        top->total = (uint32_t)total_of(top, 2);
        top->plain = plain_of(top, 0) + plain_of(top, 1);
        *root = top;
    }
}

/* Joins the children at `at` and after it, if they exist and leave room. */
static int join(rl_node *node, int at) {
    if (at < 0 || at + 1 >= node->count) return 0;
    rl_node *left = node->items[at].to, *right = node->items[at + 1].to;
    if (left->count + right->count > ROOMY) return 0;
    node->items[at].to = absorb(unshared(left), right);
    take_item(node, at + 1);
    return 1;
}

/* Restores the invariants along a path whose leaf has lost items. */
static void rebalance(rl_node **root, rl_path *path) {
    for (int height = 1; height < path->depth; height++) {
        rl_node *node = path->nodes[height], *child = path->nodes[height - 1];
        int at = path->at[height];
        if (child->count == 0) {
            free_node(child);
            take_item(node, at);
        } else {
            node->items[at] = item_of(child);
            if (child->count < FAN / 3 && !join(node, at - 1)) join(node, at);
        }
    }
    rl_node *top = *root;
    if (top->count == 0 || (top->count == 1 && top->height > 0)) {
        *root = top->count == 0 ? NULL : top->items[0].to;
        free_node(top);
    }
}

void rl_tree_remove(rl_node **root, rl_path *path) {
    rl_tree_unshare(root, path);
    count_along(path, -1, -(int)plain_of(path->nodes[0], path->at[0]));
    take_item(path->nodes[0], path->at[0]);
    rebalance(root, path);
}

void rl_tree_remove_marked(rl_node **root, rl_path *path, uint64_t marks) {
    rl_tree_unshare(root, path);
    rl_node *leaf = path->nodes[0];
    int is_mixed = leaf->plain > 0 && leaf->plain < leaf->total, kept = 0, plain = 0;
    for (int i = 0; i < leaf->count; i++) {
        int is_marked = (int)(marks >> i & 1);
        if (is_mixed && is_marked) plain += (int)plain_of(leaf, i);
        leaf->items[kept] = leaf->items[i];
        kept += !is_marked;
    }
    int removed = leaf->count - kept;
    count_along(path, -removed, leaf->plain == leaf->total ? -removed : -plain);
    leaf->count = (uint8_t)kept;
    rebalance(root, path);
}

/* --- freeing ---------------------------------------------------------------------------------- */

void rl_tree_drop(rl_node *root) {
    if (root == NULL || --root->refs > 0) return;
    root->next = dropped;
    dropped = root;
}

int rl_tree_sweep(size_t work, size_t (*release)(rl_entry *)) {
    for (size_t done = 0; dropped != NULL && done < work; done++) {
        rl_node *node = dropped;
        if (node->count == 0 || (node->height == 0 && !node->owns)) {
            dropped = node->next;
            free_node(node);
            done += 3;
            continue;
        }
        void *last = node->items[--node->count].to;
        if (node->count >= AHEAD) rl_prefetch(node->items[node->count - AHEAD].to);
        if (node->height > 0) {
            rl_tree_drop(last);
        } else {
            done += release(last);
        }
    }
    return dropped != NULL;
}
