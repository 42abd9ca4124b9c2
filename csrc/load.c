#include "load.h"

/* Each `take` and `load` function returns 1, or 0 for bytes that it refuses, or -1. */

static int take_key(rl_packed *packed, rl_key *key) {
    const uint8_t *data;
    uint32_t size;
    if (!rl_packed_bytes(packed, &data, &size)) return 0;
    *key = rl_key_of(data, size);
    return 1;
}

static int take_id(rl_packed *packed, const uint8_t **id) {
    uint32_t size;
    return rl_packed_bytes(packed, id, &size) && size == RL_ID_BYTES;
}

static int load_item(void *target, rl_packed *packed) {
    rl_change *change = target;
    const uint8_t *value = packed->at, *id;
    uint32_t size = 0;
    double score = 0;
    rl_key name;
    if (change->kind == RL_LIST) {
        if (!rl_packed_bytes(packed, &value, &size)) return 0;
        return rl_change_insert(change, rl_tree_count(change->items.table.by_hash), value, size);
    }
    if (change->kind == RL_STREAM) {
        if (!take_id(packed, &id)) return 0;
        value = packed->at;
        if (!rl_packed_fields(packed)) return 0;
        return rl_change_append(change, id, value, (uint32_t)(packed->at - value));
    }
    if (!take_key(packed, &name)) return 0;
    if (change->kind == RL_HASH && !rl_packed_bytes(packed, &value, &size)) return 0;
    if (change->kind == RL_SORTED_SET && !rl_packed_float(packed, &score)) return 0;
    return rl_change_put(change, name, value, size, score) < 0 ? -1 : 1;
}

static int64_t each(int (*load)(void *, rl_packed *), void *target, rl_packed *packed, size_t count) {
    size_t done = 0;
    for (rl_packed ahead = *packed; done < count; done++) {
        int result = load(target, &ahead);
        if (result < 0) return -1;
        if (result == 0) break;
        *packed = ahead;
    }
    return (int64_t)done;
}

/* Takes what stands before the items of a collection. */
static int take_head(rl_packed *packed, rl_kind *kind, const uint8_t **last_id, uint32_t *count) {
    uint64_t number;
    *kind = RL_HASH;
    if (rl_packed_array(packed, count)) {
        if (!rl_packed_number(packed, &number) || number < RL_LIST || number > RL_STREAM) return 0;
        *kind = (rl_kind)number;
        if (*count != (*kind == RL_STREAM ? 3u : 2u)) return 0;
        if (*kind == RL_STREAM && !take_id(packed, last_id)) return 0;
    }
    int is_array = *kind == RL_LIST || *kind == RL_SET;
    if (!(is_array ? rl_packed_array(packed, count) : rl_packed_map(packed, count))) return 0;
    return *count > 0 || *kind == RL_STREAM;
}

static int load_key(void *target, rl_packed *packed) {
    rl_keyspace *space = target;
    const uint8_t *value, *last_id = NULL;
    uint32_t size, count;
    rl_change change;
    rl_kind kind;
    rl_key key;
    if (!take_key(packed, &key)) return 0;
    if (rl_packed_bytes(packed, &value, &size)) {
        return rl_keyspace_put(space, key, value, size, RL_NO_NUMBER) < 0 ? -1 : 1;
    }
    if (!take_head(packed, &kind, &last_id, &count) || rl_table_find(&space->table, key)) return 0;
    if (rl_change_open(&change, space, key, kind) < 0) return -1;
    int64_t done = rl_load_items(&change, packed, count);
    int is_whole = done == count && rl_tree_count(change.items.table.by_hash) == count;
    if (last_id != NULL) {
        is_whole &= memcmp(last_id, change.last_id, RL_ID_BYTES) >= 0;
        memcpy(change.last_id, last_id, RL_ID_BYTES);
    }
    rl_change_close(&change);
    if (is_whole) return 1;
    return rl_keyspace_remove(space, key) < 0 || done < 0 ? -1 : 0;
}

static int load_expiry(void *space, rl_packed *packed) {
    uint64_t moment;
    rl_key key;
    if (!take_key(packed, &key) || !rl_packed_number(packed, &moment) || moment >> 63) return 0;
    return rl_keyspace_expire(space, key, moment);
}

int64_t rl_load_keys(rl_keyspace *space, rl_packed *packed, size_t count) {
    return each(load_key, space, packed, count);
}

int64_t rl_load_expiries(rl_keyspace *space, rl_packed *packed, size_t count) {
    return each(load_expiry, space, packed, count);
}

int64_t rl_load_items(rl_change *change, rl_packed *packed, size_t count) {
    return each(load_item, change, packed, count);
}
