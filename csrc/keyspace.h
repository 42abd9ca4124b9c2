/* The keys of a store, and the fields of a hash: both are a table, two trees over the same entries.
 *
 *     by_hash     all entries, by XXH3 of the key: for lookups, and the order of SCAN
 *     by_number   those with a number: a key's expiry, or a field's place in the order first set
 *
 * The hash has no secret, so that all replicas have one order.  Keys that are made to collide still
 * cost only O(log n) comparisons.
 *
 * Zeros are an empty table.  All tables share one pool, so callers take turns.  But any thread may
 * at any time read a table that nobody changes.  A call that returns -1 found no memory, and has
 * changed nothing. */
#ifndef RL_KEYSPACE_H
#define RL_KEYSPACE_H

#include "tree.h"

#define RL_KEYSPACE_HASH UINT32_MAX            /* as value_bytes: the value is a table */
#define RL_KEYSPACE_BYTES_MAX (UINT32_MAX - 1) /* of a key, and of a value */
#define RL_SAME_NUMBER (UINT64_MAX - 1)

typedef struct rl_table {
    rl_node *by_hash, *by_number;
    uint64_t key_bytes, value_bytes; /* sums; a hash counts as a value with its fields and values */
} rl_table;

typedef struct rl_keyspace {
    rl_table table;
    uint64_t hash_count, field_count;
    uint32_t *slots; /* keys in each Redis slot; NULL in small keyspaces and in copies */
} rl_keyspace;

typedef struct rl_key {
    const uint8_t *data;
    size_t size;
    uint64_t hash;
} rl_key;

rl_key rl_key_of(const uint8_t *data, size_t size);

RL_INLINE const uint8_t *rl_entry_value(const rl_entry *entry) {
    return entry->bytes + entry->key_bytes;
}

RL_INLINE int rl_entry_is_hash(const rl_entry *entry) {
    return entry->value_bytes == RL_KEYSPACE_HASH;
}

/* The fields of a hash, borrowed. */
RL_INLINE rl_table rl_entry_fields(const rl_entry *entry) {
    rl_table fields;
    memcpy(&fields, rl_entry_value(entry), sizeof fields);
    return fields;
}

rl_entry *rl_table_find(const rl_table *table, rl_key key);

/* An independent copy.  O(1). */
rl_table rl_table_copy(rl_table table);

/* Empties it in O(1).  Most memory is freed later: by writes, and by rl_keyspace_sweep. */
void rl_keyspace_clear(rl_keyspace *space);

/* Frees about `work` small entries of all keyspaces.  Returns whether more is left. */
int rl_keyspace_sweep(size_t work);

/* Sets a key to a string; or to a copy of the rl_table at `value`, if size is RL_KEYSPACE_HASH.
 * `expiry` may be RL_NO_NUMBER or RL_SAME_NUMBER. */
int rl_keyspace_put(rl_keyspace *space, rl_key key, const void *value, uint32_t size, uint64_t expiry);

/* Adds an entry of another keyspace without copying it, unless its key is there. */
int rl_keyspace_share(rl_keyspace *space, uint64_t hash, rl_entry *entry);

/* These return whether the key was there. */
int rl_keyspace_remove(rl_keyspace *space, rl_key key);
int rl_keyspace_expire(rl_keyspace *space, rl_key key, uint64_t expiry);

/* Sets a field, or removes it if `value` is NULL.  The key must hold a hash.  Returns whether the
 * number of fields changed. */
int rl_keyspace_field(rl_keyspace *space, rl_key key, rl_key field, const void *value, uint32_t size);

/* How many of the first `count` entries of a tree are in a slot. */
size_t rl_count_in_slot(rl_node *root, size_t count, uint32_t slot);

#endif
