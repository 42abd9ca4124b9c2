#if !defined(_WIN32)
#if defined(__linux__)
#define _GNU_SOURCE
#elif defined(__APPLE__)
#define _DARWIN_C_SOURCE
#endif
#endif

#include "sigterm.h"

#if defined(_WIN32)

int rl_sigterm_take(int read_fd, int write_fd, double delay_s) { return 0; }
void rl_sigterm_release(void) {}

#else

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

/* The handler and the release both try to leave TAKEN, and only the winner uses the pipe.  So the
 * handler never writes to a descriptor that was closed after the release. */
enum { FREE, TAKEN, ARRIVED };

static atomic_int state;
/* The process to which `state` belongs.  In the child of a fork, the state counts as FREE. */
static atomic_int taker;
static atomic_int delay_ms;
static int pipe_ends[2];
static pthread_t watchdog;

static int own_state(void) { return taker == getpid() ? state : FREE; }

static void die(void) {
    sigset_t only;
    sigemptyset(&only);
    sigaddset(&only, SIGTERM);
    signal(SIGTERM, SIG_DFL);
    pthread_sigmask(SIG_UNBLOCK, &only, NULL);
    raise(SIGTERM);
    _exit(128 + SIGTERM); /* Linux discards the signal for the first process of a container */
}

static int has_action(void (*handler)(int)) {
    struct sigaction present;
    return sigaction(SIGTERM, NULL, &present) == 0 && present.sa_handler == handler;
}

static int wake_waiters(void) {
    ssize_t written;
    while ((written = write(pipe_ends[1], "", 1)) < 0 && errno == EINTR) {
    }
    return written == 1;
}

/* A repeated signal changes nothing, because `timeout` and some wrappers send it twice. */
static void on_signal(int number) {
    int saved_errno = errno, found = TAKEN;
    /* A later handler in C may call its predecessor.  That handler decides when the process ends. */
    if (has_action(on_signal)) {
        if (taker != getpid()) die();
        if (atomic_compare_exchange_strong(&state, &found, ARRIVED)) {
            if (!wake_waiters()) die();
        } else if (found == FREE) {
            die();
        }
    }
    errno = saved_errno;
}

static void *watch(void *unused) {
    struct pollfd readable = {.fd = pipe_ends[0], .events = POLLIN};
    while (poll(&readable, 1, -1) < 0 && errno == EINTR) {
    }
    if (state == ARRIVED) {
        int ms = delay_ms;
        struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000L};
        while (nanosleep(&left, &left) < 0 && errno == EINTR) {
        }
        die();
    }
    return unused;
}

/* The thread blocks all signals, so that it takes none away from the program. */
static int start_watchdog(void) {
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&watchdog, NULL, watch, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return !error;
}

int rl_sigterm_take(int read_fd, int write_fd, double delay_s) {
    delay_ms = delay_s < 2e6 ? (int)(delay_s * 1000) : 2000000000;
    if (!has_action(SIG_DFL) && !has_action(on_signal)) return 0;
    if (own_state() == FREE) {
        pipe_ends[0] = read_fd;
        pipe_ends[1] = write_fd;
        state = FREE;
        if (!start_watchdog()) return 0;
        taker = getpid();
        state = TAKEN;
    }
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART | SA_ONSTACK};
    sigemptyset(&action.sa_mask);
    sigaction(SIGTERM, &action, NULL);
    return 1;
}

void rl_sigterm_release(void) {
    int found = TAKEN;
    if (own_state() == FREE) return;
    if (!atomic_compare_exchange_strong(&state, &found, FREE)) die();
    if (has_action(on_signal)) signal(SIGTERM, SIG_DFL);
    if (wake_waiters()) {
        pthread_join(watchdog, NULL);
    } else {
        pthread_detach(watchdog);
    }
}

#endif
