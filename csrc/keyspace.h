/* The keys of a store, and the items of a collection: each is a table, two trees over its entries.
 *
 *     table        by_hash: all entries                  by_number: those with a number
 *     keys         by XXH3 of the key, as SCAN goes      by expiry
 *     hash         by XXH3 of the field                  in the order first set
 *     set          by XXH3 of the member                 none
 *     sorted set   by XXH3 of the member                 by score, then by member
 *     list         by position: no ranks and no keys     none
 *     stream       by id, which is the key               its metadata, by name
 *
 * A stream's metadata are entries of their own, without ranks and numbers.  They count as its items.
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

/* RL_RENAMED is a long string that stays in the entry of its former key. */
typedef enum rl_kind {
    RL_STRING, RL_HASH, RL_LIST, RL_SET, RL_SORTED_SET, RL_STREAM, RL_RENAMED
} rl_kind;

enum { RL_ID_BYTES = 16 }; /* of a stream's id: two big-endian numbers */

#define RL_TAG(kind) (0u - (uint32_t)(kind))   /* as value_bytes: the value is no plain string */
#define RL_KEYSPACE_BYTES_MAX (UINT32_MAX - 8) /* of a key, and of a value */
#define RL_SAME_NUMBER (UINT64_MAX - 1)

typedef struct rl_table {
    rl_node *by_hash, *by_number;
    uint64_t key_bytes, value_bytes; /* sums; a collection counts as a value with all its bytes */
} rl_table;

/* The value of a key that is no string.  Only a stream has, and stores, `last_id`. */
typedef struct rl_collection {
    rl_table table;
    uint8_t last_id[RL_ID_BYTES];
} rl_collection;

typedef struct rl_keyspace {
    rl_table table;
    uint64_t collections[RL_RENAMED], items[RL_RENAMED]; /* of each kind */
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

RL_INLINE rl_kind rl_entry_kind(const rl_entry *entry) {
    uint32_t size = entry->value_bytes;
    return size <= RL_KEYSPACE_BYTES_MAX || size == RL_TAG(RL_RENAMED) ? RL_STRING : RL_TAG(size);
}

/* The entry that has the bytes of this entry's string. */
RL_INLINE const rl_entry *rl_entry_string(const rl_entry *entry) {
    if (entry->value_bytes == RL_TAG(RL_RENAMED)) memcpy(&entry, rl_entry_value(entry), sizeof entry);
    return entry;
}

/* The collection of an entry, borrowed. */
rl_collection rl_entry_collection(const rl_entry *entry);

/* The number of a score, which is no NaN, and back.  Numbers ascend with scores, and -0 is 0. */
uint64_t rl_number_of_score(double score);
double rl_score_of_number(uint64_t number);

/* The rank of a stream's id. */
uint64_t rl_rank_of_id(const uint8_t *id);

rl_entry *rl_table_find(const rl_table *table, rl_key key);

/* An independent copy.  O(1). */
rl_table rl_table_copy(rl_table table);

/* Empties it in O(1).  Most memory is freed later: by writes, and by rl_keyspace_sweep. */
void rl_keyspace_clear(rl_keyspace *space);

/* Frees about `work` small entries of all keyspaces.  Returns whether more is left. */
int rl_keyspace_sweep(size_t work);

/* Sets a key to a string; or to a copy of the rl_collection at `value`, if size is an RL_TAG.
 * `expiry` may be RL_NO_NUMBER or RL_SAME_NUMBER. */
int rl_keyspace_put(rl_keyspace *space, rl_key key, const void *value, uint32_t size, uint64_t expiry);

/* Adds an entry of another keyspace without copying it, unless its key is there. */
int rl_keyspace_share(rl_keyspace *space, uint64_t hash, rl_entry *entry);

/* These return whether the key was there. */
int rl_keyspace_remove(rl_keyspace *space, rl_key key);
int rl_keyspace_expire(rl_keyspace *space, rl_key key, uint64_t expiry);
int rl_keyspace_rename(rl_keyspace *space, rl_key key, rl_key new_key);

/* A collection that is being changed.  Its keyspace must not be used until it is closed. */
typedef struct rl_change {
    rl_keyspace *space;
    rl_key key;
    rl_kind kind;
    rl_entry *entry;
    rl_keyspace items;
    uint8_t last_id[RL_ID_BYTES];
} rl_change;

/* Opens a key's collection, which is new if the key is missing.  Returns 1, or 0 for another kind. */
int rl_change_open(rl_change *change, rl_keyspace *space, rl_key key, rl_kind kind);

/* Removes the key if its collection is empty, unless it is a stream.  This cannot fail. */
void rl_change_close(rl_change *change);

/* Sets a field, or a member with an empty value; only a sorted set uses `score`.  Returns whether it
 * is new. */
int rl_change_put(rl_change *change, rl_key name, const void *value, uint32_t size, double score);

/* Does the same for a sorted set.  If the member is not new, `old` gets the number of its score. */
int rl_change_score(rl_change *change, rl_key name, double score, uint64_t *old);

/* Adds an element to a list, before a position that is at most its length. */
int rl_change_insert(rl_change *change, size_t position, const void *value, uint32_t size);

/* Adds an entry to a stream.  Returns 0, and adds nothing, unless `id` is above `last_id`. */
int rl_change_append(rl_change *change, const uint8_t *id, const void *value, uint32_t size);

/* Sets one of a stream's metadata, or removes it if `value` is NULL. */
int rl_change_meta(rl_change *change, rl_key name, const void *value, uint32_t size);

/* The three functions below do no more than one leaf's work, so callers repeat them. */

/* Removes 1 ... `count` items from a position on, and returns how many.  The position exists: for a
 * hash or a sorted set, it is one in `by_number`. */
int rl_change_remove_at(rl_change *change, size_t position, size_t count);

/* Visits 1 ... `count` elements of a list from an existing position on, and returns how many.  With
 * `reverse`, positions count from the tail.  It removes those that equal `value`, and subtracts
 * their number from `*left`.  It stops when that is 0, which it is not at first. */
int rl_change_remove_equal(
    rl_change *change, size_t position, size_t count, int reverse, const void *value, uint32_t size,
    size_t *left
);

/* The removal of a long range from a sorted set, by one pass over all its members.  That spares a
 * search for each removed one.  Until it is done, `items` may only be cleared. */
typedef struct rl_filter {
    rl_keyspace *items;           /* a copy of the sorted set */
    const rl_entry *first, *last; /* of the range; the original keeps them alive */
    size_t start, count;          /* what `by_number` still has of the range */
    size_t position;              /* `by_hash` has nothing of the range before it */
} rl_filter;

/* Returns the number of members that it has visited, or 0 when the removal is done. */
int rl_filter_step(rl_filter *filter);

/* How many of the first `count` entries of a tree are in a slot. */
size_t rl_count_in_slot(rl_node *root, size_t count, uint32_t slot);

#endif
