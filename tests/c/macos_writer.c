/* csrc/writer.c as macOS compiles it, with an F_FULLFSYNC that fails.
 * Usage: macos_writer FILE ERRNO.  Prints the job's error and the number of plain syncs. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#undef __linux__
#define __APPLE__ 1
#define F_FULLFSYNC 51

static int full_sync_error, plain_syncs;

static int pretended_fcntl(int fd, int command, int argument) {
    if (command != F_FULLFSYNC) return fcntl(fd, command, argument);
    errno = full_sync_error;
    return errno ? -1 : 0;
}

#define FIRST_THREE(a, b, c, ...) a, b, c
#define fcntl(...) pretended_fcntl(FIRST_THREE(__VA_ARGS__, 0, 0))
#define fsync(fd) (plain_syncs++, 0)
#include "writer.c"

int main(int count, char **words) {
    if (count != 3) return 2;
    full_sync_error = atoi(words[2]);
    const rl_span pieces[] = {{(const uint8_t *)"two ", 4}, {(const uint8_t *)"pieces", 6}};
    rl_job job = {.pieces = pieces, .count = 2, .flush = RL_FLUSH_DATA};
    job.fd = open(words[1], O_RDWR | O_CREAT, 0600);
    int error;
    rl_writer *writer = rl_writer_new(1, &error);
    if (writer == NULL || rl_writer_submit(writer, 0, &job) != 0) return 1;
    struct pollfd done = {.fd = rl_writer_fd(writer), .events = POLLIN};
    if (poll(&done, 1, 60000) != 1 || rl_writer_take(writer) != &job) return 1;
    rl_writer_finish(writer);
    rl_writer_free(writer);
    printf("%d %d\n", job.error, plain_syncs);
    return 0;
}
