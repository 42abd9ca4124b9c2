/* Load on a replicated store, by one thread: etcd (gRPC), ZooKeeper, or whatever speaks RESP.
 *
 *   load PROTOCOL ENDPOINTS CONNECTIONS COUNT OPERATION VALUE_BYTES KEYS [DEPTH]
 *   load PROTOCOL ENDPOINTS CONNECTIONS 0     probe     VALUE_BYTES KEYS
 *   load PROTOCOL ENDPOINTS CONNECTIONS RATE  steady    VALUE_BYTES KEYS RANGES
 *   load PROTOCOL ENDPOINTS CONNECTIONS RATE  steady-put VALUE_BYTES KEYS RANGES
 *
 * PROTOCOL   grpc, zookeeper, resp, readonly (resp after a READONLY), wait (resp with a WAIT 1
 *            after each pipeline of puts, which count only when a replica has them), or multi (resp
 *            with endpoints in pairs: a put is a transaction that sets a key of each of the two)
 *            These options may follow it after commas:
 *              tls               needs -DWITH_TLS and OpenSSL; no certificate is checked
 *              login=USER:SECRET for AUTH, or ZooKeeper's digest; grpc sends SECRET as its token
 *              cpu=PID:PID...    adds up the CPU time of these processes while the clock runs
 * ENDPOINTS  a.b.c.d:port, with commas; connections are dealt out to them in turn.  An endpoint with
 *            ranges of slots, as in a.b.c.d:port/0-99/200-299, gets only the keys of those slots
 * COUNT      requests in all, or the seconds for which requests are sent, as in 0.5s
 * OPERATION  put, get (linearizable), local (a read that may be stale), fill (put of each key of
 *            an endpoint, in order), probe, steady
 * DEPTH      requests in flight on each connection (1)
 *
 * A RESP connection sends DEPTH requests at once and waits for all answers, as redis-benchmark does.
 * The others send a request whenever an answer has come, as their asynchronous clients do.  The
 * clock starts when all connections are ready.  At the end a line goes to the standard output:
 *   {"count": N, "failed": N, "seconds": S, "p50_us": N, "p99_us": N, "p999_us": N, "max_us": N,
 *    "cpu_s": S}
 *
 * Every answer is checked.  A value begins with its key, and a get fails unless it returns that value.
 *
 * A probe sends a put on each connection every PROBE_MS, answered or not, connects again when one
 * is lost, and writes the time (CLOCK_MONOTONIC, seconds) of every answer that is no error on a line of
 * its own, until its standard input ends.
 *
 * A steady load is an open loop: RATE requests are due each second, puts and gets in turn, until the
 * standard input ends.  Each takes a free connection, of at most CONNECTIONS to an endpoint, or waits
 * for one.  It follows MOVED and ASK.  The slots move in RANGES equal parts, and one MOVED counts for
 * a whole part, as for a client that then reads CLUSTER SLOTS.  For each request it writes three
 * doubles: when it was due, the seconds from then to its answer, and 1 if it failed.  A request fails
 * on a wrong answer, and if it could not be sent for LATE_S.  steady-put is the same without gets.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>
#ifdef WITH_TLS
#include <openssl/ssl.h>
#endif

enum { PROBE_MS = 5, PROBE_OPEN_MAX = 1000, DEPTH_MAX = 1024, ENDPOINTS_MAX = 16 };
enum { IN_BYTES = 1 << 16, OUT_BYTES = 1 << 20, VALUE_BYTES_MAX = 4096 };
enum { KEY_BYTES = 12, SILENCE_S = 30, STALL_S = 5, HANDSHAKES_MAX = 32 };
enum { SLOTS = 16384, LATE_S = 10, WAITING_MAX = 1 << 20, POOL_MAX = 1024 };

typedef enum { GRPC, ZOOKEEPER, RESP, READONLY, WAIT, MULTI } protocol_t;
typedef enum { PUT, GET, LOCAL, FILL, PROBE, STEADY } operation_t;

/* A request of a steady load. */
typedef struct {
    uint64_t due_ns;
    uint32_t key;
    uint8_t is_put, is_asking;
} due_t;

/* A request in flight. */
typedef struct {
    uint64_t sent_ns;
    uint32_t key, stream;
    uint8_t is_put, is_good;
} request_t;

typedef struct {
    int fd, ready;             /* ready: the protocol's greeting is over */
    int greetings;             /* ZooKeeper and RESP: the answers that the greeting still awaits */
    void *tls;                 /* its SSL, or NULL */
    struct sockaddr_in to;
    uint8_t *in, *out;
    size_t in_size, out_size, out_sent;
    uint32_t next_id;          /* gRPC: stream; ZooKeeper: xid */
    uint32_t open;             /* requests in flight */
    uint32_t unconfirmed;      /* wait: puts that were answered before their WAIT */
    request_t requests[DEPTH_MAX];
    uint64_t first, last;      /* numbers of the oldest request in flight and of the next */
    uint32_t unacknowledged;   /* gRPC: bytes taken since the last WINDOW_UPDATE */
    int is_armed;              /* waits for writability */
    due_t due;                 /* steady: the request in flight */
    int endpoint;              /* the number of the endpoint that it leads to */
} connection_t;

/* A steady load's connections to one endpoint, and the requests that wait for one. */
typedef struct {
    connection_t *idle[POOL_MAX];
    int idle_count, count;
    due_t waiting[WAITING_MAX];
    uint64_t first, last;
} pool_t;

static protocol_t protocol;
static operation_t operation;
static int has_tls;
static char *user, *secret, *pids;
static int epoll_fd, endpoint_count;
static struct sockaddr_in endpoints[ENDPOINTS_MAX];
static uint32_t value_size, key_count, depth = 1, ranges = SLOTS;
static uint64_t to_send, answered, failed, rng = 88172645463325252ull;
static uint64_t in_flight, latencies_max, stop_ns = UINT64_MAX;
static uint32_t *latencies_us;
static uint32_t *keys_of[ENDPOINTS_MAX]; /* NULL: the endpoint gets all keys */
static uint32_t key_count_of[ENDPOINTS_MAX], filled[ENDPOINTS_MAX];
static uint8_t value[VALUE_BYTES_MAX];
static pool_t pools[ENDPOINTS_MAX];
static uint8_t endpoint_of_range[SLOTS];

static uint64_t now_ns(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000ull + (uint64_t)t.tv_nsec;
}

static uint64_t next_random(void) {
    rng ^= rng << 13;
    rng ^= rng >> 7;
    return rng ^= rng << 17;
}

/* Sockets that do not block leave EINPROGRESS and EAGAIN behind, which explain no failure. */
static void die(const char *what) {
    if (!errno || errno == EINPROGRESS || errno == EAGAIN) fprintf(stderr, "load: %s\n", what);
    else fprintf(stderr, "load: %s (%s)\n", what, strerror(errno));
    exit(1);
}

static double cpu_seconds(void) {
    double total = 0;
    for (char *at = pids; at && *at; at += *at == ':') {
        clockid_t clock;
        struct timespec t;
        if (clock_getcpuclockid((pid_t)strtol(at, &at, 10), &clock) || clock_gettime(clock, &t))
            die("a server has ended");
        total += (double)t.tv_sec + (double)t.tv_nsec / 1e9;
    }
    return total;
}

/* --- TLS, whose handshake happens within the first reads and writes -------------------------- */

#ifdef WITH_TLS
static void begin_tls(connection_t *c) {
    static SSL_CTX *context;
    if (!context) context = SSL_CTX_new(TLS_client_method());
    if (!context || !(c->tls = SSL_new(context)) || !SSL_set_fd(c->tls, c->fd)) die("TLS");
    SSL_set_mode(c->tls, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_set_read_ahead(c->tls, 1);
    if (protocol == GRPC) SSL_set_alpn_protos(c->tls, (const uint8_t *)"\2h2", 3);
    SSL_set_connect_state(c->tls);
}

/* Like send and recv.  A read takes all records that have arrived, because epoll would not tell. */
static ssize_t transfer_tls(connection_t *c, uint8_t *data, size_t size, int is_write) {
    int total = 0, done;
    do {
        done = is_write ? SSL_write(c->tls, data, (int)size) : SSL_read(c->tls, data + total, (int)size - total);
        if (done > 0) total += done;
    } while (!is_write && done > 0 && SSL_has_pending(c->tls));
    if (total) return total;
    int error = SSL_get_error(c->tls, done);
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : EPROTO;
    return -1;
}
#else
static void begin_tls(connection_t *c) { die("this build has no TLS"); }
static ssize_t transfer_tls(connection_t *c, uint8_t *data, size_t size, int is_write) { return -1; }
#endif

/* --- bytes out ------------------------------------------------------------------------------- */

static void put(connection_t *c, const void *data, size_t size) {
    if (c->out_size + size > OUT_BYTES) die("too much waits to be sent");
    memcpy(c->out + c->out_size, data, size);
    c->out_size += size;
}

static void put_u8(connection_t *c, uint32_t x) { put(c, &(uint8_t){(uint8_t)x}, 1); }

static void put_u32(connection_t *c, uint32_t x) {
    x = htonl(x);
    put(c, &x, 4);
}

static void put_text(connection_t *c, const char *text) { put(c, text, strlen(text)); }

/* A length and the bytes, as ZooKeeper has them. */
static void put_buffer(connection_t *c, const void *data, size_t size) {
    put_u32(c, (uint32_t)size);
    put(c, data, size);
}

static void frame(connection_t *c, size_t size, int type, int flags, uint32_t stream) {
    uint8_t head[5] = {(uint8_t)(size >> 16), (uint8_t)(size >> 8), (uint8_t)size, (uint8_t)type,
                       (uint8_t)flags};
    put(c, head, 5);
    put_u32(c, stream);
}

/* A header of HPACK.  One that `is_kept` enters the server's table, and is sent as an index later. */
static void literal(connection_t *c, const char *name, const char *text, int is_kept) {
    put_u8(c, is_kept ? 0x40 : 0);
    put_u8(c, (uint32_t)strlen(name));
    put_text(c, name);
    put_u8(c, (uint32_t)strlen(text));
    put_text(c, text);
}

static size_t varint(uint8_t *at, uint32_t x) {
    size_t size = 0;
    for (; x >= 128; x >>= 7) at[size++] = (uint8_t)(x | 128);
    at[size++] = (uint8_t)x;
    return size;
}

static void request_grpc(connection_t *c, int is_put, int is_local, const char *key) {
    size_t begin = c->out_size;
    frame(c, 0, 1, 4, c->next_id); /* HEADERS, END_HEADERS; the size is filled in below */
    size_t at = c->out_size;
    put_text(c, "\x83\x86"); /* :method POST and :scheme http */
    const char *path = is_put ? "/etcdserverpb.KV/Put" : "/etcdserverpb.KV/Range";
    if (c->next_id == 1 || operation == STEADY) {
        int is_kept = operation != STEADY; /* only a steady load changes its path */
        literal(c, ":path", path, is_kept);
        literal(c, ":authority", "localhost", is_kept);
        literal(c, "content-type", "application/grpc", is_kept);
        literal(c, "te", "trailers", is_kept);
        if (secret) literal(c, "token", secret, is_kept);
    } else put_text(c, secret ? "\xc2\xc1\xc0\xbf\xbe" : "\xc1\xc0\xbf\xbe");
    size_t size = c->out_size - at;
    c->out[begin] = (uint8_t)(size >> 16);
    c->out[begin + 1] = (uint8_t)(size >> 8);
    c->out[begin + 2] = (uint8_t)size;
    uint8_t message[64 + VALUE_BYTES_MAX];
    size_t used = 0;
    message[used++] = 0x0a;
    used += varint(message + used, (uint32_t)strlen(key));
    memcpy(message + used, key, strlen(key));
    used += strlen(key);
    if (is_put) {
        message[used++] = 0x12;
        used += varint(message + used, value_size);
        memcpy(message + used, value, value_size);
        used += value_size;
    } else if (is_local) {
        message[used++] = 0x38;
        message[used++] = 1;
    }
    frame(c, used + 5, 0, 1, c->next_id); /* DATA, END_STREAM */
    put_u8(c, 0);
    put_u32(c, (uint32_t)used);
    put(c, message, used);
    c->next_id += 2;
}

static void request_zookeeper(connection_t *c, int is_put, int is_local, const char *key) {
    char path[40];
    snprintf(path, sizeof path, "/%s", key);
    size_t path_size = strlen(path);
    if (operation == FILL) { /* create: an answer that it exists is as good */
        put_u32(c, (uint32_t)(8 + 4 + path_size + 4 + value_size + 4 + 4 + 9 + 10 + 4));
        put_u32(c, c->next_id++);
        put_u32(c, 1);
        put_buffer(c, path, path_size);
        put_buffer(c, value, value_size);
        put_u32(c, 1);
        put_u32(c, 31);
        put_buffer(c, "world", 5);
        put_buffer(c, "anyone", 6);
        put_u32(c, 0);
        return;
    }
    if (is_put) {
        put_u32(c, (uint32_t)(8 + 4 + path_size + 4 + value_size + 4));
        put_u32(c, c->next_id++);
        put_u32(c, 5);
        put_buffer(c, path, path_size);
        put_buffer(c, value, value_size);
        put_u32(c, 0xffffffffu);
        return;
    }
    if (!is_local) { /* sync; its answer is known by its xid, and counts for nothing */
        put_u32(c, (uint32_t)(8 + 4 + path_size));
        put_u32(c, c->next_id++ | 0x40000000u);
        put_u32(c, 9);
        put_buffer(c, path, path_size);
    }
    put_u32(c, (uint32_t)(8 + 4 + path_size + 1));
    put_u32(c, c->next_id++);
    put_u32(c, 4);
    put_buffer(c, path, path_size);
    put_u8(c, 0);
}

static void request_resp(connection_t *c, int is_put, const char *key) {
    char head[80];
    int size = snprintf(head, sizeof head, "*%d\r\n$3\r\n%s\r\n$%zu\r\n%s\r\n", is_put ? 3 : 2,
                        is_put ? "SET" : "GET", strlen(key), key);
    put(c, head, (size_t)size);
    if (!is_put) return;
    size = snprintf(head, sizeof head, "$%u\r\n", value_size);
    put(c, head, (size_t)size);
    put(c, value, value_size);
    put_text(c, "\r\n");
}

static char *key_of(uint32_t number) {
    static char key[] = "key:00000000";
    for (int at = KEY_BYTES - 1; at >= 4; at--, number /= 10) key[at] = (char)('0' + number % 10);
    return key;
}

/* Make `value` that of this key. */
static const uint8_t *value_of(uint32_t number) { return memcpy(value, key_of(number), KEY_BYTES); }

static void request_key(connection_t *c, int is_put, uint32_t number) {
    int is_local = operation == LOCAL;
    c->requests[c->last++ % DEPTH_MAX] = (request_t){now_ns(), number, c->next_id, is_put, 0};
    value_of(number);
    if (protocol == GRPC) request_grpc(c, is_put, is_local, key_of(number));
    else if (protocol == ZOOKEEPER) request_zookeeper(c, is_put, is_local, key_of(number));
    else request_resp(c, is_put, key_of(number));
    c->open++;
}

static int is_writing(void) { return operation == PUT || operation == FILL || operation == PROBE; }

static uint32_t next_key(int endpoint) {
    uint64_t number = operation == FILL ? filled[endpoint]++ : next_random() % key_count_of[endpoint];
    return keys_of[endpoint] ? keys_of[endpoint][number] : (uint32_t)number;
}

static void request(connection_t *c) {
    if (protocol == MULTI) put_text(c, "*1\r\n$5\r\nMULTI\r\n");
    request_key(c, is_writing(), next_key(c->endpoint));
    if (protocol != MULTI) return;
    uint32_t second = next_key(c->endpoint ^ 1);
    value_of(second);
    request_resp(c, 1, key_of(second));
    put_text(c, "*1\r\n$4\r\nEXEC\r\n");
}

/* Bring the requests in flight up to `depth`. */
static void refill(connection_t *c) {
    if (protocol != GRPC && protocol != ZOOKEEPER && c->open) return;
    if (now_ns() >= stop_ns) to_send = 0;
    for (; c->open < depth && to_send && filled[c->endpoint] < key_count_of[c->endpoint]; to_send--) {
        request(c);
        in_flight++;
    }
    if (protocol == WAIT && is_writing() && c->open)
        put_text(c, "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n");
}

/* --- connections ----------------------------------------------------------------------------- */

static void watch(connection_t *c, int is_new, int writes) {
    struct epoll_event event = {.events = EPOLLIN | (writes ? EPOLLOUT : 0u), .data.ptr = c};
    c->is_armed = writes;
    if (epoll_ctl(epoll_fd, is_new ? EPOLL_CTL_ADD : EPOLL_CTL_MOD, c->fd, &event)) die("epoll");
}

/* 0 when the connection is lost. */
static int flush(connection_t *c) {
    while (c->out_sent < c->out_size) {
        uint8_t *data = c->out + c->out_sent;
        size_t size = c->out_size - c->out_sent;
        ssize_t sent = c->tls ? transfer_tls(c, data, size, 1) : send(c->fd, data, size, MSG_NOSIGNAL);
        if (sent < 0 && (errno == EAGAIN || errno == ENOTCONN || errno == EINPROGRESS)) {
            if (!c->is_armed) watch(c, 0, 1);
            return 1;
        }
        if (sent <= 0) return 0;
        c->out_sent += (size_t)sent;
    }
    c->out_sent = c->out_size = 0;
    if (c->is_armed) watch(c, 0, 0);
    return 1;
}

static void greet(connection_t *c) {
    if (protocol == GRPC) {
        put_text(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        frame(c, 0, 4, 0, 0);
        frame(c, 4, 8, 0, 0); /* a wide window, so that no answer waits for it or is cut by it */
        put_u32(c, 1u << 30);
        c->next_id = 1;
        c->ready = 0;
    } else if (protocol == ZOOKEEPER) {
        static const uint8_t zeros[16];
        put_u32(c, 45);
        put_u32(c, 0);
        put(c, zeros, 8);
        put_u32(c, 30000);
        put(c, zeros, 8);
        put_buffer(c, zeros, 16);
        put_u8(c, 0);
        c->next_id = 1;
        c->ready = 0;
        c->greetings = user ? 2 : 1;
    } else {
        c->greetings = (user != NULL) + (protocol == READONLY);
        if (user) {
            char line[256];
            snprintf(line, sizeof line, "AUTH %s %s\r\n", user, secret);
            put_text(c, line);
        }
        if (protocol == READONLY) put_text(c, "READONLY\r\n");
        if (!c->greetings && operation != STEADY) {
            put_text(c, "PING\r\n");
            c->greetings = 1;
        }
        c->ready = !c->greetings;
    }
}

static void log_in_zookeeper(connection_t *c) {
    char login[256];
    snprintf(login, sizeof login, "%s:%s", user, secret);
    put_u32(c, (uint32_t)(8 + 4 + 4 + 6 + 4 + strlen(login)));
    put_u32(c, (uint32_t)-4);
    put_u32(c, 100);
    put_u32(c, 0);
    put_buffer(c, "digest", 6);
    put_buffer(c, login, strlen(login));
}

static void dial(connection_t *c) {
    c->in_size = c->out_size = c->out_sent = 0;
    c->open = 0;
    c->first = c->last = 0;
    c->unacknowledged = 0;
    c->unconfirmed = 0;
    c->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (c->fd < 0) die("socket");
    int on = 1;
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    watch(c, 1, 1);
    if (connect(c->fd, (struct sockaddr *)&c->to, sizeof c->to) && errno != EINPROGRESS) return;
    if (has_tls) begin_tls(c);
    greet(c);
}

static void hang_up(connection_t *c) {
    if (operation != PROBE) die("a connection was lost");
    close(c->fd);
    c->fd = -1;
}

/* --- bytes in -------------------------------------------------------------------------------- */

static void record(due_t due, int is_good) {
    double row[3] = {(double)due.due_ns / 1e9, (double)(now_ns() - due.due_ns) / 1e9, !is_good};
    fwrite(row, sizeof row, 1, stdout);
    answered++;
}

static void enqueue(int endpoint, due_t due) {
    pool_t *pool = &pools[endpoint];
    if (pool->last - pool->first == WAITING_MAX) die("too many requests wait");
    pool->waiting[pool->last++ % WAITING_MAX] = due;
}

static void release(connection_t *c) {
    pool_t *pool = &pools[c->endpoint];
    pool->idle[pool->idle_count++] = c;
}

static uint32_t range_of(uint32_t slot) { return ((slot + 1) * ranges - 1) / SLOTS; }

/* Whether a reply is MOVED or ASK.  Only the port counts: all endpoints are on the first's host. */
static int redirects(connection_t *c, const uint8_t *reply, size_t size) {
    char line[80] = {0}, word[8];
    unsigned slot, port;
    memcpy(line, reply, size < sizeof line ? size : sizeof line - 1);
    if (sscanf(line, "-%7s %u %*[^:]:%u", word, &slot, &port) != 3 || slot >= SLOTS) return 0;
    if (strcmp(word, "MOVED") && strcmp(word, "ASK")) return 0;
    int to = 0;
    while (to < endpoint_count && ntohs(endpoints[to].sin_port) != port) to++;
    if (to == ENDPOINTS_MAX) die("too many endpoints");
    if (to == endpoint_count) {
        endpoints[endpoint_count++] = endpoints[0];
        endpoints[to].sin_port = htons((uint16_t)port);
    }
    c->due.is_asking = *word == 'A';
    if (!c->due.is_asking) endpoint_of_range[range_of(slot)] = (uint8_t)to;
    enqueue(to, c->due);
    c->first++;
    c->open--;
    release(c);
    return 1;
}

/* The request in flight that has `older` ones before it. */
static request_t *asked(connection_t *c, uint32_t older) {
    if (older >= c->open) die("an answer that nobody asked for");
    return &c->requests[(c->first + older) % DEPTH_MAX];
}

static int is_value(const request_t *of, const uint8_t *p, size_t size) {
    return size == value_size && !memcmp(p, value_of(of->key), size);
}

/* The oldest request in flight has its answer. */
static void done(connection_t *c, int is_good) {
    uint64_t at = now_ns();
    uint64_t took = (at - asked(c, 0)->sent_ns) / 1000;
    c->first++;
    c->open--;
    if (operation == STEADY) {
        record(c->due, is_good);
        release(c);
        return;
    }
    if (operation == PROBE) {
        if (is_good) {
            printf("%.6f\n", (double)at / 1e9);
            fflush(stdout);
        }
        return;
    }
    if (!is_good) failed++;
    if (answered == latencies_max) {
        latencies_max = 2 * latencies_max + 4096;
        latencies_us = realloc(latencies_us, latencies_max * sizeof *latencies_us);
        if (!latencies_us) die("memory");
    }
    latencies_us[answered++] = (uint32_t)took;
    in_flight--;
    refill(c);
}

static uint32_t get_u32(const uint8_t *p) {
    return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}

/* How many bytes of the buffer were used; 0: the message is not whole yet; -1: hang up. */
static long take_grpc(connection_t *c, const uint8_t *p, size_t size) {
    if (size < 9) return 0;
    size_t length = (size_t)p[0] << 16 | (size_t)p[1] << 8 | p[2];
    int type = p[3], flags = p[4];
    if (size < 9 + length) return 0;
    if (type == 0) {
        c->unacknowledged += (uint32_t)length;
        if (c->unacknowledged > 1 << 20) {
            frame(c, 4, 8, 0, 0);
            put_u32(c, c->unacknowledged);
            c->unacknowledged = 0;
        }
    }
    if (type == 4 && !(flags & 1)) {
        frame(c, 0, 4, 1, 0);
        c->ready = 1;
    }
    if (type == 6 && !(flags & 1)) {
        frame(c, 8, 6, 1, 0);
        put(c, p + 9, 8);
    }
    if (type == 7) return -1;
    uint32_t stream = get_u32(p + 5) & 0x7fffffffu;
    uint32_t older = 0;
    while (older < c->open && asked(c, older)->stream != stream) older++;
    /* The frame concerns the connection, or resets a stream that has its answer already. */
    if (older == c->open) return (long)(9 + length);
    request_t *of = asked(c, older);
    if (type == 0 && length) /* an error has no DATA frame */
        of->is_good = of->is_put || memmem(p + 9, length, value_of(of->key), value_size);
    if (((type == 0 || type == 1) && (flags & 1)) || type == 3) {
        request_t ended = *of; /* answers come in any order, so it swaps places with the oldest */
        *of = *asked(c, 0);
        *asked(c, 0) = ended;
        done(c, ended.is_good && type != 3);
    }
    return (long)(9 + length);
}

static long take_zookeeper(connection_t *c, const uint8_t *p, size_t size) {
    if (size < 4) return 0;
    size_t length = get_u32(p);
    if (size < 4 + length) return 0;
    if (!c->ready) {
        c->ready = !--c->greetings;
        if (!c->ready) log_in_zookeeper(c); /* now that it has a session */
        else if (user && get_u32(p + 16)) die("the login was refused");
    } else if (get_u32(p + 4) & 0x40000000u) asked(c, 0)->is_good = !get_u32(p + 16); /* of a sync */
    else {
        const request_t *of = asked(c, 0);
        int error = (int)get_u32(p + 16);
        if (of->is_put) done(c, error == 0 || (operation == FILL && error == -110));
        else
            done(c, !error && (of->is_good || operation == LOCAL) && length >= 20 + value_size &&
                        is_value(of, p + 24, get_u32(p + 20)));
    }
    return (long)(4 + length);
}

static long take_resp(connection_t *c, const uint8_t *p, size_t size) {
    const uint8_t *end = memchr(p, '\n', size);
    if (!end) return 0;
    size_t head = (size_t)(end - p) + 1, used = head;
    if (*p == '$' && p[1] != '-') {
        used += (size_t)atol((const char *)p + 1) + 2;
        if (size < used) return 0;
    }
    if (!c->ready) {
        if (*p != '+') {
            fprintf(stderr, "%.*s\n", (int)head - 2, (const char *)p);
            die("the greeting was refused");
        }
        c->ready = !--c->greetings;
    } else if (c->due.is_asking) c->due.is_asking = 0; /* the answer to ASKING */
    else if (c->unconfirmed && c->unconfirmed == c->open) { /* the answer to WAIT */
        int is_replicated = *p == ':' && atol((const char *)p + 1) >= 1;
        for (; c->unconfirmed; c->unconfirmed--) done(c, is_replicated && asked(c, 0)->is_good);
    } else if (operation != STEADY || *p != '-' || !redirects(c, p, used)) {
        request_t *of = asked(c, c->unconfirmed);
        of->is_good = of->is_put ? used == 5 && !memcmp(p, "+OK\r\n", 5)
                                 : used > head && is_value(of, p + head, used - head - 2);
        if (*p == '-' && operation != PROBE && !failed)
            fprintf(stderr, "%.*s\n", (int)used - 2, (const char *)p);
        if (protocol == WAIT && of->is_put) c->unconfirmed++;
        else done(c, of->is_good);
    }
    return (long)used;
}

static long take_transaction(connection_t *c, const uint8_t *p, size_t size) {
    static const char committed[] = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n";
    size_t whole = sizeof committed - 1;
    if (memcmp(p, committed, size < whole ? size : whole)) {
        fprintf(stderr, "%.*s\n", (int)size, (const char *)p);
        die("a transaction failed");
    }
    if (size < whole) return 0;
    done(c, 1);
    return (long)whole;
}

/* 0 when the connection is lost. */
static int take(connection_t *c) {
    uint8_t *data = c->in + c->in_size;
    size_t room = IN_BYTES - c->in_size;
    ssize_t got = c->tls ? transfer_tls(c, data, room, 0) : recv(c->fd, data, room, 0);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) return 1;
    if (got <= 0) return 0;
    c->in_size += (size_t)got;
    size_t at = 0;
    while (at < c->in_size) {
        const uint8_t *p = c->in + at;
        size_t size = c->in_size - at;
        long used = protocol == GRPC                ? take_grpc(c, p, size)
                    : protocol == ZOOKEEPER         ? take_zookeeper(c, p, size)
                    : protocol == MULTI && c->ready ? take_transaction(c, p, size)
                                                    : take_resp(c, p, size);
        if (used < 0) return 0;
        if (!used) break;
        at += (size_t)used;
    }
    memmove(c->in, c->in + at, c->in_size - at);
    c->in_size -= at;
    return 1;
}

/* --- the ways of working --------------------------------------------------------------------- */

static int by_size(const void *a, const void *b) {
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

/* 0 when nothing happened. */
static int turn(int wait_ms) {
    struct epoll_event events[256];
    int count = epoll_wait(epoll_fd, events, 256, wait_ms);
    for (int i = 0; i < count; i++) {
        connection_t *c = events[i].data.ptr;
        if (c->fd < 0) continue;
        int alive = !(events[i].events & EPOLLERR);
        if (alive && events[i].events & (EPOLLIN | EPOLLHUP)) alive = take(c);
        if (alive && (c->out_size || c->is_armed)) alive = flush(c);
        if (!alive) hang_up(c);
    }
    return count;
}

static void await_greeting(const connection_t *c) {
    while (!c->ready)
        if (!turn(SILENCE_S * 1000)) die("no greeting");
}

static void measure(connection_t *all, int connections, const char *amount) {
    for (int i = 0; i < connections; i++) await_greeting(&all[i]);
    double cpu_before = cpu_seconds();
    uint64_t began = now_ns();
    if (strchr(amount, 's')) stop_ns = began + (uint64_t)(atof(amount) * 1e9);
    to_send = stop_ns == UINT64_MAX ? strtoull(amount, NULL, 10) : UINT64_MAX;
    for (int i = 0; i < connections; i++) {
        refill(&all[i]);
        if (!flush(&all[i])) hang_up(&all[i]);
    }
    /* ZooKeeper sometimes stalls under a load, whose turn is then taken again. */
    int silence_s = protocol == ZOOKEEPER && stop_ns != UINT64_MAX ? STALL_S : SILENCE_S;
    while (in_flight)
        if (!turn(silence_s * 1000)) die("no answers");
    double seconds = (double)(now_ns() - began) / 1e9, cpu = cpu_seconds() - cpu_before;
    uint64_t count = answered;
    /* Close the sessions, or they would expire during another store's turn. */
    for (int i = 0; i < connections && protocol == ZOOKEEPER; i++) {
        put_u32(&all[i], 8);
        put_u32(&all[i], all[i].next_id);
        put_u32(&all[i], (uint32_t)-11);
        flush(&all[i]);
    }
    if (!count) die("nothing was sent");
    qsort(latencies_us, count, sizeof *latencies_us, by_size);
    printf("{\"count\": %llu, \"failed\": %llu, \"seconds\": %.6f, \"p50_us\": %u, \"p99_us\": %u, "
           "\"p999_us\": %u, \"max_us\": %u, \"cpu_s\": %.6f}\n",
           (unsigned long long)count, (unsigned long long)failed, seconds, latencies_us[count / 2],
           latencies_us[count * 99 / 100], latencies_us[count * 999 / 1000], latencies_us[count - 1], cpu);
}

static void probe(connection_t *all, int connections) {
    fcntl(0, F_SETFL, O_NONBLOCK);
    uint64_t due = now_ns();
    for (;;) {
        char byte;
        if (read(0, &byte, 1) == 0) return;
        uint64_t at = now_ns();
        if (at >= due) {
            due = at + PROBE_MS * 1000000ull;
            for (int i = 0; i < connections; i++) {
                connection_t *c = &all[i];
                if (c->fd < 0) dial(c);
                else if (c->ready && c->open < PROBE_OPEN_MAX && !c->is_armed) request(c);
                if (c->fd >= 0 && c->out_size && !flush(c)) hang_up(c);
            }
        }
        turn(1);
    }
}

static uint32_t slot_of(const char *key) {
    uint32_t crc = 0;
    for (; *key; key++) {
        crc ^= (uint32_t)*key << 8;
        for (int bit = 0; bit < 8; bit++) crc = crc & 0x8000 ? crc << 1 ^ 0x1021 : crc << 1;
    }
    return crc % SLOTS;
}

/* Give an endpoint the keys of these ranges of slots, as in /0-99/200-299. */
static void assign_keys(int endpoint, const char *text) {
    uint8_t is_own[SLOTS] = {0};
    unsigned first, last;
    for (; text; text = strchr(text + 1, '/')) {
        if (sscanf(text, "/%u-%u", &first, &last) != 2 || first > last || last >= SLOTS) die("slots");
        memset(is_own + first, 1, last - first + 1);
    }
    uint32_t *own = keys_of[endpoint] = malloc(key_count * sizeof *own);
    if (!own) die("memory");
    for (uint32_t key = 0; key < key_count; key++)
        if (is_own[slot_of(key_of(key))]) own[key_count_of[endpoint]++] = key;
    if (!key_count_of[endpoint]) die("an endpoint has no keys");
}

static void connect_to(connection_t *c, int endpoint) {
    c->endpoint = endpoint;
    c->to = endpoints[endpoint];
    c->in = malloc(IN_BYTES);
    c->out = malloc(OUT_BYTES);
    if (!c->in || !c->out) die("memory");
    dial(c);
}

static void send_waiting(int endpoint, int connections) {
    pool_t *pool = &pools[endpoint];
    for (; pool->first < pool->last; pool->first++) {
        due_t due = pool->waiting[pool->first % WAITING_MAX];
        if (now_ns() - due.due_ns > LATE_S * 1000000000ull) {
            record(due, 0);
            continue;
        }
        if (!pool->idle_count) {
            if (pool->count == connections) return;
            connection_t *fresh = calloc(1, sizeof *fresh);
            if (!fresh) die("memory");
            connect_to(fresh, endpoint);
            release(fresh);
            pool->count++;
        }
        connection_t *c = pool->idle[--pool->idle_count];
        c->due = due;
        if (due.is_asking) put_text(c, "*1\r\n$6\r\nASKING\r\n");
        request_key(c, due.is_put, due.key);
        if (!flush(c)) hang_up(c);
    }
}

static void steady(int connections, uint64_t rate, int only_puts) {
    if (!rate || connections > POOL_MAX || (protocol != RESP && protocol != GRPC)) die("arguments");
    if (!ranges || ranges > SLOTS) die("arguments");
    for (uint32_t at = 0; at < ranges; at++)
        endpoint_of_range[at] = (uint8_t)(at * (uint32_t)endpoint_count / ranges);
    fcntl(0, F_SETFL, O_NONBLOCK);
    uint64_t began = now_ns(), ended = 0, count = 0;
    while (!ended || answered < count) {
        char byte;
        uint64_t at = now_ns(), due_ns;
        if (ended && at - ended > 6 * LATE_S * 1000000000ull) die("no answers");
        if (!ended && read(0, &byte, 1) == 0) ended = at;
        for (; !ended && (due_ns = began + count * 1000000000ull / rate) <= at; count++) {
            due_t due = {due_ns, (uint32_t)(next_random() % key_count), only_puts || count % 2, 0};
            enqueue(endpoint_of_range[range_of(slot_of(key_of(due.key)))], due);
        }
        for (int i = 0; i < endpoint_count; i++) send_waiting(i, connections);
        turn(1); /* so a request leaves up to 1 ms late, which counts */
    }
}

/* Take the options off the end of the protocol. */
static void take_options(char *text) {
    strtok(text, ",");
    for (char *option; (option = strtok(NULL, ","));) {
        if (!strcmp(option, "tls")) has_tls = 1;
        else if (!strncmp(option, "cpu=", 4)) pids = option + 4;
        else if (!strncmp(option, "login=", 6) && (secret = strchr(option, ':'))) {
            user = option + 6;
            *secret++ = 0;
        } else die("options");
    }
}

int main(int argc, char **argv) {
    if (argc < 8) die("arguments: see the top of load.c");
    take_options(argv[1]);
    protocol = !strcmp(argv[1], "grpc")        ? GRPC
               : !strcmp(argv[1], "zookeeper") ? ZOOKEEPER
               : !strcmp(argv[1], "readonly")  ? READONLY
               : !strcmp(argv[1], "wait")      ? WAIT
               : !strcmp(argv[1], "multi")     ? MULTI
                                               : RESP;
    key_count = (uint32_t)atoi(argv[7]);
    for (char *at = strtok(argv[2], ","); at; at = strtok(NULL, ",")) {
        char *colon = strchr(at, ':');
        if (!colon || endpoint_count == ENDPOINTS_MAX) die("endpoints");
        *colon = 0;
        struct sockaddr_in *to = &endpoints[endpoint_count++];
        to->sin_family = AF_INET;
        to->sin_port = htons((uint16_t)atoi(colon + 1));
        if (!inet_aton(at, &to->sin_addr)) die("an endpoint's address");
        if (strchr(colon + 1, '/')) assign_keys(endpoint_count - 1, strchr(colon + 1, '/'));
        else key_count_of[endpoint_count - 1] = key_count;
    }
    int connections = atoi(argv[3]);
    operation = !strcmp(argv[5], "put")     ? PUT
                : !strcmp(argv[5], "get")   ? GET
                : !strcmp(argv[5], "local") ? LOCAL
                : !strcmp(argv[5], "fill")  ? FILL
                : !strncmp(argv[5], "steady", 6) ? STEADY
                                            : PROBE;
    value_size = (uint32_t)atoi(argv[6]);
    if (argc > 8) *(operation == STEADY ? &ranges : &depth) = (uint32_t)atoi(argv[8]);
    if (!endpoint_count || connections < 1 || value_size > VALUE_BYTES_MAX || !key_count || !depth ||
        depth > DEPTH_MAX || value_size < KEY_BYTES)
        die("arguments");
    if (protocol == MULTI && (endpoint_count % 2 || operation != PUT)) die("arguments");
    memset(value, 'x', sizeof value);
    epoll_fd = epoll_create1(0);
    if (operation == STEADY) {
        steady(connections, strtoull(argv[4], NULL, 10), !strcmp(argv[5], "steady-put"));
        return 0;
    }
    connection_t *all = calloc((size_t)connections, sizeof *all);
    if (epoll_fd < 0 || !all) die("memory");
    for (int i = 0; i < connections; i++) {
        /* A server may close slow handshakes while many others wait. */
        if (has_tls && i >= HANDSHAKES_MAX) await_greeting(&all[i - HANDSHAKES_MAX]);
        connect_to(&all[i], i % endpoint_count);
    }
    if (operation == PROBE) probe(all, connections);
    else measure(all, connections, argv[4]);
    return 0;
}
