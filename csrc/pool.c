#define _DEFAULT_SOURCE /* madvise */
#include "pool.h"

#include <stdlib.h>

#if defined(__linux__) || defined(__APPLE__)
#include <sys/mman.h>
#include <unistd.h>
#endif

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
enum { GUARD_BYTES = 16 };
#else
#define ASAN_POISON_MEMORY_REGION(at, size) ((void)0)
#define ASAN_UNPOISON_MEMORY_REGION(at, size) ((void)0)
enum { GUARD_BYTES = 0 };
#endif

enum { PAGE_BYTES = 1 << 16, REGION_PAGES = 512 };

typedef struct page {
    struct page *next, *previous; /* among those with room for this size */
    void *freed;                  /* each freed block begins with the address of the next */
    uint32_t taken;               /* blocks in use */
    uint32_t fresh;               /* where the bytes begin that were never used */
} page;

static page *with_room[8192 / 8 + 1];
static page **spare; /* has room for all pages */
static size_t spare_count, page_count, taken_bytes;
static size_t trimmed; /* the first so many spare pages take no memory */

/* Lets the system have its pages that lie wholly in this range. */
static void discard(void *at, size_t size) {
#ifdef MADV_DONTNEED
    uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
    uintptr_t first = ((uintptr_t)at + mask) & ~mask, end = ((uintptr_t)at + size) & ~mask;
    if (first < end) madvise((void *)first, end - first, MADV_DONTNEED);
#endif
}

static page *page_of(void *block) {
    return (page *)((uintptr_t)block & ~(uintptr_t)(PAGE_BYTES - 1));
}

static size_t rounded(size_t size) {
    size_t mask = size <= 256 ? 7 : size <= 2048 ? 31 : 127;
    return (size + GUARD_BYTES + mask) & ~mask;
}

static int is_full(const page *at, size_t step) {
    return at->freed == NULL && at->fresh + step > PAGE_BYTES;
}

static void enlist(page *at, size_t step) {
    at->previous = NULL;
    at->next = with_room[step / 8];
    if (at->next != NULL) at->next->previous = at;
    with_room[step / 8] = at;
}

static void delist(page *at, size_t step) {
    if (at->next != NULL) at->next->previous = at->previous;
    *(at->previous != NULL ? &at->previous->next : &with_room[step / 8]) = at->next;
}

int rl_pool_reserve(void) {
    if (RL_LIKELY(spare_count >= RL_POOL_RESERVED)) return 0;
    page **grown = realloc(spare, (page_count + REGION_PAGES) * sizeof *spare);
    if (grown == NULL) return -1;
    spare = grown;
    uint8_t *region = malloc((size_t)(REGION_PAGES + 1) * PAGE_BYTES);
    if (region == NULL) return -1;
    memmove(spare + REGION_PAGES, spare, spare_count * sizeof *spare);
    for (size_t i = 0; i < REGION_PAGES; i++) {
        spare[i] = page_of(region + (REGION_PAGES - i) * PAGE_BYTES);
    }
    spare_count += REGION_PAGES;
    trimmed += REGION_PAGES;
    page_count += REGION_PAGES;
    return 0;
}

void *rl_pool_take(size_t size) {
    if (size > RL_POOL_SMALL_BYTES) {
        void *large = malloc(size);
        if (large != NULL) taken_bytes += size;
        return large;
    }
    size_t step = rounded(size);
    page *at = with_room[step / 8];
    if (at == NULL) {
        at = spare[--spare_count];
        if (trimmed > spare_count) trimmed = spare_count;
        *at = (page){.fresh = sizeof *at};
        ASAN_POISON_MEMORY_REGION(at + 1, PAGE_BYTES - sizeof *at);
        enlist(at, step);
    }
    void *block = at->freed != NULL ? at->freed : (uint8_t *)at + at->fresh;
    ASAN_UNPOISON_MEMORY_REGION(block, size);
    if (at->freed != NULL) {
        memcpy(&at->freed, block, sizeof block);
    } else {
        at->fresh += (uint32_t)step;
    }
    at->taken++;
    taken_bytes += size;
    if (is_full(at, step)) delist(at, step);
    return block;
}

void rl_pool_give(void *block, size_t size) {
    taken_bytes -= size;
    if (size > RL_POOL_SMALL_BYTES) {
        discard(block, size);
        free(block);
        return;
    }
    size_t step = rounded(size);
    page *at = page_of(block);
    if (is_full(at, step)) enlist(at, step);
    memcpy(block, &at->freed, sizeof block);
    at->freed = block;
    ASAN_POISON_MEMORY_REGION(block, step);
    if (--at->taken == 0) {
        delist(at, step);
        spare[spare_count++] = at;
    }
}

int rl_pool_trim(size_t count) {
    for (; count > 0 && trimmed < spare_count; count--) discard(spare[trimmed++], PAGE_BYTES);
    return trimmed < spare_count;
}

size_t rl_pool_bytes(void) { return taken_bytes; }
