/* An application whose requests time out and are tried again, in one thread. It needs Linux.
 *
 *   clients PORT REQUEST GOOD END TLS ATTEMPTS PAUSE_MS GROWTH closed CLIENTS SECONDS
 *   clients PORT REQUEST GOOD END TLS ATTEMPTS PAUSE_MS GROWTH open   RATE SECONDS [RATE SECONDS]...
 *
 * REQUEST  a file with the bytes of each request
 * GOOD     the bytes with which a good reply begins, and END those with which it ends
 * TLS      1 needs -DWITH_TLS and OpenSSL; it uses X25519, and checks no certificate
 *
 * In a closed loop, each client sends its next request when the last has ended.  In an open loop,
 * requests arrive at each RATE for its SECONDS, whether or not earlier ones are answered.
 *
 * An attempt takes the most recently used connection from a pool, or opens one.  It fails after
 * TIMEOUT_MS, or at once if CONNECTIONS_MAX are in use.  A failure closes the connection.  A request
 * is tried ATTEMPTS times.  Its first pause is random up to PAUSE_MS, and that bound is GROWTH times
 * as long for each next one.  For each attempt, a `record_t` goes to the standard output.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>
#ifdef WITH_TLS
#include <openssl/err.h>
#include <openssl/ssl.h>
#endif

enum { TIMEOUT_MS = 2000, ACCEPT_MS = 300, PAUSE_MS_MAX = 1000, CONNECTIONS_MAX = 16000 };
/* Each timer is due within this many milliseconds. */
enum { WHEEL_MS = 1 << 16 };
/* The clients have several addresses, because a search for one of the last free ports is slow. */
enum { ADDRESSES = 64 };
/* Replies are read again after this many new requests or timers, even if more are due. */
enum { ARRIVALS_MAX = 64, TIMERS_MAX = 32 };
enum { REPLY_BYTES_MAX = 1 << 14, EVENTS_MAX = 1024 };

/* WAITING is no outcome. */
typedef enum { GOOD, ERROR_REPLY, CLOSED, TIMED_OUT, POOL_EMPTY, WAITING } outcome_t;

/* When the request was first sent, when this attempt ended, its number from 0, and its outcome. */
typedef struct {
    double arrived_s, ended_s;
    int32_t attempt, outcome;
} record_t;

typedef struct connection connection_t;

/* A request has one timer: the timeout of its attempt, or without a connection, its pause. */
typedef struct request {
    struct request *next, **link;
    connection_t *connection;
    double arrived_s, deadline_s;
    int attempt;
} request_t;

struct connection {
    int fd;
    void *tls;
    request_t *request;
    connection_t *next_idle;
    off_t sent;
    size_t got;
    char reply[REPLY_BYTES_MAX];
};

static struct {
    int port, request_fd;
    off_t request_size;
    const char *request, *good, *end;
    void *tls;
} target;

static struct {
    int attempts;
    double pause_ms, growth;
} retries;

static int poller;
static connection_t *pool;
static request_t *wheel[WHEEL_MS];
/* The time of the timers that are due next. */
static long wheel_ms;
static long unfinished, connections;
static double began_s;

static _Noreturn void die(const char *what) {
    perror(what);
    exit(1);
}

static void require(int condition, const char *complaint) {
    if (condition) return;
    fprintf(stderr, "%s\n", complaint);
    exit(1);
}

static void *allocated(size_t size) {
    void *memory = malloc(size);
    if (!memory) die("malloc");
    return memory;
}

static double now_s(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9 - began_s;
}

/* --- timers --------------------------------------------------------------------------------- */

static void set_timer(request_t *request, long after_ms) {
    long due_ms = (long)(now_s() * 1e3) + after_ms;
    require(due_ms - wheel_ms < WHEEL_MS, "The clients have fallen a minute behind.");
    request->link = &wheel[due_ms % WHEEL_MS];
    request->next = *request->link;
    if (request->next) request->next->link = &request->next;
    *request->link = request;
}

static void cancel_timer(request_t *request) {
    *request->link = request->next;
    if (request->next) request->next->link = request->link;
}

/* --- connections ---------------------------------------------------------------------------- */

static connection_t *connected(void) {
    static uint32_t count;
    if (connections == CONNECTIONS_MAX) return NULL;
    connections++;
    int on = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (fd < 0) die("socket");
    struct sockaddr_in from = {AF_INET, 0, {htonl(INADDR_LOOPBACK + count++ % ADDRESSES)}, {0}};
    struct sockaddr_in to = {AF_INET, htons(target.port), {htonl(INADDR_LOOPBACK)}, {0}};
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
    if (bind(fd, (struct sockaddr *)&from, sizeof from)) die("bind");
    if (connect(fd, (struct sockaddr *)&to, sizeof to) && errno != EINPROGRESS) die("connect");

    connection_t *connection = allocated(sizeof *connection);
    connection->fd = fd;
    connection->tls = NULL;
#ifdef WITH_TLS
    if (target.tls) {
        connection->tls = SSL_new(target.tls);
        if (!connection->tls) die("SSL_new");
        SSL_set_fd(connection->tls, fd);
        SSL_set_connect_state(connection->tls);
    }
#endif
    struct epoll_event event = {EPOLLIN | EPOLLOUT | EPOLLET, {.ptr = connection}};
    if (epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event)) die("epoll_ctl");
    return connection;
}

static void put_into_pool(connection_t *connection) {
    connection->request = NULL;
    connection->next_idle = pool;
    pool = connection;
}

static void disconnect(connection_t *connection) {
#ifdef WITH_TLS
    SSL_free(connection->tls);
#endif
    close(connection->fd);
    free(connection);
    connections--;
}

/* Turns the result of a read or a write into its bytes, 0 if it has to wait, or -1 at the end. */
static ssize_t progress(const connection_t *connection, ssize_t result) {
    if (result > 0) return result;
#ifdef WITH_TLS
    if (connection->tls) {
        int error = SSL_get_error(connection->tls, (int)result);
        ERR_clear_error();
        return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? 0 : -1;
    }
#endif
    (void)connection;
    return result < 0 && errno == EAGAIN ? 0 : -1;
}

/* Without TLS, the kernel sends the file's pages without copying them. */
static ssize_t send_some(connection_t *connection) {
    off_t from = connection->sent;
    size_t size = (size_t)(target.request_size - from);
#ifdef WITH_TLS
    if (connection->tls)
        return progress(connection, SSL_write(connection->tls, target.request + from, (int)size));
#endif
    return progress(connection, sendfile(connection->fd, target.request_fd, &from, size));
}

static ssize_t receive_some(connection_t *connection) {
    char *to = connection->reply + connection->got;
    size_t room = REPLY_BYTES_MAX - connection->got;
#ifdef WITH_TLS
    if (connection->tls) return progress(connection, SSL_read(connection->tls, to, (int)room));
#endif
    return progress(connection, recv(connection->fd, to, room, 0));
}

static outcome_t judged(const char *reply, size_t size) {
    size_t good_size = strlen(target.good), end_size = strlen(target.end);
    if (memcmp(reply, target.good, size < good_size ? size : good_size)) return ERROR_REPLY;
    if (size < good_size + end_size) return WAITING;
    return memcmp(reply + size - end_size, target.end, end_size) ? WAITING : GOOD;
}

/* Sends and receives as much as the socket allows. */
static outcome_t exchange(connection_t *connection) {
    while (connection->sent < target.request_size) {
        ssize_t size = send_some(connection);
        if (size <= 0) return size ? CLOSED : WAITING;
        connection->sent += size;
    }
    for (;;) {
        require(connection->got < REPLY_BYTES_MAX, "A reply is too long.");
        ssize_t size = receive_some(connection);
        if (size <= 0) return size ? CLOSED : WAITING;
        connection->got += (size_t)size;
        outcome_t outcome = judged(connection->reply, connection->got);
        if (outcome != WAITING) return outcome;
    }
}

/* --- requests ------------------------------------------------------------------------------- */

static void end_attempt(request_t *request, outcome_t outcome) {
    record_t record = {request->arrived_s, now_s(), request->attempt++, (int32_t)outcome};
    if (fwrite(&record, sizeof record, 1, stdout) != 1) die("fwrite");
    cancel_timer(request);
    connection_t *connection = request->connection;
    request->connection = NULL;
    if (outcome == GOOD) {
        put_into_pool(connection);
    } else if (connection) {
        disconnect(connection);
    }
    if (outcome == GOOD || request->attempt == retries.attempts) {
        free(request);
        unfinished--;
    } else {
        double pause_ms = drand48() * retries.pause_ms;
        for (int failed = 1; failed < request->attempt; failed++) pause_ms *= retries.growth;
        set_timer(request, pause_ms < PAUSE_MS_MAX ? 1 + (long)pause_ms : PAUSE_MS_MAX);
    }
}

static void advance(connection_t *connection) {
    request_t *request = connection->request;
    outcome_t outcome = now_s() < request->deadline_s ? exchange(connection) : TIMED_OUT;
    if (outcome != WAITING) end_attempt(request, outcome);
}

static void begin_attempt(request_t *request) {
    set_timer(request, TIMEOUT_MS);
    request->deadline_s = now_s() + TIMEOUT_MS / 1e3;
    connection_t *connection = request->connection = pool ? pool : connected();
    if (!connection) {
        end_attempt(request, POOL_EMPTY);
        return;
    }
    if (connection == pool) pool = connection->next_idle;
    connection->request = request;
    connection->sent = 0;
    connection->got = 0;
    advance(connection);
}

static void begin_request(void) {
    request_t *request = allocated(sizeof *request);
    *request = (request_t){.arrived_s = now_s()};
    unfinished++;
    begin_attempt(request);
}

/* Handles the first timer that is due, and returns whether there was one. */
static int fire_timer(void) {
    for (long until_ms = (long)(now_s() * 1e3); wheel_ms < until_ms; wheel_ms++) {
        request_t *request = wheel[wheel_ms % WHEEL_MS];
        if (!request) continue;
        if (request->connection) {
            end_attempt(request, TIMED_OUT);
        } else {
            cancel_timer(request);
            begin_attempt(request);
        }
        return 1;
    }
    return 0;
}

/* Handles some timers, and then the sockets that are ready. It waits for at most a millisecond. */
static void poll_once(int may_wait) {
    int steps = 0;
    while (steps < TIMERS_MAX && fire_timer()) steps++;
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(poller, events, EVENTS_MAX, may_wait && !steps);
    for (int at = 0; at < count; at++) {
        connection_t *connection = events[at].data.ptr;
        if (connection->request) advance(connection);
    }
}

/* The clock starts when the server has had time to accept all connections. */
static void run_closed(long clients, double seconds) {
    for (long count = 0; count < clients; count++) put_into_pool(connected());
    usleep(ACCEPT_MS * 1000);
    began_s += now_s();
    while (now_s() < seconds) {
        while (unfinished < clients) begin_request();
        poll_once(1);
    }
}

/* If this process cannot keep up, it sends requests late, and drops those left at `until_s`. */
static void run_open(double rate, double from_s, double until_s) {
    for (double due_s = from_s; now_s() < until_s; poll_once(due_s > now_s()))
        for (int steps = 0; steps < ARRIVALS_MAX && due_s <= now_s(); steps++, due_s += 1 / rate)
            begin_request();
}

static void read_target(char **argv) {
    target.port = atoi(argv[1]);
    if ((target.request_fd = open(argv[2], O_RDONLY)) < 0) die(argv[2]);
    target.request_size = lseek(target.request_fd, 0, SEEK_END);
    target.request =
        mmap(NULL, (size_t)target.request_size, PROT_READ, MAP_SHARED, target.request_fd, 0);
    if (target.request == MAP_FAILED) die("mmap");
    target.good = argv[3];
    target.end = argv[4];
#ifdef WITH_TLS
    if (atoi(argv[5]) && (target.tls = SSL_CTX_new(TLS_client_method())))
        require(SSL_CTX_set1_groups_list(target.tls, "X25519"), "X25519 is not available.");
#endif
    require(!atoi(argv[5]) || target.tls, "TLS is not available.");
}

int main(int argc, char **argv) {
    require(argc >= 12 && argc % 2 == 0, "The top of clients.c lists the arguments.");
    read_target(argv);
    retries.attempts = atoi(argv[6]);
    retries.pause_ms = atof(argv[7]);
    retries.growth = atof(argv[8]);
    signal(SIGPIPE, SIG_IGN);
    if ((poller = epoll_create1(0)) < 0) die("epoll_create1");

    began_s = now_s();
    if (!strcmp(argv[9], "closed")) {
        run_closed(atol(argv[10]), atof(argv[11]));
    } else {
        double from_s = 0;
        for (int at = 10; at < argc; at += 2) {
            run_open(atof(argv[at]), from_s, from_s + atof(argv[at + 1]));
            from_s += atof(argv[at + 1]);
        }
    }
    while (unfinished) poll_once(1);
    return fflush(stdout) ? 1 : 0;
}
