/* Loaded into a node before its C library (LD_PRELOAD): while the file $SLOW_FILE is there, each
 * sync takes $SYNC_MS, and as long as the bytes since the last one need at $BYTES_PER_S. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

static atomic_long unsynced_bytes;

static void wait_for_disk(void) {
    double bytes = (double)atomic_exchange(&unsynced_bytes, 0);
    if (access(getenv("SLOW_FILE"), F_OK)) return;
    usleep((useconds_t)(1e3 * atof(getenv("SYNC_MS")) + 1e6 * bytes / atof(getenv("BYTES_PER_S"))));
}

#define WRAPS(result, name, parameters, arguments, after)     \
    result name parameters {                                  \
        static result(*real) parameters;                      \
        if (!real) *(void **)&real = dlsym(RTLD_NEXT, #name); \
        result done = real arguments;                         \
        if (done >= 0) after;                                 \
        return done;                                          \
    }
#define WRITES(name, parameters, arguments) \
    WRAPS(ssize_t, name, parameters, arguments, unsynced_bytes += done)

WRITES(pwrite, (int fd, const void *data, size_t size, off_t at), (fd, data, size, at))
WRITES(pwrite64, (int fd, const void *data, size_t size, off64_t at), (fd, data, size, at))
WRITES(pwritev, (int fd, const struct iovec *some, int n, off_t at), (fd, some, n, at))
WRITES(pwritev64, (int fd, const struct iovec *some, int n, off64_t at), (fd, some, n, at))
WRAPS(int, fdatasync, (int fd), (fd), wait_for_disk())
WRAPS(int, fsync, (int fd), (fd), wait_for_disk())
