/*
 * What the files of node/ share. One struct holds the node; each file has its part and its functions here.
 *
 * The one rule to know: a port of the host never calls back into the host. What follows from an answer (a script
 * resumes, a connection's next request is read) is noted with node_later and done at the end of the turn.
 */
#ifndef MOONCLAVE_NODE_INTERNAL_H
#define MOONCLAVE_NODE_INTERNAL_H

#include "base/types/access.h"
#include "host/host.h"
#include "net/net.h"
#include "node/disk/log_thread.h"
#include "node/disk/snapshot_thread.h"
#include "node/monitor/metrics.h"
#include "node/node.h"
#include "node/requests.h"
#include "script/api/api.h"
#include "script/fsm/fsm.h"
#include "store/store.h"

#define NAME_MAX_BYTES 256 /* of a command or query */

struct backup;
struct client;
struct events;
struct policy_vm;
struct redis;
struct repl;
struct operation;
struct peers;
struct door;
struct wire_frame;

/* To be run once the host has returned. Embedded in its owner; listed at most once. */
struct later {
    struct later *next;
    void (*run)(void *context);
    void *context;
    bool listed;
};

/* The same with a copy of some bytes: `run` gets this struct, and frees it. */
struct later_bytes {
    struct later later;
    struct node *node;
    uint64_t number;
    enum error_code code;
    struct slice bytes; /* after the struct */
};

/* A log line that any client can trigger is written at most once a second. */
struct log_gate {
    uint64_t next_ms;
    unsigned held_back;
    uint64_t said, said_ms; /* hash of the last text, and when it was written */
};

/* A client's connection, over either protocol, as places.c counts it. */
struct place {
    struct place *next, **back;                     /* back: the pointer that leads here */
    struct access access;                           /* the authenticated identity */
    struct credential credential;                   /* its credential; no identity in it: none */
    uint64_t dismissed_ms;                          /* when the credential became invalid; 0: still valid, or none */
    bool local;                                     /* on the unix socket: has full access */
    bool reserved;                                  /* beyond clients_max: only operators' requests are served */
    uint64_t (*idle_since_ms)(const void *context); /* 0: a request is in progress */
    void (*vacate)(void *context);                  /* closes the connection */
    void *context;
};
struct places {
    struct place *newest;
    size_t count;
    uint64_t look_ms; /* before then, no client has been idle for long enough */
    struct log_gate full;
};

/* The last reply to a stream, and the event that live.c made of it. */
struct live_event {
    struct buffer reply, text;
    char tag[LIVE_TAG_MAX];
};

struct guard;

struct node {
    const struct node_options *options;
    struct node_options *own; /* the same struct; its settings change while the node runs */
    uv_loop_t loop;
    struct net *net;
    struct store *store;
    struct store_entries former; /* the last entries of the log at the start: for host_last_commands */
    struct disk *disk;
    struct files *files;
    volatile uint64_t *deaths; /* the page of deaths.c; null: there is none */
    struct fsm *fsm;
    struct host *host;
    struct workers *workers;
    struct outline *outline;      /* of the last api.lua that has loaded; null: none */
    uint64_t api_user, api_group; /* of --api-user; user 0: the node's */
    struct policy_vm *policy;
    struct tickets *tickets;
    struct peers *peers;
    struct guard *guard;
    struct door *door;
    struct net_listener *local; /* on the unix socket; null: there is none */
    struct net_listener *http;  /* null: none */
    struct redis *redis;        /* null: there is no Redis port */
    uv_timer_t sweep;           /* looks for idle HTTP connections */
    struct events *events;
    struct overview *overview;
    struct live_event live_event;
    struct metrics metrics;

    uv_timer_t timer;     /* the host's */
    uint64_t deadline_us; /* when the host wants to be called; 0: never */
    uint64_t armed_us;    /* when the timer will fire; 0: not running */
    uv_timer_t stop_timer;
    uv_signal_t signals[2];
    uv_pipe_t standard_input; /* its loop is null: not watched */

    struct later *later, **later_end;
    struct buffer bundle, config; /* of the app, noted by ports.loaded */
    bool load_due;                /* ... and not yet given to the workers */
    bool loaded;                  /* the app is known: requests can be understood */
    bool api_failed;              /* ... but its api.lua does not load, so the required roles are unknown */
    bool api_loading;             /* ... or that is not known yet */
    bool api_tried;               /* loading has ended at least once */
    bool caught_up;               /* at least once since the start: revoked names and the app's roles are known */
    raft_index leader_commit;     /* as in the last hello of a leader */
    bool exposed; /* store_is_exposed, at the start; asked again only while true, because the disk may stall */
    bool stopping, stopped;
    struct tasks {
        struct worker *worker; /* runs them, or is cancelling them; null: none */
        raft_term term;        /* 0: they are cancelled */
        struct buffer state;   /* as the worker has reported it */
    } tasks;
    enum exit_status status;
    uint64_t started_ms;
    struct evidence *evidence; /* being written, or the last one; null: none */
    struct backup *backups;    /* in progress */
    uint64_t backup_token;     /* the last one given out */
    struct log_gate bad_client;
    struct buffer scratch;        /* for use within one call */
    struct buffer about, openapi; /* descriptions of the app, kept until it changes; empty: not made yet */
    struct places places;         /* RPC and HTTP connections */
    size_t clients_max;           /* the setting, or fewer where the limit of open files is low */
};

/* ---- node.c ---- */
/* May the line be written now? With its `text` also only once a minute, unless another text came in between. */
bool node_may_log(struct node *node, struct log_gate *gate, const char *text);
void node_later(struct node *node, struct later *later);
void node_later_bytes(struct node *node, void (*run)(void *bytes), uint64_t number, enum error_code code,
                      struct slice bytes);
void node_forget_later(struct node *node, struct later *later);
void node_settings(void *node, const struct settings *settings);                  /* host_ports.settings */
void node_fatal(void *node, const struct error *error) __attribute__((noreturn)); /* host_ports.fatal */

/* ---- ports.c ---- */
void ports_fill(struct node *node, struct host_ports *ports);
void cancel_all(struct node *node, struct ticket_list *list); /* their owner is gone */
extern const struct disk_events ports_disk_events;            /* without context */
extern const struct files_events ports_files_events;

/* ---- app.c: the scripts ---- */
void app_open(struct node *node);
void app_load(struct node *node); /* what ports.loaded has noted */
void app_close(struct node *node);
/* host_ports.policy: who may be a member; answered at the end of the turn. */
void policy_ask(void *node, uint64_t request_id, struct slice view);

/* ---- deaths.c: a page in the data folder that says which entry is being applied ---- */
/* Opens or creates the page, and reports what earlier processes crashed on. On failure, logs the error, and the node
 * runs without the page. */
struct host_crash_marker crash_marker_open(struct node *node);
void crash_marker_set(void *node, raft_index index); /* host_ports.applying */
/* After a graceful stop the next process may once more try an entry that this one has halted at. */
void crash_marker_close(struct node *node);

/* ---- evidence.c ---- */
enum host_consistency divergence_marker_read(const struct node *node);
void divergence_marker_write(void *node, enum host_consistency consistency); /* these two are ports of the host */
void divergence_dump_begin(void *node, const struct host_divergence_dump *evidence);
void divergence_dump_wait(struct node *node); /* until the files are written */

/* ---- door.c: the node's address, where nodes and RPC clients connect ---- */
enum error_code listener_open(struct node *node, struct error *error);
void listener_stop_accepting(struct node *node); /* accepts no more connections */
void listener_shed(struct node *node);           /* for each new connection: closes another one if there are too many */
void listener_close(struct node *node);
/* Listens on "host:port"; the error names the flag it came from. */
enum error_code listener_listen(struct node *node, const char *address, const char *flag, net_accept accept,
                                struct net_listener **listener, struct error *error);

/* ---- places.c: the limit on clients ---- */
/* The place's functions are set. False: all places are taken, close the connection. Other connections may be closed
 * to make room. */
bool place_take(struct node *node, struct place *place);
void place_leave(struct node *node, struct place *place);
void places_close(struct node *node); /* closes all connections of clients */
/* May this client request the operation (null: one of the app's)? All requests of either protocol are checked here. For
 * events, `asked` is the client's name for the request and `from` its address. UNAUTHORIZED, FORBIDDEN, or OVERLOADED
 * if there are too many clients. */
enum error_code place_admits(struct node *node, struct place *place, const struct operation *operation,
                             enum role needed, struct slice asked, struct slice from, struct error *error);

/* Does the app let this client call the command or query of the request? FORBIDDEN, UNAUTHORIZED. */
enum error_code place_may_call(struct node *node, const struct access *access, const struct request *request,
                               struct slice from, struct error *error);
enum error_code place_may_name(struct node *node, const struct access *access, struct slice name, struct slice from,
                               struct error *error); /* the same, by its name */

/* ---- guard.c: access control ---- */
/* Reads the secret file and the certificate, if there are any, and watches them for changes. */
enum error_code guard_open(struct node *node, struct error *error);
void guard_close(struct node *node);
void guard_catch_up(struct node *node);   /* after each turn, until node->caught_up */
bool guard_asks(const struct node *node); /* false: no secret, every client has full access */
/* Pages of this origin may send requests and read the answers (--http-origins); null: the origin is not listed. */
const char *guard_origin(const struct node *node, const struct http_request *http);
struct tls *guard_serve(struct node *node);   /* for an HTTP connection; null: there is no certificate */
struct tls *guard_accept(struct node *node);  /* for a connection that begins with TLS */
struct tls *guard_connect(struct node *node); /* for one to another node; null: there is no secret */
/* Identifies a new msgpack-RPC connection. */
void guard_greet(struct node *node, struct place *place, const struct net_stream *stream);
/* Identifies the sender. UNAUTHORIZED: the token is not valid. FORBIDDEN: a web page of another site. */
enum error_code guard_identify(struct node *node, struct place *place, const struct http_request *http,
                               struct slice from, struct error *error);
/* Gives the place the token's identity. UNAUTHORIZED: the token is not valid, and the place becomes anonymous. */
enum error_code guard_token(struct node *node, struct place *place, struct slice token, struct error *error);
/* Makes the place anonymous if its token has expired or was revoked. Call it before a connection that was identified
 * earlier is served, or is sent more data. Returns false while the place is without the identity that it had. */
bool guard_review(const struct node *node, struct place *place);
/* For a request that was admitted earlier. UNAUTHORIZED: its token or secret is no longer valid. */
enum error_code guard_still_valid(const struct node *node, const struct access *access, struct error *error);
/* For a connection between nodes: is its credential still valid (null: there was no secret), and is it derived from the
 * first secret? */
bool guard_accepts(const struct node *node, const struct credential *credential);
bool guard_prefers(const struct node *node, const struct credential *credential);
/* Records a DENIED or ACTED event. `identity`: "" if unauthenticated; `from`: the client's address. */
void guard_note(struct node *node, enum event_type type, const char *identity, struct slice asked, struct slice from);

/* ---- clients.c: msgpack-RPC ---- */
/* Takes over the stream, with its first bytes still unread. */
void client_begin(struct node *node, struct net_stream *stream, bool local); /* local: of the unix socket */
void client_reply(void *client, uint64_t id, const struct reply *reply);
void client_fail(struct client *client, uint64_t id, enum error_code code, const char *message);
bool client_is_gone(const struct client *client);

/* ---- backup.c: a snapshot as a file, to a client ---- */
/* Gets {"bytes", "checksum", "index"} when the backup is ready, then for each backup_next a string with the next bytes,
 * empty after the end; or an error, after which nothing more can be read. */
typedef void backup_answer(void *context, const struct reply *reply);
/* Of the options: consistency, timeout_ms. Null, with OVERLOADED: too many are being made already. Always to be ended
 * with backup_end. Without options it is the history. */
struct backup *backup_begin(struct node *node, const struct request *options, backup_answer *answer, void *context,
                            struct error *error);
bool backup_is_busy(const struct backup *backup); /* an answer is still to come; null is allowed */
void backup_next(struct backup *backup);          /* not while it is busy */
void backup_end(struct backup *backup);           /* null is allowed */
void backup_reply(void *backup, const struct reply *reply);
bool backups_own(uint64_t token);
void backups_read(struct node *node, const struct host_snapshot_report *report);

/* ---- console.c: the unix socket in the data folder, and Lua that runs on this node over it ---- */
/* If the socket cannot be created, logs the error, and the node runs without it. */
void local_open(struct node *node);
void local_close(struct node *node);
struct repl *repl_new(struct node *node, struct client *client);
/* OK: the client gets its answer later. */
enum error_code repl_eval(struct repl *repl, uint64_t id, struct slice params, struct error *error);
bool repl_runs(const struct repl *repl); /* an answer is still to come; null is allowed in these three */
void repl_cancel(struct repl *repl);
void repl_free(struct repl *repl);

/* ---- peers.c ---- */
void peers_open(struct node *node);
void peers_close(struct node *node);
/* For host_ports: peers (takes effect later), send, forward, forward_reply and send_state_note. */
void peers_want(void *node, const struct host_peer *peers, size_t count);
void peers_send(void *node, const struct raft_message *message);
void peers_forward(void *node, const struct raft_id *to, uint64_t request_id, const struct request *request);
void peers_forward_reply(void *node, const struct raft_id *to, uint64_t request_id, const struct reply *reply);
void peers_send_clock_request(void *node, const struct raft_id *to);
void peers_send_state_note(void *node, const struct raft_id *to, struct slice note);
/* false: the frame was certainly not sent. */
bool peers_send_frame(struct node *node, const struct raft_id *to, const struct wire_frame *frame);
bool peers_connected(struct node *node, const struct raft_id *id); /* can frames be sent to that node? */
void peers_hello_again(struct node *node);                         /* this node's hello has changed */
/* After the secrets have changed: reconnects with the first secret, and uses the old connections until then. Call it
 * repeatedly for a while, to cover connections that are still being set up. */
void peers_renew(struct node *node);
void peers_dismiss(struct node *node); /* closes connections whose secret is not accepted any more */
/* Takes over the stream, with its first bytes still unread. */
void peers_incoming(struct node *node, struct net_stream *stream);

/* ---- web.c, routes.c: HTTP ---- */
enum error_code web_open(struct node *node, struct error *error);
void web_shut(struct node *node);
void web_reply(void *connection, const struct reply *reply);
void web_reply_routed(void *connection, const struct reply *reply); /* for cluster.relay: see web_send_routed */

/* ---- redis*.c: the Redis port (redis.h) ---- */
enum error_code redis_open(struct node *node, struct error *error);
void redis_shut(struct node *node); /* accepts no more connections */
void redis_end(struct node *node);  /* after its connections are closed */
void redis_waited(void *client, const struct reply *reply);
void redis_batch_reply(void *batch, const struct reply *reply);
/* Events of the connections between nodes. They are also called on a node that has no Redis port. */
void redis_peer_reached(struct node *node, const struct raft_id *id); /* a new connection to it takes frames */
void redis_peer_closed(struct node *node, const struct raft_id *id);  /* its last connection to this node has ended */
void redis_peer_frame(struct node *node, const struct raft_id *from, const struct wire_frame *frame);

/* ---- platform.c ---- */

struct health_report;
struct platform platform_own(void);
/* Adds a problem for each server that differs from this node in a way that matters. */
void platform_compare(struct node *node, struct health_report *report);

#endif
