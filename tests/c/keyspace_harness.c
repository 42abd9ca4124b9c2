/* Changes a keyspace while allocations fail and another thread packs a copy of it.
 * A failed change must change nothing, the copy must stay, and nothing may leak. */
#define rl_pool_reserve real_reserve
#define rl_pool_take real_take
#include "pool.c"
#undef rl_pool_reserve
#undef rl_pool_take

#include <assert.h>
#include <pthread.h>
#include <stdio.h>

#include "cut.h"

int rl_pool_reserve(void) { return rand() % 50 ? real_reserve() : -1; }

void *rl_pool_take(size_t size) {
    return size > RL_POOL_SMALL_BYTES && rand() % 3 == 0 ? NULL : real_take(size);
}

static void *digest(void *argument) {
    const rl_table *table = argument;
    uintptr_t sum = table->key_bytes * 31 + table->value_bytes;
    uint8_t piece[999];
    rl_cut cut;
    rl_cut_begin(&cut, *table);
    for (size_t size; (size = rl_cut_read(&cut, piece, sizeof piece)) > 0;) {
        sum = sum * 31 + rl_key_of(piece, size).hash;
    }
    return (void *)sum;
}

/* Adds an item to a collection, or removes one. */
static int change_items(
    rl_keyspace *space, rl_key key, rl_kind kind, rl_key name, const uint8_t *value, uint32_t size
) {
    static uint32_t next_id;
    uint8_t id[RL_ID_BYTES] = {0};
    rl_change change;
    int result = rl_change_open(&change, space, key, kind);
    if (result < 0) return result;
    size_t count = rl_tree_count(change.items.table.by_hash);
    size_t most = rand() % 50 ? 1 : 70;
    if (value == NULL && count > 0 && kind == RL_LIST && rand() % 4 == 0) {
        result = rl_change_remove_equal(&change, (size_t)rand() % count, 70, rand() % 2, "", 0, &most);
    } else if (value == NULL) {
        result = count == 0 ? 0 : rl_change_remove_at(&change, (size_t)rand() % count, most);
    } else if (kind == RL_LIST) {
        result = rl_change_insert(&change, (size_t)rand() % (count + 1), value, size);
    } else if (kind == RL_STREAM) {
        next_id++;
        for (int i = 0; i < 4; i++) id[9 - i] = (uint8_t)(next_id >> 8 * i);
        result = rl_change_append(&change, id, value, size);
    } else {
        result = rl_change_put(&change, name, value, kind == RL_HASH ? size : 0, rand() % 5);
    }
    rl_change_close(&change);
    return result;
}

static int change(rl_keyspace *space, int key_count, int removes) {
    static const rl_collection empty;
    static uint8_t value[70000];
    int kind = rand() % 4, other = rand() % key_count;
    int name = kind == 0 ? -1 - rand() % RL_STREAM : rand() % key_count; /* or minus an rl_kind */
    uint32_t size = rand() % key_count < 5 ? RL_POOL_SMALL_BYTES : (uint32_t)rand() % 3;
    rl_key key = rl_key_of((uint8_t *)&name, sizeof name);
    rl_key field = rl_key_of((uint8_t *)&other, sizeof other);
    if (name % 3 == 0) key.hash = 7;
    if (kind == 2 && rand() % key_count < 2) size = sizeof value;
    value[0]++;
    if (kind == 0 && rl_table_find(&space->table, key) == NULL) {
        if (-name == RL_STREAM) return rl_keyspace_put(space, key, &empty, RL_TAG(RL_STREAM), 3);
        removes = 0;
    }
    if (kind == 0 && other > 0) {
        return change_items(space, key, (rl_kind)-name, field, removes ? NULL : value, size);
    }
    if (kind == 3 && other % 4 == 1) {
        if (other % 3 == 0) field.hash = 7;
        return rl_keyspace_rename(space, key, field);
    }
    if (kind == 1) return rl_keyspace_expire(space, key, removes ? RL_NO_NUMBER : other % 9u);
    if (kind == 0 || removes) return rl_keyspace_remove(space, key);
    return rl_keyspace_put(space, key, value, size, other % 2 ? RL_SAME_NUMBER : RL_NO_NUMBER);
}

int main(void) {
    rl_keyspace space = {0};
    int failures = 0;
    for (int round = 0; round < 60; round++) {
        int is_small = round < 30; /* enough to compare after each failure */
        rl_keyspace copy = {.table = rl_table_copy(space.table)};
        void *wanted = digest(&copy.table), *found;
        pthread_t thread;
        assert(pthread_create(&thread, NULL, digest, &copy.table) == 0);
        for (int step = 0; step < (is_small ? 100 : 4000); step++) {
            void *before = is_small ? digest(&space.table) : NULL;
            int removes = rand() % 10 < (round / 15 % 2 ? 9 : 1);
            if (change(&space, is_small ? 20 : 9000, removes) < 0 && is_small) {
                assert(digest(&space.table) == before);
                failures++;
            }
            if (step % 99 == 0) rl_pool_trim(9);
        }
        if (round == 59) rl_keyspace_clear(&space);
        pthread_join(thread, &found);
        assert(found == wanted && digest(&copy.table) == wanted);
        rl_keyspace_clear(&copy);
    }
    rl_keyspace_sweep(SIZE_MAX);
    assert(failures > 0 && rl_pool_bytes() == 0);
    printf("%d failures: ok\n", failures);
}
