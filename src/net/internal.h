/* Private declarations shared by the files of net/. */
#ifndef MOONCLAVE_NET_INTERNAL_H
#define MOONCLAVE_NET_INTERNAL_H

#include "net/net.h"

#define NET_NAME_MAX     64
#define NET_SCRATCH_SIZE (256 * 1024)

/* How long turns take, in microseconds of the loop's clock. */
struct net_turn_times {
    uint64_t end_us, slept_us;      /* the end of the last turn, and the total time slept until then */
    uint64_t window_us;             /* when the current window began */
    uint64_t longest_us, before_us; /* in this window and the previous one */
};

struct net {
    uv_loop_t *loop;
    struct net_hooks hooks;
    uv_prepare_t prepare;
    uv_idle_t idle;
    uv_async_t async;
    TAILQ_HEAD(, net_stream) dirty;     /* streams with something to flush, in the order in which they got it */
    TAILQ_HEAD(, net_stream) finishing; /* oldest first */
    TAILQ_HEAD(, deferred) deferred;
    struct net_counters counters;
    struct net_turn_times turn_times;
    bool again;          /* net_request_turn */
    struct buffer plain; /* a stream's decrypted input, while its owner reads it */
    uint8_t *scratch;    /* input memory for all streams that have no unconsumed input */
};

struct net_stream {
    uv_tcp_t tcp;
    uv_write_t write;
    uv_connect_t connect;
    uv_shutdown_t shutdown;
    uv_timer_t *linger; /* only while lingering */
    struct net *net;
    TAILQ_ENTRY(net_stream) in_dirty, in_finishing;
    bool dirty; /* it is in net->dirty */
    const struct net_stream_events *events;
    void *context;

    struct buffer rest; /* received and not consumed, from rest_start on */
    size_t rest_start;
    struct slice fresh; /* within `received`: the unconsumed part of the scratch */

    struct tls *tls; /* null: not encrypted */
    bool tls_failed;
    struct buffer plain;  /* gathered in this turn, to be encrypted into `output` */
    struct buffer output; /* gathered in this turn */
    struct buffer flight; /* output that the system could not take at once */
    bool writing;         /* `flight` is being written */
    bool reading;
    bool want_drained;
    bool ended;     /* the other side sends no more */
    bool finishing; /* close when everything is sent */
    bool lingering; /* finishing, and everything is sent: input is read and dropped for a moment */
    bool closing;

    uint64_t active_ms;
    uint64_t written_turn; /* for writes_per_turn_max */
    uint64_t written_in_turn;
    char name[NET_NAME_MAX];
};

struct net_stream *stream_new(struct net *net);
/* Once connected or accepted: names the stream, sets options, starts reading. */
int stream_begin(struct net_stream *stream);
void streams_flush(struct net *net); /* writes the output of all streams */

/* Writes the "host:port" of a socket address. */
void net_address_name(const struct sockaddr *address, char *name, size_t size);
/* Parses a numeric host without the resolver's thread. false: the host is a name. */
bool net_address_numeric(const char *host, uint16_t port, struct sockaddr_storage *address);

/* Asks the resolver; without `resolved` it blocks. */
int net_resolve(struct net *net, uv_getaddrinfo_t *request, uv_getaddrinfo_cb resolved, const char *host,
                uint16_t port);

/* The addresses of a name, in the resolver's order. Any beyond the limit are dropped. */
#define NET_ADDRESSES_MAX 8
struct net_addresses {
    struct sockaddr_storage items[NET_ADDRESSES_MAX];
    size_t count;
};
/* Copies the resolver's result without duplicates, because a hosts file may list an address twice. */
void net_addresses_copy(struct net_addresses *addresses, const struct addrinfo *found);

#endif
