#if defined(__linux__) && !defined(_GNU_SOURCE)
#define _GNU_SOURCE /* mremap */
#endif
#include "arena.h"

#include <stdlib.h>

#if defined(__linux__)
#include <pthread.h>
#include <signal.h>
#include <sys/mman.h>
#endif

enum {
    FIRST_BYTES = 32,
    DOUBLING_BYTES = 4096,    /* below, regions double; above, they grow by half */
    PAGES_BYTES = 256 * 1024, /* from here on, a region is pages of its own */
    PAGES_ROUND = 64 * 1024,  /* a multiple of every page size */
    HUGE_PAGE_BYTES = 2 << 20,
    STEP_BYTES_MAX = 512 * 1024,
    UNMAP_BYTES_MAX = 32 << 20, /* about 3 ms; more is left to a thread */
    UNMAP_STEP_BYTES = 2 << 20,
};

/* `needed` rounded to what a region may be; 0 when that is no size at all. */
static size_t rounded(size_t needed) {
    size_t unit = needed >= PAGES_BYTES ? PAGES_ROUND : 16;
    if (needed > SIZE_MAX / 2) return 0;
    return (needed + unit - 1) / unit * unit;
}

#if defined(__linux__)

/* The pages begin with their size. In steps: other threads cannot map anything during one. */
static void *unmap_in_steps(void *pages) {
    size_t left = *(size_t *)pages;
    while (left) {
        size_t keep = (left - 1) / UNMAP_STEP_BYTES * UNMAP_STEP_BYTES;
        munmap((uint8_t *)pages + keep, left - keep);
        left = keep;
    }
    return NULL;
}

/* Give back a region's pages, without keeping the caller waiting for many. */
static void unmap(rl_region *region) {
    int error = -1;
    if (region->bytes > UNMAP_BYTES_MAX) {
        pthread_t thread;
        sigset_t all, before;
        memcpy(region->data, &region->mapped, sizeof region->mapped);
        sigfillset(&all);
        pthread_sigmask(SIG_SETMASK, &all, &before);
        error = pthread_create(&thread, NULL, unmap_in_steps, region->data);
        pthread_sigmask(SIG_SETMASK, &before, NULL);
        if (!error) pthread_detach(thread);
    }
    if (error) munmap(region->data, region->mapped);
}

/* Reserve `mapped` bytes of pages, the first `used` with the content.  A region that becomes huge
 * is copied, because the system makes no huge page where small ones are in use. */
static int remap(rl_region *region, size_t used, size_t mapped, int huge) {
    void *moved;
    /* Linux aligns a mapping to huge pages if its size is a multiple of theirs. */
    if (huge) mapped = (mapped + HUGE_PAGE_BYTES - 1) / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
    if (region->mapped && (region->is_huge || !huge)) {
        moved = mremap(region->data, region->mapped, mapped, MREMAP_MAYMOVE);
        if (moved == MAP_FAILED) return -1;
        if (region->bytes > mapped) region->bytes = mapped;
    } else {
        moved = mmap(NULL, mapped, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (moved == MAP_FAILED) return -1;
#if defined(MADV_HUGEPAGE)
        if (huge) (void)madvise(moved, mapped, MADV_HUGEPAGE);
#endif
        if (used) memcpy(moved, region->data, used);
        rl_region_free(region);
        region->bytes = used / PAGES_ROUND * PAGES_ROUND; /* whose pages are there */
        region->is_huge = huge;
    }
    region->data = (uint8_t *)moved;
    region->mapped = mapped;
    return 0;
}

/* Let `needed` of the reserved bytes be used, and a little more: pages that the system brings in
 * together cost two thirds of what they cost one by one, when they are first written. */
static void advance(rl_region *region, size_t needed) {
    size_t step = region->bytes / 128, bytes;
    if (step > STEP_BYTES_MAX || region->is_huge) step = STEP_BYTES_MAX;
    bytes = region->bytes + (step + PAGES_ROUND - 1) / PAGES_ROUND * PAGES_ROUND;
    if (bytes < needed) bytes = rounded(needed);
    if (bytes > region->mapped) bytes = region->mapped;
#if defined(MADV_POPULATE_WRITE)
    (void)madvise(region->data + region->bytes, bytes - region->bytes, MADV_POPULATE_WRITE);
#endif
    region->bytes = bytes;
}

static int from_pages_to_heap(rl_region *region, size_t used, size_t bytes) {
    void *moved = malloc(bytes);
    if (moved == NULL) return -1;
    memcpy(moved, region->data, used);
    unmap(region);
    region->data = (uint8_t *)moved;
    region->bytes = bytes;
    region->mapped = 0;
    region->is_huge = 0;
    return 0;
}

#endif

static int resize_heap(rl_region *region, size_t bytes) {
    void *moved = realloc(region->data, bytes);
    if (moved == NULL) return -1;
    region->data = (uint8_t *)moved;
    region->bytes = bytes;
    return 0;
}

int rl_region_grow(rl_region *region, size_t used, size_t needed, int huge) {
    size_t wanted, exact = rounded(needed);
    if (needed <= region->bytes) return 0;
    if (exact == 0) return -1;
    /* Reserved pages cost nothing before they are used; elsewhere an eighth bounds what is idle. */
    wanted = region->mapped ? region->mapped : region->bytes;
    if (wanted < DOUBLING_BYTES) {
        wanted *= 2;
#if !defined(__linux__)
    } else if (wanted >= PAGES_BYTES) {
        wanted += wanted / 8;
#endif
    } else {
        wanted += wanted / 2;
    }
    if (wanted < FIRST_BYTES) wanted = FIRST_BYTES;
    wanted = rounded(wanted > needed ? wanted : needed);
#if defined(__linux__)
    if (wanted >= PAGES_BYTES || region->mapped) {
        if (needed > region->mapped && remap(region, used, wanted, huge) != 0 &&
            remap(region, used, exact < PAGES_BYTES ? PAGES_BYTES : exact, 0) != 0)
            return -1;
        advance(region, needed);
        return 0;
    }
#endif
    if (resize_heap(region, wanted) == 0) return 0;
    return resize_heap(region, exact); /* less may still be there */
}

void rl_region_shrink(rl_region *region, size_t used, size_t needed) {
    size_t wanted = rounded(needed);
    if (needed == 0) {
        rl_region_free(region);
        return;
    }
    if (wanted == 0 || wanted >= region->bytes) return;
#if defined(__linux__)
    if (region->mapped) {
        (void)(wanted < PAGES_BYTES ? from_pages_to_heap(region, used, wanted)
                                    : remap(region, used, wanted, 0));
        return;
    }
#endif
    (void)resize_heap(region, wanted);
}

size_t rl_region_shed(rl_region *region, size_t bytes) {
#if defined(__linux__)
    bytes = bytes / PAGES_ROUND * PAGES_ROUND;
    if (region->mapped && bytes && munmap(region->data, bytes) == 0) {
        region->data += bytes;
        region->bytes -= bytes;
        region->mapped -= bytes;
        return bytes;
    }
#else
    (void)region;
    (void)bytes;
#endif
    return 0;
}

void rl_region_free(rl_region *region) {
#if defined(__linux__)
    if (region->mapped) {
        unmap(region);
    } else {
        free(region->data);
    }
#else
    free(region->data);
#endif
    region->data = NULL;
    region->bytes = region->mapped = 0;
    region->is_huge = 0;
}
