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

static int change(rl_keyspace *space, int key_count, int removes) {
    static uint8_t value[RL_POOL_SMALL_BYTES];
    int kind = rand() % 4, other = rand() % key_count;
    int name = kind == 0 ? -1 - rand() % 2 : rand() % key_count; /* hashes are negative */
    uint32_t size = rand() % key_count < 5 ? sizeof value : (uint32_t)rand() % 3;
    rl_key key = rl_key_of((uint8_t *)&name, sizeof name);
    rl_key field = rl_key_of((uint8_t *)&other, sizeof other);
    if (name % 3 == 0) key.hash = 7;
    value[0]++;
    if (kind == 0 && rl_table_find(&space->table, key) == NULL) {
        return rl_keyspace_put(space, key, &(rl_table){0}, RL_KEYSPACE_HASH, 3);
    }
    if (kind == 0 && other > 0) return rl_keyspace_field(space, key, field, removes ? NULL : value, size);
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
