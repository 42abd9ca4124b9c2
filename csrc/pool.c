#define _DEFAULT_SOURCE /* madvise */
#include "pool.h"

#include <stdlib.h>

#include "bits.h"

#if defined(__linux__) || defined(__APPLE__)
#include <sys/mman.h>
#include <unistd.h>
#endif

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#define IN_GAPS __attribute__((no_sanitize_address)) /* they stay poisoned for all other code */
enum { GUARD_BYTES = 16 };
#else
#define ASAN_POISON_MEMORY_REGION(at, size) ((void)0)
#define ASAN_UNPOISON_MEMORY_REGION(at, size) ((void)0)
#define IN_GAPS
enum { GUARD_BYTES = 0 };
#endif

/* Sizes count in words of 8 bytes. */
enum { WORD = 8, PAGE_BYTES = 1 << 16, PAGE_WORDS = PAGE_BYTES / WORD, REGION_PAGES = 512 };
enum { HUGE_PAGE_BYTES = 1 << 21 };

/* Blocks have no headers.  So a bit marks the first and the last word of each gap, and those words
 * hold its length.  The page's own last word is never used, so every block has two neighbours.
 * Invariant: no two gaps touch. */
typedef struct page {
    uint64_t edges[PAGE_WORDS / 64];
} page;

enum { USABLE_WORDS = PAGE_WORDS - sizeof(page) / WORD - 1 };

/* A gap is in the list of its length.  Neither a gap nor a block is shorter than this struct. */
typedef struct gap {
    uint64_t words;
    struct gap *next, *previous;
} gap;

/* The last list has all gaps that are too long for the others, and so fits every small block. */
enum { WORDS_MIN = 3, LISTS = 1024 };
_Static_assert((RL_POOL_SMALL_BYTES + GUARD_BYTES) / WORD + WORDS_MIN < LISTS, "too few lists");

static gap *lists[LISTS];
static uint64_t filled[LISTS / 64]; /* a bit for each list that has a gap */
static page **spare; /* has room for all pages */
static size_t spare_count, page_count, taken_bytes;
static size_t trimmed; /* the first so many spare pages take no memory */
#ifdef __GLIBC__
static uintptr_t heap_first = UINTPTR_MAX; /* where the heap ended before the first block */
#endif

/* Lets the system have its pages that lie wholly in this range. */
static void discard(void *at, size_t size) {
#ifdef MADV_DONTNEED
    uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
    uintptr_t first = ((uintptr_t)at + mask) & ~mask, end = ((uintptr_t)at + size) & ~mask;
    if (first < end) madvise((void *)first, end - first, MADV_DONTNEED);
#endif
}

/* Keeps transparent huge pages from this range, whose ends are those of pages.  The system would
 * otherwise fill the discarded pages again, to join them with their neighbours.  The range must not
 * reach into a mapping of somebody else, which could no longer be resized if this divides it. */
static void refuse_huge_pages(uintptr_t first, uintptr_t end) {
#ifdef MADV_NOHUGEPAGE
    if (first < end) madvise((void *)first, end - first, MADV_NOHUGEPAGE);
#endif
}

/* The same for a large block, if it is in glibc's heap.  Any other has a mapping of its own, which
 * ends with it.  Whole huge pages are refused, or each block would divide the heap's mapping. */
static void refuse_huge_pages_in_heap(void *block, size_t size) {
#ifdef __GLIBC__
    uintptr_t at = (uintptr_t)block, mask = HUGE_PAGE_BYTES - 1, heap_end = (uintptr_t)sbrk(0);
    uintptr_t first = at & ~mask, end = (at + size + mask) & ~mask;
    if (at >= heap_first && at < heap_end) {
        refuse_huge_pages(first < heap_first ? heap_first : first, end < heap_end ? end : heap_end);
    }
#endif
}

static page *page_of(void *block) {
    return (page *)((uintptr_t)block & ~(uintptr_t)(PAGE_BYTES - 1));
}

static size_t words_of(size_t size) {
    size_t words = (size + GUARD_BYTES + WORD - 1) / WORD;
    return words < WORDS_MIN ? WORDS_MIN : words;
}

static int is_edge(uint64_t *word) {
    size_t at = (uintptr_t)word % PAGE_BYTES / WORD;
    return page_of(word)->edges[at / 64] >> at % 64 & 1;
}

static void flip_edges(uint64_t *first, size_t words) {
    uint64_t *edges = page_of(first)->edges;
    size_t at = (uintptr_t)first % PAGE_BYTES / WORD, last = at + words - 1;
    edges[at / 64] ^= (uint64_t)1 << at % 64;
    edges[last / 64] ^= (uint64_t)1 << last % 64;
}

static size_t list_of(size_t words) { return words < LISTS ? words : LISTS - 1; }

IN_GAPS static void add_gap(uint64_t *first, size_t words) {
    flip_edges(first, words);
    first[0] = words;
    if (words != WORDS_MIN) first[words - 1] = words;
    size_t list = list_of(words);
    gap *added = (gap *)first;
    added->previous = NULL;
    added->next = lists[list];
    if (added->next != NULL) added->next->previous = added;
    lists[list] = added;
    filled[list / 64] |= (uint64_t)1 << list % 64;
}

/* Returns its length. */
IN_GAPS static size_t remove_gap(uint64_t *first) {
    size_t words = (size_t)first[0], list = list_of(words);
    flip_edges(first, words);
    gap *removed = (gap *)first;
    if (removed->next != NULL) removed->next->previous = removed->previous;
    *(removed->previous != NULL ? &removed->previous->next : &lists[list]) = removed->next;
    if (lists[list] == NULL) filled[list / 64] &= ~((uint64_t)1 << list % 64);
    return words;
}

/* The first word of the gap that ends before this word.  The shortest gap has no room for its
 * length at its end, so its bit tells. */
IN_GAPS static uint64_t *gap_before(uint64_t *end) {
    return is_edge(end - WORDS_MIN) ? end - WORDS_MIN : end - end[-1];
}

/* A gap of just this length, or else the shortest whose rest can be a gap, or NULL. */
static gap *best_fit(size_t words) {
    if (lists[words] != NULL) return lists[words];
    size_t least = words + WORDS_MIN, at = least / 64;
    uint64_t bits = filled[at] & UINT64_MAX << least % 64;
    while (bits == 0) {
        if (++at == LISTS / 64) return NULL;
        bits = filled[at];
    }
    return lists[64 * at + rl_lowest_bit(bits)];
}

/* Takes a spare page, and returns its first usable word. */
static uint64_t *new_page(void) {
    page *at = spare[--spare_count];
    if (trimmed > spare_count) trimmed = spare_count;
    memset(at, 0, sizeof *at);
    ASAN_POISON_MEMORY_REGION(at + 1, PAGE_BYTES - sizeof *at);
    return (uint64_t *)(at + 1);
}

int rl_pool_reserve(void) {
    if (RL_LIKELY(spare_count >= RL_POOL_RESERVED)) return 0;
    page **grown = realloc(spare, (page_count + REGION_PAGES) * sizeof *spare);
    if (grown == NULL) return -1;
    spare = grown;
    uint8_t *region = malloc((size_t)(REGION_PAGES + 1) * PAGE_BYTES);
    if (region == NULL) return -1;
    uintptr_t first = (uintptr_t)page_of(region + PAGE_BYTES);
    refuse_huge_pages(first, first + (size_t)REGION_PAGES * PAGE_BYTES);
#ifdef __GLIBC__
    if (page_count == 0) heap_first = (uintptr_t)page_of(sbrk(0)) + PAGE_BYTES;
#endif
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
    size_t words = words_of(size);
    uint64_t *block = (uint64_t *)best_fit(words);
    size_t room = block != NULL ? remove_gap(block) : USABLE_WORDS;
    if (block == NULL) block = new_page();
    if (room > words) add_gap(block + words, room - words);
    ASAN_UNPOISON_MEMORY_REGION(block, size);
    taken_bytes += size;
    return block;
}

void rl_pool_give(void *block, size_t size) {
    taken_bytes -= size;
    if (size > RL_POOL_SMALL_BYTES) {
        refuse_huge_pages_in_heap(block, size);
        discard(block, size);
        free(block);
        return;
    }
    uint64_t *first = block;
    size_t words = words_of(size);
    ASAN_POISON_MEMORY_REGION(block, words * WORD);
    if (is_edge(first + words)) words += remove_gap(first + words);
    if (is_edge(first - 1)) {
        first = gap_before(first);
        words += remove_gap(first);
    }
    if (words == USABLE_WORDS) {
        spare[spare_count++] = page_of(block);
    } else {
        add_gap(first, words);
    }
}

int rl_pool_trim(size_t count) {
    for (; count > 0 && trimmed < spare_count; count--) discard(spare[trimmed++], PAGE_BYTES);
    return trimmed < spare_count;
}

size_t rl_pool_bytes(void) { return taken_bytes; }
