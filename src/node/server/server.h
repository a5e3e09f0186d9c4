/*
 * The part of a node that serves clients over msgpack-RPC and HTTP.
 *
 * The node accepts connections and passes them to the server. The server submits their requests to
 * the host, and asks the node for everything else through `struct server_ports`. All functions run
 * on the thread of the loop.
 */
#ifndef MOONCLAVE_NODE_SERVER_SERVER_H
#define MOONCLAVE_NODE_SERVER_SERVER_H

#include "base/histogram.h"
#include "base/limits.h"
#include "base/settings/settings.h"
#include "node/host/event.h"
#include "node/net/net.h"
#include "replicated/request/request.h"

struct backup;
struct fsm;
struct host;
struct mp_map;
struct outline;
struct server;
struct web_connection;

/* All pointers are borrowed until server_free. */
struct server_options {
    uv_loop_t *loop;
    struct net *net;
    struct fsm *fsm;
    const struct settings *settings; /* the node changes them in place */
    const char *id;                  /* of the node */
    /* HOST:PORT, or null: the names that a Host header may have */
    const char *address, *advertise, *http;
    const char *secret_file;        /* null: every client has full access */
    const char *app_secrets;        /* the folder with the files of api.secrets, or null */
    const char *policy;             /* the module that replaces the default policy, or null */
    const char *tls_cert, *tls_key; /* for HTTP; null: no TLS */
    const char *const *origins;     /* of the web pages that may send requests */
    size_t origin_count;
    const char *const *proxies; /* the addresses and ranges whose X-Forwarded-For is believed */
    size_t proxy_count;
    /* for the test kit, which has no server_ports: HTTP serves only what belongs to the app */
    bool app_only;
    bool access_log; /* log a line for each HTTP request */
};

/* Receives {"bytes", "checksum", "index"} when a backup is ready, and then a string with the next
 * bytes for each backup_next. The string is empty after the end. After an error nothing more can be
 * read. */
typedef void backup_callback(void *context, const struct reply *reply);

/* The functions that the server needs from the node. */
struct server_ports {
    void *context;

    /* Each of these appends a report: one msgpack value, or text for the metrics. False makes HTTP
     * answer 503. `role` is that of the client. */
    bool (*status)(void *context, struct buffer *out);
    bool (*health)(void *context, enum role role, struct buffer *out);
    bool (*stats)(void *context, struct buffer *out);
    bool (*metrics)(void *context, struct buffer *out);
    bool (*last_commands)(void *context, struct buffer *out);
    /* Answers a request for the overview later, with pending_reply. */
    void (*overview)(void *context, uint64_t request_id);
    /* Does the same for the report of all members that has this method (OPERATION_GATHER). */
    void (*gather)(void *context, const char *method, uint64_t request_id);
    /* Takes an error of the app as a borrowed msgpack map (app_errors.c). May be null. */
    void (*app_error)(void *context, struct slice error);

    /* Begins a backup with the consistency and timeout of `options`, or the node's history if
     * `options` is null. Returns null, with OVERLOADED, if too many backups are open. */
    struct backup *(*backup_begin)(void *context, const struct request *options,
                                   backup_callback *on_reply, void *reply_context,
                                   struct error *error);
    /* Begins to read committed entries from this index on. The only reply is a string with some of
     * them, which is empty if there are none yet; or NOT_FOUND, if the log no longer has the
     * first. */
    struct backup *(*backup_log)(void *context, uint64_t first, backup_callback *on_reply,
                                 void *reply_context);
    /* Takes an archiver's report, a borrowed map whose keys are all optional. The archive has the
     * entries up to `index`, was complete `age_ms` ago, and has its newest gap at the entry `gap`.
     * It may need the entries after `keep_after` again. `unfollow` is true to say that the cluster
     * no longer has an archiver. */
    void (*backup_archived)(void *context, struct slice report);
    /* Returns true while a reply is pending. Accepts null. */
    bool (*backup_is_busy)(const struct backup *backup);
    /* Reads about `wanted_bytes`, but from 256 KiB to 2 MiB. The backup must not be busy. */
    void (*backup_next)(struct backup *backup, uint64_t wanted_bytes);
    void (*backup_end)(struct backup *backup); /* frees the backup; accepts null */

    /* After the secret file has changed, the server calls `renew_peers` once a second for a grace
     * period. Then it calls `drop_peers`, which closes the connections between nodes that still use
     * a removed secret. */
    void (*renew_peers)(void *context);
    void (*drop_peers)(void *context);
};

/* The interface of the pool of workers, which runs api.lua. */
struct server_api {
    void *context;
    /* Takes a request for a route of api.lua, or any request that must wait until api.lua is
     * loaded. A route must have at least `literals` fixed segments to match. With `authenticates`,
     * api.authenticate runs instead, and web_authenticated gets its verdict. */
    void (*serve)(void *context, struct web_connection *connection, const struct http_request *http,
                  size_t literals, bool authenticates);
    bool (*takes_events)(void *context);              /* api.on_event can be given an event now */
    void (*event)(void *context, struct slice event); /* one msgpack value */
    size_t (*held_bytes)(void *context); /* of the requests that wait for their handlers */
};

/* ---- starting and stopping ---- */

/* The new server records events, but serves no clients before server_start. */
struct server *server_new(const struct server_options *options, const struct server_ports *ports);
void server_set_api(struct server *server, const struct server_api *api);
/* Borrows the host, and reads the secret file and the certificate. Fails with USAGE if one of these
 * files, or a proxy, is not valid. */
enum error_code server_start(struct server *server, struct host *host, struct error *error);
/* Notes when the node has caught up, and closes stalled clients if memory is short. Call it after
 * each event loop iteration. `leader_commit` is the commit index in the last hello of a leader. */
void server_poll(struct server *server, uint64_t leader_commit);
/* Returns whether this node should get requests: the response of /readyz. */
bool server_ready(const struct server *server);
/* From now on, the server is not ready, and closes each HTTP connection after its response. It
 * still serves. */
void server_leave(struct server *server);
/* From now on, the server refuses new connections, and closes each HTTP connection after its
 * answer. */
void server_stop(struct server *server);
/* Closes all connections and cancels their requests. The host must still exist. */
void server_close(struct server *server);
/* Call it after server_close, when the loop has closed its handles. */
void server_free(struct server *server);

/* ---- clients ---- */

enum server_protocol {
    SERVER_RPC,
    SERVER_LOCAL, /* msgpack-RPC over the unix socket: the client has full access */
    SERVER_HTTP,
    SERVER_PUBLIC, /* HTTP that serves only the app; the server must have a secret */
    SERVER_TUNNEL, /* HTTP from a client of msgpack-RPC, which needs no TLS of its own */
};

/* Takes the stream, including input that is not consumed yet. May close another connection for
 * it. */
void server_accept(struct server *server, enum server_protocol protocol, struct net_stream *stream);
/* Returns the setting clients_max, or less if the process may not open that many files. */
size_t server_clients_max(const struct server *server);
/* Returns how many sockets the node may have, including reserved connections and those that are not
 * clients. */
size_t server_sockets_max(const struct server *server);

/* Returns true if a failure that a user or anonymous client has caused may be logged now. After a
 * burst of such lines, about one a second passes, and the others are counted. */
bool server_may_log_failure(struct server *server);

/* ---- the app ---- */

struct app_version {
    int64_t number; /* the `version` in fsm.lua, or 0 */
    uint64_t hash;  /* of the app's files */
};

/* The server's information about the app that the cluster runs. */
struct server_app {
    struct buffer bundle, config;
    struct app_version version;
    /* the routes and roles of the last api.lua that has loaded; null: there is none */
    struct outline *outline;
    uint64_t outlines; /* how often `outline` was replaced */
    /* the host_app_index of the bundle, and of the app that `outline` is from; 0 in the test kit */
    uint64_t index, outline_index;
    bool load_due;    /* the bundle is new, and the node has not begun to load its scripts */
    bool loaded;      /* the node has had an app at least once */
    bool api_loading; /* the routes and roles of the bundle's api.lua are not known yet */
    bool api_failed;  /* the bundle's api.lua does not load, so its roles stay unknown */
    bool api_down;    /* no worker is serving, and the last one could not load api.lua */
    /* until this time on the loop's clock, actions are assumed not to run on this node */
    uint64_t actions_down_ms;
    bool api_tried; /* loading has ended at least once */
};

const struct server_app *server_app(const struct server *server);
/* The host has loaded an app. Copies both slices, and sets `load_due`. */
void server_set_app(struct server *server, struct slice bundle, struct slice config);
/* The node begins to load the app's scripts. server_api_loaded or server_api_failed follows, unless
 * another app comes first. */
void server_api_loading(struct server *server);
/* Reports that api.lua has loaded, and takes ownership of `outline`, which is null if the app has
 * no api.lua. */
void server_api_loaded(struct server *server, struct outline *outline);
void server_api_failed(struct server *server);                 /* api.lua does not load */
void server_set_api_down(struct server *server, bool is_down); /* see server_app.api_down */
/* Reports whether a process for actions has loaded api.lua. Only a leader starts such processes, so
 * a failure is forgotten after a minute. */
void server_actions_loaded(struct server *server, bool loaded);

/* ---- metrics ---- */

/* Kinds of requests. Each has its own series in the histogram of its protocol. */
enum metrics_route {
    METRICS_APP, /* a route of api.lua */
    METRICS_COMMAND,
    METRICS_QUERY,
    METRICS_SESSION,
    METRICS_ADMIN,
    METRICS_NODE, /* about the node itself */
    METRICS_ROUTES,
};

struct server_metrics {
    /* the time from a request to its response */
    struct histogram http[METRICS_ROUTES], rpc[METRICS_ROUTES];
    uint64_t responses[6]; /* of HTTP, by status / 100; 0: any other status */
    uint64_t events[EVENT_TYPES];
    size_t clients;          /* connections that are open now */
    uint64_t clients_closed; /* for their memory, or to let a client with a higher role in */
    uint64_t rate_limited;   /* requests that were rejected for user_rate_max */
    uint64_t pending;        /* requests that wait for a reply now */
    /* The requests for the app's routes, commands and queries, over HTTP and msgpack-RPC. */
    struct {
        uint64_t requests, errors; /* an error has an HTTP status from 500 on */
        struct histogram latency;
    } traffic;
};

const struct server_metrics *server_metrics(const struct server *server);
/* Adds to the node's status when its certificate and its clients' tokens expire, and whether the
 * files of its credentials can still be read. */
void server_write_credentials(const struct server *server, struct mp_map *map);
/* Adds the histograms and series that only /metrics shows to a map of the node's status. */
void server_write_measurements(const struct server *server, struct mp_map *map);
/* Adds `rejected_token` and `rejected_user`, each {age_ms, message, name}, for the last such client
 * that got OVERLOADED. A key is left out if there was none. They contain the data of users. */
void server_write_rejections(const struct server *server, struct mp_map *map);
/* Fills in the current use of the limits that belong to the server. */
void server_limits(const struct server *server, struct limits *limits);

#endif
