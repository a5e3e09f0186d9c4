/*
 * A load generator for benchmarks: each of many connections keeps some requests in flight, and
 * sends the next request after each response. A request that failed is sent again a moment later,
 * so that a cluster without a leader is not flooded; a connection that is lost goes to the next
 * server.
 *
 * The load shares the machine with what it measures, so it must be cheap: it uses one thread, and
 * does not allocate per request. Requests are bytes in which only a key and an id change; the
 * protocol's `scan` finds the responses.
 */
#ifndef MOONCLAVE_NODE_NET_LOAD_H
#define MOONCLAVE_NODE_NET_LOAD_H

#include "base/buffer.h"
#include "base/msgpack/mp.h"
#include "node/secure/secret.h"

#include <stddef.h>
#include <stdint.h>

#define LOAD_KEY        "k00000000" /* in a request: replaced by the key's hex digits */
#define LOAD_WHY_MAX    64
#define LOAD_ERRORS_MAX 16 /* different error codes; further ones share the last row */

enum load_operation { LOAD_PUT, LOAD_GET };
#define LOAD_OPERATIONS 2

struct load_response {
    uint32_t id; /* of its request; unused where responses come in order */
    bool empty;  /* "not found"; a failure for a get, because every key was written */
    bool failed;
    char code[LOAD_WHY_MAX];
};

struct load_protocol {
    bool has_ids;          /* false: responses come in order */
    struct slice greeting; /* the first bytes on each connection */
    /* Numbers a request. `id` is used again after its response; `serial` counts the connection's
     * requests from 0. May be null. */
    void (*stamp)(uint8_t *request, size_t size, uint32_t id, uint32_t serial);
    /* Parses the response at the start of `bytes`. Returns its size, 0 if more bytes are needed, or
     * -1 if it is malformed. `scan` is the connection's parser state. */
    ptrdiff_t (*scan)(struct mp_scan *scan, struct slice bytes, struct load_response *response);
};

struct load_server {
    const char *host;
    uint16_t port;
};

/* Everything that the options point to must outlive the load. */
struct load_options {
    const struct load_protocol *protocol;
    const struct load_server *servers; /* the connections are spread over them */
    size_t server_count;
    struct slice requests[LOAD_OPERATIONS];
    size_t clients, pipeline;            /* connections, and requests that each keeps in flight */
    const struct credential *credential; /* encrypts connections to nodes; may be null */
    bool unverified_tls;                 /* encrypts those to other servers */
    uint64_t keys, reads;                /* different keys; how many of 100 requests are gets */
};

enum load_phase {
    LOAD_CONNECT, /* until every client has its connection */
    LOAD_FILL,    /* every key is written once, for the reads */
    LOAD_WARMUP,  /* as in MEASURE, but not counted; the figures start again from zero */
    LOAD_MEASURE,
    LOAD_DRAIN, /* nothing new is sent; requests in flight may finish */
};

/* Latencies in buckets of at most 1.6% width. */
#define LOAD_BUCKET_BITS 6
#define LOAD_BUCKETS     ((64 - LOAD_BUCKET_BITS + 1) << LOAD_BUCKET_BITS)

struct load_stats {
    uint64_t succeeded, failed; /* in the measured time, for the throughput */
    uint64_t sampled;           /* for the latencies: also counts requests in flight at the end */
    uint64_t longest_ns;
    uint64_t buckets[LOAD_BUCKETS];
};

struct load_state {
    size_t connected;
    uint64_t filled; /* keys written in FILL */
    struct load_stats figures[LOAD_OPERATIONS];
    struct {
        char code[LOAD_WHY_MAX];
        uint64_t count;
    } errors[LOAD_ERRORS_MAX];
    size_t error_count;
    /* Fatal errors: no server accepts connections, or a server does not speak the protocol. */
    bool rejected, wrong_protocol;
    size_t server;          /* the server that caused either */
    char why[LOAD_WHY_MAX]; /* the last failure while connecting or filling */
};

struct load;

/* Makes a load, which the caller frees with load_close. `state` must be zeroed, and is kept up to
 * date until then. */
struct load *load_new(const struct load_options *options, struct load_state *state);
/* Runs a phase for at most the given time. Returns true if the phase is over, or the load cannot
 * continue. */
bool load_run(struct load *load, enum load_phase phase, uint64_t ms);
/* Frees the load. Requests that are still in flight count as errors. */
void load_close(struct load *load);

/* Returns the latency in nanoseconds at quantile `part`, where 0.5 is the median. */
uint64_t load_quantile_ns(const struct load_stats *figures, double part);

#endif
