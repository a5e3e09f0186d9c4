/*
 * The state of a server. Only server/ includes this header.
 *
 * The host must not be called from within one of its ports. So whatever follows from a reply,
 * such as reading a connection's next request, is passed to net_defer and done at the end of the
 * event loop iteration.
 */
#ifndef MOONCLAVE_NODE_SERVER_INTERNAL_H
#define MOONCLAVE_NODE_SERVER_INTERNAL_H

#include "node/host/host.h"
#include "node/script/api/api.h"
#include "node/server/auth.h"
#include "node/server/client_memory.h"
#include "node/server/events.h"
#include "node/server/expiry.h"
#include "node/server/pending.h"
#include "node/server/ranking.h"
#include "node/server/server.h"
#include "replicated/fsm/fsm.h"
#include "replicated/request/access.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#define NAME_MAX_BYTES 256 /* of a command or query */

struct auth {
    struct secrets secrets; /* none: every client has full access */
    /* for --tls-cert; null: the ports that would use it do not speak TLS */
    struct tls_certificate *certificate;
    struct stat secrets_seen, certificate_seen, key_seen; /* the files when they were last read */
    struct error secrets_error, certificate_error;        /* the outcomes of those reads */
    struct error app_secret_change; /* the last of api.secrets that level 7 would read otherwise */
    uint64_t changed_ms;            /* when the secrets last changed; 0: long ago */
};

struct kept_event {
    uint64_t time_ms;
    enum event_type type;
    struct buffer data;
};

struct events {
    struct kept_event *ring; /* the newest events, each at its number modulo ring_size */
    size_t ring_size;
    uint64_t newest; /* the number of the last event; 0: there is none yet */
    uint64_t boot_id;
    uint64_t denied_ms; /* when the current second of DENIED events began */
    unsigned denied;    /* DENIED events in that second */
    /* the latest series of requests that have got an AUDIT event */
    struct series {
        uint64_t key, until_ms;
    } series[64];

    LIST_HEAD(, subscriber) subscribers;
    struct shares shares;     /* counts the subscribers */
    uint64_t api_after;       /* the last event that api.on_event has got */
    struct deferred deferred; /* serves the subscribers */
    uv_timer_t timer;         /* for the next heartbeat or end of a wait */
};

/* A request that was rejected with OVERLOADED, for the health report. */
struct rejection {
    uint64_t at_ms; /* on the clock of net_loop_ms; 0: there has been none */
    /* of the token, or the start of the user's id; empty: anonymous */
    char name[ACCESS_NAME_MAX + 1];
    char message[ERROR_TEXT_MAX];
};

struct server {
    struct server_options options;
    struct server_ports ports;
    struct server_api api;
    struct net *net;
    struct fsm *fsm;
    struct host *host; /* null before server_start */
    const struct settings *settings;
    uint64_t started_ms;
    uint64_t request_seed, request_count; /* from which the ids of HTTP requests are made */
    /* the node has at some time applied all committed entries, so it knows the roles and revoked
     * names */
    bool caught_up;
    /* the node has caught up with a cluster that has no app, and so no revoked names either */
    bool awaits_app;
    /* HTTP requests wait for the start until this time (http/startup.c); 0: the wait is over */
    uint64_t startup_until_ms;
    uv_timer_t startup_timer; /* for the earliest time at which one of them stops waiting */
    bool leaving; /* a stop is announced or has begun, so clients should use another node */
    bool stopping, closed;

    struct server_app app;
    /* descriptions of the app, kept until it changes; empty: not made yet */
    struct buffer about, openapi; /* in msgpack, and in JSON */
    struct public_files {
        struct public_file *all; /* sorted by name (http/static.c) */
        size_t count, capacity;
    } public_files;
    struct auth auth;
    struct expiry expiry;
    struct events events;
    struct client_memory client_memory;
    struct users *users;    /* null: not needed yet */
    struct rates *rates;    /* null: not needed yet */
    struct subnet *proxies; /* options.proxies, parsed */
    struct server_metrics metrics;
    struct rejection rejected_token, rejected_user; /* the latest of each */

    struct {
        struct pending_slot **slots;
        size_t count, capacity;
        LIST_HEAD(, pending_slot) free;
    } pending;
    struct pending_list orphans; /* the requests of pending_keep whose clients have left */
    struct {
        LIST_HEAD(, connection) all;   /* newest first; metrics.clients counts them */
        size_t files_max;              /* how many of them the limit of open files allows */
        size_t spare_max;              /* how many other sockets it allows */
        size_t reserved;               /* how many of them are beyond clients_max or a share */
        size_t reserved_public;        /* how many of the reserved ones use the public port */
        struct shares shares;          /* those that count against a client */
        size_t of_role[ROLE_INTERNAL]; /* the same connections, by their role */
        LIST_HEAD(, connection) reserved_ones; /* the latest first */
        struct ranking ranking;                /* the others, in the order of eviction */
        struct log_gate full;
    } connections;
    /* the last reply to a live query's stream, and the server-sent event that was made of it */
    struct live_event {
        /* `text` follows the line with the id; empty: the result has not changed */
        struct buffer reply, text;
        /* within `reply`: a large value, which follows `text`; empty: `text` ends the event */
        struct slice value;
        char tag[LIVE_TAG_MAX];
    } live_event;

    uv_timer_t auth_timer;  /* checks the secret file and the certificate for changes */
    uv_timer_t sweep_timer; /* closes idle HTTP connections */
    struct log_gate bad_client, failures, hidden_advice, slow_routes;
    uint64_t failures_full_ms; /* when a whole burst of failures may be logged again */
    struct reply error;        /* the last result of server_error */
    struct buffer error_body;  /* the body of that reply */
    struct buffer scratch;     /* for use within one call */
};

/* Returns the message for a request that needs the app, while no app is loaded. */
static inline const char *server_why_no_app(const struct server *server)
{
    return server->awaits_app ? HOST_AWAITS_APP : "this node does not have the app yet: try again";
}

/* Returns the time for measuring durations: net_loop_ms, or the virtual time in the test kit. */
static inline uint64_t server_now_ms(const struct server *server)
{
    return server->options.app_only ? host_wall_ms(server->host) : net_loop_ms(server->net);
}

/* Returns true if the app has an api.lua, and this node cannot run it. */
static inline bool server_lacks_api(const struct server *server)
{
    return server->app.api_failed || server->app.api_down;
}

#endif
