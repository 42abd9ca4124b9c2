#include "keyspace.h"

#include <stdlib.h>

#include "crc.h"
#include "pool.h"
#include "xxh3.h"

/* Fewer keys are counted when somebody asks: the counters would take more memory than they do. */
enum { SLOTS_FROM = 512 };

/* A longer string is not copied when its key is renamed. */
enum { COPIED_BYTES_MAX = 1 << 16 };

rl_key rl_key_of(const uint8_t *data, size_t size) {
    return (rl_key){data, size, rl_xxh3_bytes(data, size, 0, rl_xxh3_default_secret)};
}

uint64_t rl_number_of_score(double score) {
    uint64_t bits;
    memcpy(&bits, &score, sizeof bits);
    return bits > 1ull << 63 ? ~bits : bits | 1ull << 63;
}

double rl_score_of_number(uint64_t number) {
    double score;
    uint64_t bits = number >> 63 ? number ^ 1ull << 63 : ~number;
    memcpy(&score, &bits, sizeof score);
    return score;
}

uint64_t rl_rank_of_id(const uint8_t *id) {
    uint64_t rank = 0;
    for (int i = 0; i < 8; i++) rank = rank << 8 | id[i];
    return rank;
}

/* --- entries ---------------------------------------------------------------------------------- */

static size_t stored(uint32_t size) {
    if (RL_LIKELY(size <= RL_KEYSPACE_BYTES_MAX)) return size;
    if (size == RL_TAG(RL_RENAMED)) return sizeof(rl_entry *);
    return size == RL_TAG(RL_STREAM) ? sizeof(rl_collection) : sizeof(rl_table);
}

static rl_table table_of(const rl_entry *entry) {
    rl_table table;
    memcpy(&table, rl_entry_value(entry), sizeof table);
    return table;
}

rl_collection rl_entry_collection(const rl_entry *entry) {
    rl_collection collection = {.table = table_of(entry)};
    if (rl_entry_kind(entry) == RL_STREAM) memcpy(&collection, rl_entry_value(entry), sizeof collection);
    return collection;
}

static size_t entry_bytes(size_t key_bytes, uint32_t size) {
    size_t total = offsetof(rl_entry, bytes) + key_bytes + stored(size);
    return total < sizeof(rl_entry) ? sizeof(rl_entry) : total;
}

/* The cost of freeing so many bytes, beyond that of an empty entry. */
static size_t work_of(size_t size) { return size / 128; }

static rl_entry *new_entry(rl_key key, const void *value, uint32_t size) {
    rl_entry *entry = rl_pool_take(entry_bytes(key.size, size));
    if (entry == NULL) return NULL;
    entry->number = RL_NO_NUMBER;
    entry->refs = 1;
    entry->key_bytes = (uint32_t)key.size;
    entry->value_bytes = size;
    memcpy(entry->bytes, key.data, key.size);
    memcpy(entry->bytes + key.size, value, stored(size));
    if (rl_entry_kind(entry) != RL_STRING) rl_table_copy(table_of(entry));
    if (size == RL_TAG(RL_RENAMED)) ((rl_entry *)rl_entry_string(entry))->refs++;
    return entry;
}

static void drop(rl_table table) {
    rl_tree_drop(table.by_hash);
    rl_tree_drop(table.by_number);
}

static size_t release(rl_entry *entry) {
    if (--entry->refs > 0) return 0;
    if (rl_entry_kind(entry) != RL_STRING) drop(table_of(entry));
    rl_entry *string = (rl_entry *)rl_entry_string(entry);
    size_t work = string == entry ? 0 : release(string);
    size_t size = entry_bytes(entry->key_bytes, entry->value_bytes);
    rl_pool_give(entry, size);
    return work + work_of(size);
}

int rl_keyspace_sweep(size_t work) { return rl_tree_sweep(work, release); }

/* Comes before a write.  It frees more than it will take, so garbage cannot pile up. */
static int prepare(size_t size) {
    rl_keyspace_sweep(4 + 2 * work_of(size));
    return rl_pool_reserve();
}

/* --- tables ----------------------------------------------------------------------------------- */

static rl_entry *seek(const rl_table *table, rl_key key, rl_path *path) {
    return rl_tree_seek(table->by_hash, key.hash, key.data, key.size, path);
}

rl_entry *rl_table_find(const rl_table *table, rl_key key) {
    rl_path path;
    return seek(table, key, &path);
}

rl_table rl_table_copy(rl_table table) {
    if (table.by_hash != NULL) table.by_hash->refs++;
    if (table.by_number != NULL) table.by_number->refs++;
    return table;
}

static void seek_number(const rl_table *table, const rl_entry *entry, rl_path *path) {
    rl_tree_seek(table->by_number, entry->number, entry->bytes, entry->key_bytes, path);
}

static void unlist(rl_table *table, const rl_entry *entry) {
    rl_path path;
    if (entry->number == RL_NO_NUMBER) return;
    /* A key that expires is the first. */
    if (rl_tree_at(table->by_number, 0, &path) != entry) seek_number(table, entry, &path);
    rl_tree_remove(&table->by_number, &path);
}

static void enlist(rl_table *table, rl_entry *entry) {
    rl_path path;
    if (entry->number == RL_NO_NUMBER) return;
    seek_number(table, entry, &path);
    rl_tree_insert(&table->by_number, &path, entry->number, entry, 0);
}

/* Neither the path nor its entry is shared. */
static void renumber(rl_table *table, rl_path *path, uint64_t number) {
    rl_entry *entry = rl_path_item(path)->to;
    if (number == RL_SAME_NUMBER || number == entry->number) return;
    unlist(table, entry);
    rl_tree_renumber(path, number);
    enlist(table, entry);
}

/* Puts an entry in the place of another, in both trees.  The path is not shared. */
static void replace(rl_table *table, rl_path *path, rl_entry *entry) {
    rl_entry *old = rl_path_item(path)->to;
    rl_path_item(path)->to = entry;
    entry->number = old->number;
    if (old->number != RL_NO_NUMBER) {
        rl_path listed;
        seek_number(table, old, &listed);
        rl_tree_unshare(&table->by_number, &listed);
        rl_path_item(&listed)->to = entry;
    }
    release(old);
}

/* The entry of a path, fit to be changed; NULL when there is no memory. */
static rl_entry *unshared(rl_table *table, rl_path *path, rl_key key) {
    rl_tree_unshare(&table->by_hash, path);
    rl_entry *entry = rl_path_item(path)->to;
    if (entry->refs == 1) return entry;
    entry = new_entry(key, rl_entry_value(entry), entry->value_bytes);
    if (entry != NULL) replace(table, path, entry);
    return entry;
}

/* --- keyspaces -------------------------------------------------------------------------------- */

/* Adds an entry to the sums (1), or takes it out of them (-1). */
static void account(rl_keyspace *space, const rl_entry *entry, int sign) {
    uint64_t times = (uint64_t)sign, size = rl_entry_string(entry)->value_bytes;
    rl_kind kind = rl_entry_kind(entry);
    if (kind != RL_STRING) {
        rl_table items = table_of(entry);
        size = items.key_bytes + items.value_bytes;
        space->collections[kind] += times;
        space->items[kind] += times * rl_tree_count(items.by_hash);
        if (kind == RL_STREAM) space->items[kind] += times * rl_tree_count(items.by_number);
    }
    space->table.key_bytes += times * entry->key_bytes;
    space->table.value_bytes += times * size;
}

static uint32_t slot_of(const rl_entry *entry) {
    return rl_redis_slot(entry->bytes, entry->key_bytes);
}

/* Returns whether the key is new.  Then its number is `first`, else `later`. */
static int put(
    rl_keyspace *space, rl_key key, const void *value, uint32_t size, uint64_t first, uint64_t later
) {
    rl_path path;
    rl_entry *old = seek(&space->table, key, &path);
    if (old != NULL) {
        rl_tree_unshare(&space->table.by_hash, &path);
        if (old->refs == 1 && old->value_bytes == size && size <= RL_KEYSPACE_BYTES_MAX) {
            memcpy(old->bytes + key.size, value, size);
            renumber(&space->table, &path, later);
            return 0;
        }
    } else if (rl_tree_count(space->table.by_hash) == UINT32_MAX) {
        return -1;
    }
    rl_entry *entry = new_entry(key, value, size);
    if (entry == NULL) return -1;
    account(space, entry, 1);
    if (old != NULL) {
        account(space, old, -1);
        replace(&space->table, &path, entry);
        renumber(&space->table, &path, later);
    } else {
        entry->number = first;
        enlist(&space->table, entry);
        rl_tree_insert(&space->table.by_hash, &path, key.hash, entry, 1);
        if (space->slots != NULL) space->slots[rl_redis_slot(key.data, key.size)]++;
    }
    return old == NULL;
}

static void begin_slots(rl_keyspace *space) {
    rl_path path;
    space->slots = calloc(RL_REDIS_SLOTS, sizeof *space->slots);
    if (space->slots == NULL) return;
    rl_entry *entry = rl_tree_at(space->table.by_hash, 0, &path);
    for (; entry != NULL; entry = rl_tree_next(&path)) space->slots[slot_of(entry)]++;
}

int rl_keyspace_put(rl_keyspace *space, rl_key key, const void *value, uint32_t size, uint64_t expiry) {
    if (prepare(key.size + stored(size)) != 0) return -1;
    uint64_t first = expiry == RL_SAME_NUMBER ? RL_NO_NUMBER : expiry;
    if (put(space, key, value, size, first, expiry) < 0) return -1;
    if (space->slots == NULL && space->table.by_hash->total == SLOTS_FROM) begin_slots(space);
    return 0;
}

int rl_keyspace_share(rl_keyspace *space, uint64_t hash, rl_entry *entry) {
    rl_path path;
    if (rl_pool_reserve() != 0 || rl_tree_count(space->table.by_hash) == UINT32_MAX) return -1;
    if (seek(&space->table, (rl_key){entry->bytes, entry->key_bytes, hash}, &path) != NULL) return 0;
    entry->refs++;
    account(space, entry, 1);
    enlist(&space->table, entry);
    rl_tree_insert(&space->table.by_hash, &path, hash, entry, 1);
    if (space->slots != NULL) {
        space->slots[slot_of(entry)]++;
    } else if (space->table.by_hash->total == SLOTS_FROM) {
        begin_slots(space);
    }
    return 0;
}

/* Gives up an entry that has left both trees.  The pool is reserved. */
static void forget(rl_keyspace *space, rl_entry *entry) {
    account(space, entry, -1);
    if (space->slots != NULL) space->slots[slot_of(entry)]--;
    if (entry->key_bytes + stored(rl_entry_string(entry)->value_bytes) <= 1024) {
        release(entry);
    } else {
        /* One command may remove thousands of large values: leave them to the sweep. */
        rl_node *holder = NULL;
        rl_path path;
        rl_tree_insert(&holder, &path, 0, entry, 1);
        rl_tree_drop(holder);
    }
}

/* Removes the entry of a path.  The pool is reserved. */
static void take_out(rl_keyspace *space, rl_path *path) {
    rl_entry *entry = rl_path_item(path)->to;
    rl_tree_remove(&space->table.by_hash, path);
    unlist(&space->table, entry);
    forget(space, entry);
}

int rl_keyspace_remove(rl_keyspace *space, rl_key key) {
    rl_path path;
    if (rl_pool_reserve() != 0) return -1;
    if (seek(&space->table, key, &path) == NULL) return 0;
    take_out(space, &path);
    return 1;
}

int rl_keyspace_rename(rl_keyspace *space, rl_key key, rl_key new_key) {
    rl_path path;
    const rl_entry *entry = rl_table_find(&space->table, key);
    if (entry == NULL || entry == rl_table_find(&space->table, new_key)) return entry != NULL;
    const rl_entry *string = rl_entry_string(entry);
    int is_long = rl_entry_kind(entry) == RL_STRING && string->value_bytes > COPIED_BYTES_MAX;
    const void *value = is_long ? (const void *)&string : rl_entry_value(entry);
    uint32_t size = is_long ? RL_TAG(RL_RENAMED) : entry->value_bytes;
    /* Its reserve is enough for the removal too. */
    if (rl_keyspace_put(space, new_key, value, size, entry->number) != 0) return -1;
    seek(&space->table, key, &path);
    take_out(space, &path);
    return 1;
}

int rl_keyspace_expire(rl_keyspace *space, rl_key key, uint64_t expiry) {
    rl_path path;
    if (rl_pool_reserve() != 0) return -1;
    if (seek(&space->table, key, &path) == NULL) return 0;
    rl_entry *entry = unshared(&space->table, &path, key);
    if (entry == NULL) return -1;
    renumber(&space->table, &path, expiry);
    return 1;
}

void rl_keyspace_clear(rl_keyspace *space) {
    int is_last = space->table.by_hash != NULL && space->table.by_hash->refs == 1;
    drop(space->table);
    free(space->slots);
    memset(space, 0, sizeof *space);
    /* Enough for the paths that one write has copied. */
    if (is_last) rl_keyspace_sweep(8 * RL_TREE_FAN);
}

size_t rl_count_in_slot(rl_node *root, size_t count, uint32_t slot) {
    rl_path path;
    size_t found = 0;
    rl_entry *entry = rl_tree_at(root, 0, &path);
    for (; entry != NULL && count-- > 0; entry = rl_tree_next(&path)) found += slot_of(entry) == slot;
    return found;
}

/* --- collections ------------------------------------------------------------------------------ */

/* Each reserve of the pool below is enough for its change, and for closing after it. */

int rl_change_open(rl_change *change, rl_keyspace *space, rl_key key, rl_kind kind) {
    static const rl_collection empty;
    rl_path path;
    rl_entry *entry = seek(&space->table, key, &path);
    if (entry != NULL && rl_entry_kind(entry) != kind) return 0;
    if (entry == NULL) {
        if (rl_keyspace_put(space, key, &empty, RL_TAG(kind), RL_NO_NUMBER) != 0) return -1;
        seek(&space->table, key, &path);
    } else if (rl_pool_reserve() != 0) {
        return -1;
    }
    if ((entry = unshared(&space->table, &path, key)) == NULL) return -1;
    account(space, entry, -1);
    rl_collection collection = rl_entry_collection(entry);
    *change = (rl_change){space, key, kind, entry, .items.table = collection.table};
    memcpy(change->last_id, collection.last_id, RL_ID_BYTES);
    return 1;
}

void rl_change_close(rl_change *change) {
    rl_path path;
    rl_entry *entry = change->entry;
    rl_collection collection = {.table = change->items.table};
    memcpy(collection.last_id, change->last_id, RL_ID_BYTES);
    memcpy(entry->bytes + entry->key_bytes, &collection, stored(entry->value_bytes));
    account(change->space, entry, 1);
    if (collection.table.by_hash != NULL || change->kind == RL_STREAM) return;
    seek(&change->space->table, change->key, &path);
    take_out(change->space, &path);
}

int rl_change_put(rl_change *change, rl_key name, const void *value, uint32_t size, double score) {
    uint64_t first = RL_NO_NUMBER, later = RL_SAME_NUMBER;
    if (prepare(name.size + size) != 0) return -1;
    if (change->kind == RL_SORTED_SET) {
        first = later = rl_number_of_score(score);
    } else if (change->kind == RL_HASH) {
        const rl_node *last = change->items.table.by_number;
        while (last != NULL && last->height > 0) last = last->items[last->count - 1].to;
        first = last == NULL ? 0 : last->items[last->count - 1].rank + 1;
    }
    return put(&change->items, name, value, size, first, later);
}

int rl_change_score(rl_change *change, rl_key name, double score, uint64_t *old) {
    /* The cache misses in the tree of scores overlap with those in the tree of members. */
    rl_tree_fetch_leaf(change->items.table.by_number, rl_number_of_score(score));
    const rl_entry *entry = rl_table_find(&change->items.table, name);
    if (entry != NULL) *old = entry->number;
    return rl_change_put(change, name, "", 0, score);
}

/* Adds an item at a position of `by_hash`.  Its rank and key fit there. */
static int insert(rl_change *change, size_t position, rl_key key, const void *value, uint32_t size) {
    rl_path path;
    rl_node **root = &change->items.table.by_hash;
    if (rl_tree_count(*root) == UINT32_MAX || prepare(size) != 0) return -1;
    rl_entry *entry = new_entry(key, value, size);
    if (entry == NULL) return -1;
    if (*root != NULL && rl_tree_at(*root, position, &path) == NULL) {
        rl_tree_at(*root, position - 1, &path);
        path.at[0]++;
    }
    account(&change->items, entry, 1);
    rl_tree_insert(root, &path, key.hash, entry, 1);
    return 1;
}

int rl_change_insert(rl_change *change, size_t position, const void *value, uint32_t size) {
    return insert(change, position, (rl_key){(const uint8_t *)"", 0, 0}, value, size);
}

int rl_change_append(rl_change *change, const uint8_t *id, const void *value, uint32_t size) {
    if (memcmp(id, change->last_id, RL_ID_BYTES) <= 0) return 0;
    rl_key key = {id, RL_ID_BYTES, rl_rank_of_id(id)};
    if (insert(change, rl_tree_count(change->items.table.by_hash), key, value, size) < 0) return -1;
    memcpy(change->last_id, id, RL_ID_BYTES);
    return 1;
}

int rl_change_meta(rl_change *change, rl_key name, const void *value, uint32_t size) {
    rl_path path;
    rl_node **root = &change->items.table.by_number;
    rl_entry *entry = NULL;
    if (prepare(name.size + size) != 0) return -1;
    rl_entry *old = rl_tree_seek(*root, 0, name.data, name.size, &path);
    if (value != NULL) {
        if (rl_tree_count(*root) == UINT32_MAX) return -1;
        if ((entry = new_entry(name, value, size)) == NULL) return -1;
        account(&change->items, entry, 1);
    }
    if (old == NULL) {
        if (entry != NULL) rl_tree_insert(root, &path, 0, entry, 1);
        return 1;
    }
    if (entry == NULL) {
        rl_tree_remove(root, &path);
    } else {
        rl_tree_unshare(root, &path);
        rl_path_item(&path)->to = entry;
    }
    account(&change->items, old, -1);
    release(old);
    return 1;
}

/* --- removing many items ---------------------------------------------------------------------- */

/* The number of items from that of a path to the end of its leaf, but at most `count`. */
static int rest_of_leaf(const rl_path *path, size_t count) {
    int rest = path->nodes[0]->count - path->at[0];
    return (size_t)rest < count ? rest : (int)count;
}

static uint64_t run_of_marks(int at, int count) { return ((1ull << count) - 1) << at; }

/* Removes the marked entries of a leaf of `by_hash`, none of which is in `by_number`.  The pool is
 * reserved. */
static void take_out_marked(rl_keyspace *items, rl_path *path, uint64_t marks) {
    rl_entry *entries[RL_TREE_FAN + 1];
    int count = 0;
    if (marks == 0) return;
    for (int i = 0; i < path->nodes[0]->count; i++) {
        entries[count] = path->nodes[0]->items[i].to;
        count += (int)(marks >> i & 1);
    }
    rl_tree_remove_marked(&items->table.by_hash, path, marks);
    for (int i = 0; i < count; i++) forget(items, entries[i]);
}

/* Removes items of a table that has them in both trees, one by one. */
static int remove_listed(rl_keyspace *items, size_t position, size_t count) {
    rl_path path;
    rl_key keys[RL_TREE_WARM_MAX];
    uint64_t hashes[RL_TREE_WARM_MAX];
    rl_tree_at(items->table.by_number, position, &path);
    int wanted = rest_of_leaf(&path, count < RL_TREE_WARM_MAX ? count : RL_TREE_WARM_MAX), done = 0;
    for (int i = 0; i < wanted; i++) {
        const rl_entry *entry = rl_path_item(&path)[i].to;
        keys[i] = rl_key_of(entry->bytes, entry->key_bytes);
        hashes[i] = keys[i].hash;
    }
    rl_tree_warm(items->table.by_hash, hashes, (size_t)wanted);
    while (done < wanted && rl_keyspace_remove(items, keys[done]) > 0) done++;
    return done > 0 ? done : -1;
}

int rl_change_remove_at(rl_change *change, size_t position, size_t count) {
    rl_path path;
    rl_keyspace *items = &change->items;
    if (change->kind == RL_HASH || change->kind == RL_SORTED_SET) {
        return remove_listed(items, position, count);
    }
    if (rl_pool_reserve() != 0) return -1;
    rl_tree_at(items->table.by_hash, position, &path);
    int removed = rest_of_leaf(&path, count);
    if (removed == 1) {
        take_out(items, &path); /* the pop of a queue, for which marks are slower */
    } else {
        take_out_marked(items, &path, run_of_marks(path.at[0], removed));
    }
    return removed;
}

int rl_change_remove_equal(
    rl_change *change, size_t position, size_t count, int reverse, const void *value, uint32_t size,
    size_t *left
) {
    rl_path path;
    rl_node *root = change->items.table.by_hash;
    if (rl_pool_reserve() != 0) return -1;
    rl_tree_at(root, reverse ? rl_tree_count(root) - 1 - position : position, &path);
    const rl_node *leaf = path.nodes[0];
    uint64_t marks = 0;
    int visited = 0;
    for (int at = path.at[0]; at >= 0 && at < leaf->count; at += reverse ? -1 : 1) {
        const rl_entry *entry = leaf->items[at].to;
        if (entry->value_bytes == size && memcmp(entry->bytes, value, size) == 0) {
            marks |= 1ull << at;
            --*left;
        }
        if ((size_t)++visited == count || *left == 0) break;
    }
    take_out_marked(&change->items, &path, marks);
    return visited;
}

/* Whether an entry comes before another in `by_number`. */
RL_INLINE int precedes(const rl_entry *one, const rl_entry *other) {
    if (one->number != other->number) return one->number < other->number;
    uint32_t size = one->key_bytes < other->key_bytes ? one->key_bytes : other->key_bytes;
    int order = memcmp(one->bytes, other->bytes, size);
    return order != 0 ? order < 0 : one->key_bytes < other->key_bytes;
}

/* The leaf that is so far to the right of a path's, under the same parent; or else the path's own. */
static const rl_node *sibling(const rl_path *path, int distance) {
    if (path->depth < 2 || path->at[1] + distance >= path->nodes[1]->count) return path->nodes[0];
    return path->nodes[1]->items[path->at[1] + distance].to;
}

int rl_filter_step(rl_filter *filter) {
    rl_path path;
    rl_table *table = &filter->items->table;
    if (rl_pool_reserve() != 0) return -1;
    if (filter->count > 0) {
        rl_tree_at(table->by_number, filter->start, &path);
        int removed = rest_of_leaf(&path, filter->count);
        rl_tree_remove_marked(&table->by_number, &path, run_of_marks(path.at[0], removed));
        filter->count -= (size_t)removed;
        return removed;
    }
    if (rl_tree_at(table->by_hash, filter->position, &path) == NULL) return 0;
    const rl_node *leaf = path.nodes[0];
    uint64_t marks = 0;
    int visited = leaf->count - path.at[0];
    /* The entries lie all over the memory, so those of the next leaf are fetched meanwhile. */
    const rl_node *next = sibling(&path, 1), *after_next = sibling(&path, 2);
    for (int at = 0; at < after_next->count; at += 4) rl_prefetch(&after_next->items[at]);
    for (int at = 0; at < next->count; at++) rl_prefetch(next->items[at].to);
    for (int at = path.at[0]; at < leaf->count; at++) {
        const rl_entry *entry = leaf->items[at].to;
        int stays = precedes(entry, filter->first) | precedes(filter->last, entry);
        marks |= (uint64_t)!stays << at;
        filter->position += (size_t)stays;
    }
    take_out_marked(filter->items, &path, marks);
    return visited;
}
