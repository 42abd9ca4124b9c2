/* Takes and gives blocks at random.  None may overlap, gaps must serve other sizes, and in the end
 * all pages must be spare. */
#include "pool.c"

#include <assert.h>
#include <stdio.h>

enum { BLOCKS = 20000 };
static uint8_t *blocks[BLOCKS];
static size_t sizes[BLOCKS];

static void take(size_t at, size_t size) {
    assert(rl_pool_reserve() == 0);
    blocks[at] = memset(rl_pool_take(size), (uint8_t)at, size);
    sizes[at] = size;
    assert((uintptr_t)blocks[at] % WORD == 0);
}

static void give(size_t at) {
    if (blocks[at] == NULL) return;
    assert(blocks[at][0] == (uint8_t)at && memcmp(blocks[at], blocks[at] + 1, sizes[at] - 1) == 0);
    rl_pool_give(blocks[at], sizes[at]);
    blocks[at] = NULL;
}

static void give_all(void) {
    for (size_t at = 0; at < BLOCKS; at++) give(at);
    assert(rl_pool_bytes() == 0 && spare_count == page_count);
    for (size_t list = 0; list < LISTS; list++) assert(lists[list] == NULL && filled[list / 64] == 0);
}

static int is_dense(void) { return (page_count - spare_count) * PAGE_BYTES < rl_pool_bytes() * 5 / 4; }

int main(void) {
    const size_t longest[] = {30, 100, 2000, RL_POOL_SMALL_BYTES + 100};
    for (int round = 0; round < 4; round++) {
        for (int step = 0; step < 100000; step++) {
            size_t at = (size_t)rand() % BLOCKS;
            give(at);
            if (rand() % 3) take(at, 1 + (size_t)rand() % longest[round]);
            if (step % 999 == 0) rl_pool_trim(9);
        }
        assert(round < 2 || is_dense());
        give_all();
    }
    /* Records grow, and one in twenty of each size stays. */
    for (size_t age = 0; age < 9; age++) {
        for (size_t at = 0; at < BLOCKS; at++) {
            if (blocks[at] == NULL) take(at, 1000 + 100 * age + (size_t)rand() % 50);
        }
        assert(is_dense());
        for (size_t at = 0; at < BLOCKS; at++) {
            if (sizes[at] >= 1000 + 100 * age && rand() % 20) give(at);
        }
    }
    give_all();
    puts("pool: ok");
}
