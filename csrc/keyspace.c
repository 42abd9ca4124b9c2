#include "keyspace.h"

#include <stdlib.h>

#include "crc.h"
#include "pool.h"
#include "xxh3.h"

/* Fewer keys are counted when somebody asks: the counters would take more memory than they do. */
enum { SLOTS_FROM = 512 };

rl_key rl_key_of(const uint8_t *data, size_t size) {
    return (rl_key){data, size, rl_xxh3_bytes(data, size, 0, rl_xxh3_default_secret)};
}

/* --- entries ---------------------------------------------------------------------------------- */

static size_t stored(uint32_t size) { return size == RL_KEYSPACE_HASH ? sizeof(rl_table) : size; }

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
    if (rl_entry_is_hash(entry)) rl_table_copy(rl_entry_fields(entry));
    return entry;
}

static void drop(rl_table table) {
    rl_tree_drop(table.by_hash);
    rl_tree_drop(table.by_number);
}

static size_t release(rl_entry *entry) {
    if (--entry->refs > 0) return 0;
    if (rl_entry_is_hash(entry)) drop(rl_entry_fields(entry));
    size_t size = entry_bytes(entry->key_bytes, entry->value_bytes);
    rl_pool_give(entry, size);
    return work_of(size);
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
    uint64_t times = (uint64_t)sign, size = entry->value_bytes;
    if (rl_entry_is_hash(entry)) {
        rl_table fields = rl_entry_fields(entry);
        size = fields.key_bytes + fields.value_bytes;
        space->hash_count += times;
        space->field_count += times * rl_tree_count(fields.by_hash);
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
        if (old->refs == 1 && old->value_bytes == size && size != RL_KEYSPACE_HASH) {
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

int rl_keyspace_remove(rl_keyspace *space, rl_key key) {
    rl_path path, alone;
    if (rl_pool_reserve() != 0) return -1;
    rl_entry *entry = seek(&space->table, key, &path);
    if (entry == NULL) return 0;
    rl_tree_remove(&space->table.by_hash, &path);
    unlist(&space->table, entry);
    account(space, entry, -1);
    if (space->slots != NULL) space->slots[slot_of(entry)]--;
    if (stored(entry->value_bytes) <= 1024) {
        release(entry);
    } else {
        /* One command may remove thousands of large values: leave them to the sweep. */
        rl_node *holder = NULL;
        rl_tree_insert(&holder, &alone, 0, entry, 1);
        rl_tree_drop(holder);
    }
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

static int put_field(rl_keyspace *fields, rl_key field, const void *value, uint32_t size) {
    const rl_node *last = fields->table.by_number;
    while (last != NULL && last->height > 0) last = last->items[last->count - 1].to;
    uint64_t place = last == NULL ? 0 : last->items[last->count - 1].rank + 1;
    return put(fields, field, value, size, place, RL_SAME_NUMBER);
}

int rl_keyspace_field(rl_keyspace *space, rl_key key, rl_key field, const void *value, uint32_t size) {
    rl_path path;
    if (prepare(field.size + size) != 0) return -1;
    seek(&space->table, key, &path);
    rl_entry *entry = unshared(&space->table, &path, key);
    if (entry == NULL) return -1;
    account(space, entry, -1);
    rl_keyspace fields = {.table = rl_entry_fields(entry)};
    int result =
        value == NULL ? rl_keyspace_remove(&fields, field) : put_field(&fields, field, value, size);
    memcpy(entry->bytes + key.size, &fields.table, sizeof fields.table);
    account(space, entry, 1);
    return result;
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
