/* Times each turn of a server's event loop: from one epoll_wait of its main thread to the next.
 *
 *   LD_PRELOAD=turns.so TURNS=FOLDER server
 *
 * Each turn above a millisecond adds four doubles to FOLDER/PID, all in seconds: when it began
 * (CLOCK_MONOTONIC), its length, its length without the waits for a core, and its CPU time.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

static int out = -1, schedstat = -1;
static double began, began_queued, began_cpu;
static __thread int is_main;
static int (*real)(int, struct epoll_event *, int, int, const sigset_t *);

__attribute__((constructor)) static void start(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("TURNS"), getpid());
    out = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    schedstat = open("/proc/self/schedstat", O_RDONLY | O_CLOEXEC);
    real = dlsym(RTLD_NEXT, "epoll_pwait");
    is_main = 1;
}

static double seconds(clockid_t clock) {
    struct timespec t;
    clock_gettime(clock, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

/* How long this thread has waited for a core so far. */
static double queued(void) {
    char text[96] = {0}, *second;
    if (pread(schedstat, text, sizeof text - 1, 0) <= 0) abort();
    strtoull(text, &second, 10);
    return (double)strtoull(second, NULL, 10) / 1e9;
}

int epoll_pwait(int fd, struct epoll_event *events, int most, int wait_ms, const sigset_t *mask) {
    if (!is_main) return real(fd, events, most, wait_ms, mask);
    double took = seconds(CLOCK_MONOTONIC) - began;
    if (began && took > 1e-3) {
        double cpu = seconds(CLOCK_THREAD_CPUTIME_ID) - began_cpu;
        double row[4] = {began, took, took - (queued() - began_queued), cpu};
        if (write(out, row, sizeof row) < 0) abort();
    }
    int count = real(fd, events, most, wait_ms, mask), error = errno;
    began_cpu = seconds(CLOCK_THREAD_CPUTIME_ID);
    began_queued = queued();
    began = seconds(CLOCK_MONOTONIC);
    errno = error;
    return count;
}

int epoll_wait(int fd, struct epoll_event *events, int most, int wait_ms) {
    return epoll_pwait(fd, events, most, wait_ms, NULL);
}
