/* Opens a mapped ring file as a snapshot, for programs without Python. It needs POSIX.
 * include/ringleader.h declares and explains these functions. */
#ifndef _DEFAULT_SOURCE
#define _DEFAULT_SOURCE
#endif

#include "mapped.h"
#include "simd.h"
#include "snapshot.h"

#ifndef _WIN32
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

typedef struct opened {
    rl_snapshot snapshot;
    rl_mapped mapped;
    void *data; /* NULL if nothing is mapped */
    /* The mapping keeps the inode in use, so no later file can have the same number. */
    struct stat status;
} opened;

/* The level is decided before the program has threads, and then only read. */
__attribute__((constructor)) static void detect_instructions(void) { rl_simd(); }

static void drop(rl_snapshot *snapshot) {
    opened *file = (opened *)snapshot;
    if (file->data != NULL) munmap(file->data, (size_t)file->status.st_size);
    free(file);
}

/* Returns 0 or an error number. A file that is empty or not regular is left unmapped. */
static int map(opened *file, const char *path) {
    /* Without O_NONBLOCK, a named pipe would wait for a writer. */
    const int descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (descriptor < 0) return errno;
    int number = fstat(descriptor, &file->status) == 0 ? 0 : errno;
    if (number == 0 && (uint64_t)file->status.st_size > SIZE_MAX) number = EFBIG;
    if (number == 0 && S_ISDIR(file->status.st_mode)) number = EISDIR;
    if (number == 0 && S_ISREG(file->status.st_mode) && file->status.st_size > 0) {
        void *data = mmap(NULL, (size_t)file->status.st_size, PROT_READ, MAP_SHARED, descriptor, 0);
        if (data == MAP_FAILED) {
            number = errno;
        } else {
            file->data = data;
        }
    }
    close(descriptor);
    return number;
}

rl_snapshot *rl_open_mapped(const char *path, char *error, size_t error_size) {
    opened *file = calloc(1, sizeof *file);
    int number = file == NULL ? ENOMEM : map(file, path);
    const char *problem = number != 0 ? strerror(number) : NULL;
    if (problem == NULL) {
        const size_t size = file->data != NULL ? (size_t)file->status.st_size : 0;
        problem = rl_mapped_parse(&file->mapped, file->data, size);
        number = problem == rl_mapped_no_memory ? ENOMEM : EINVAL;
    }
    if (problem != NULL) {
        if (error != NULL) snprintf(error, error_size, "%s: %s", path, problem);
        if (file != NULL) drop(&file->snapshot);
        errno = number;
        return NULL;
    }
    const rl_mapped *mapped = &file->mapped;
    rl_snapshot_of_ring(&file->snapshot, &mapped->view, mapped->node_count, mapped->live_count,
                        mapped->int_keys == RL_INT_KEYS_TEXT);
    file->snapshot.drop = drop;
    return &file->snapshot;
}

const char *rl_node_name(const rl_snapshot *snapshot, uint32_t position, size_t *size) {
    if (snapshot->drop != drop || position >= snapshot->node_count) return NULL;
    const rl_mapped *mapped = &((const opened *)snapshot)->mapped;
    const uint32_t *start = mapped->name_starts + position;
    if (size != NULL) *size = start[1] - start[0] - 1;
    return mapped->names + start[0];
}

int rl_is_replaced(const rl_snapshot *snapshot, const char *path) {
    struct stat now;
    if (snapshot->drop != drop || stat(path, &now) != 0) return 1;
    const struct stat *then = &((const opened *)snapshot)->status;
    return now.st_dev != then->st_dev || now.st_ino != then->st_ino;
}
#endif
