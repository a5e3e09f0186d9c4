/*
 * The Redis door (--redis-port): stock Redis clients call the app's commands and queries. guide/redis.md is its manual.
 *
 *   redis.c           a connection: its commands in, their replies out, in order; commands that block
 *   redis_batch.c     the calls of all connections as few requests (base/types/batch.h), in the node's session
 *   redis_commands.c  the commands that the door answers itself, and transactions
 *   redis_server.c    of those, the ones about the server: CLIENT, COMMAND, CONFIG, INFO, WAIT
 *   redis_channels.c  subscriptions
 *   redis_remote.c    how the nodes tell each other about their subscriptions
 *
 * A connection reads the commands that have arrived into `steps`, and reads no more until all are answered. It has
 * calls in at most one batch at a time, because batches that are sent again may overtake each other.
 */
#ifndef MOONCLAVE_SERVER_REDIS_REDIS_H
#define MOONCLAVE_SERVER_REDIS_REDIS_H

#include "protocol/resp/resp.h"
#include "server/connections.h"

#define REDIS_DATABASES 16
#define REDIS_VERSION   "7.0.15" /* whose replies these are: clients choose their commands by it */

#define REDIS_CHANNELS_NAME "SUBSCRIBE" /* in api.access: stands for all commands that show messages or channels */

/* A step is this head, then `size` bytes: a call of a batch, or a reply that waits for the steps before it. */
struct step {
    uint32_t size;
    enum step_kind {
        STEP_REPLY,
        STEP_CALL,
        /* No step may follow these, because their replies change what the connection does next. */
        STEP_WATCH,
        STEP_EXEC, /* of a transaction that also has commands of the node, such as SELECT */
        STEP_BLOCKS,
    } kind;
};

enum redis_stage {
    REDIS_READS,   /* has no steps */
    REDIS_QUEUED,  /* in a lane, or in a batch */
    REDIS_WAITS,   /* for a live query */
    REDIS_RESUMES, /* its `later` goes on with the steps */
};

/* Values that a transaction collects, as msgpack. */
struct redis_list {
    struct buffer bytes;
    uint32_t count;
};

/* What a connection has collected since MULTI. */
struct redis_queue {
    struct redis_list requests, databases; /* the app's commands, and the database of each */
    struct redis_list own; /* the node's commands: for each, the number of requests before it, then its words */
    unsigned database;     /* as the queued SELECT commands leave it */
};

struct redis_client {
    struct connection base; /* without a stream, the lane or batch that holds this client frees it */
    struct redis *redis;
    struct resp_parser parser;
    enum redis_stage stage;
    struct buffer steps;
    size_t steps_done;                                                   /* bytes */
    bool writes;                                                         /* one of the steps is a command */
    bool sealed;                                                         /* no step may follow the last one */
    struct redis_client *next;                                           /* in its lane or batch */
    uint32_t taken;                                                      /* calls in that batch */
    struct redis_wait *wait;                                             /* null: it does not wait for a live query */
    enum { AWAIT_NONE, AWAIT_DONE, AWAIT_FAILED, AWAIT_NO_APP } awaited; /* by the next command: redis_await */
    bool quits;                                                          /* the connection ends after the last step */
    bool detached; /* it never had a connection, and only sends the call for an abandoned wait */
    bool dropped;  /* it has missed a message: its `later` closes it */

    uint64_t id, began_ms;
    char *name;        /* null: it has none */
    bool three, stale; /* HELLO 3, READONLY */
    unsigned database;
    bool multi, aborted;
    unsigned unwatched;                   /* WATCH commands that have given no tokens */
    struct redis_queue queued, executing; /* executing: while a STEP_EXEC waits for its reply */
    struct redis_list watched;
    size_t subscriptions, subscribed_bytes;
    uint64_t announced; /* the frame with its last change of a subscription, until the other nodes have it; or 0 */
    struct buffer held; /* its output until then */
    struct redis_client *next_held;
};

enum redis_lane { LANE_WRITE, LANE_READ, LANE_STALE, LANES };

struct redis {
    struct server *server;
    struct resp_command command;        /* being served */
    struct buffer reply;                /* ... and what the door itself answers */
    uint64_t last_id, clients, blocked; /* blocked: clients whose command waits */
    struct redis_batches *batches;
    struct redis_remote *remote;
    struct subscription **subscriptions; /* of all nodes, in order */
    size_t subscription_count, subscription_capacity;
    struct fsm_subscriber subscriber;
};

/* A command that is being served. `out` takes a reply of the door itself. */
struct redis_call {
    struct redis_client *client;
    const struct slice *words;
    size_t count;
    struct resp_writer out;
    bool again; /* set it if the command must be served again later */
};

struct redis_command {
    char name[FSM_REDIS_NAME_MAX];
    int arity; /* words, with the name; negative: at least so many */
    enum {
        REDIS_ANYBODY = 1,    /* needs no token */
        REDIS_ALONE = 2,      /* waits until the connection has no steps */
        REDIS_IN_MULTI = 4,   /* is not queued */
        REDIS_SUBSCRIBED = 8, /* is allowed while a RESP2 connection has subscriptions */
        REDIS_RELIED_ON = 16, /* by the next commands of a pipeline: so it is not refused for a reason that passes */
        REDIS_CHANNELS = 32,  /* needs the role for REDIS_CHANNELS_NAME */
        REDIS_NO_MULTI = 64,  /* is refused in a transaction */
    } flags;
    void (*run)(struct redis_call *call);
};

/* ---- redis.c ---- */
void redis_open(struct server *server);
void redis_end(struct server *server);                               /* call it after all connections are closed */
void redis_accept(struct server *server, struct net_stream *stream); /* takes the stream */
struct resp_writer redis_writer(struct redis_client *client);        /* to the connection, past the steps */
void redis_close(void *client);
void redis_free(struct redis_client *client);
size_t redis_bytes_max(const struct redis_client *client); /* of one call */
/* Serves the command again when this node has applied all that is committed; or answers with an error. */
void redis_await(struct redis_call *call);
/* Begins a step that calls the app. The caller writes the arguments to client->steps, and ends it. */
size_t redis_begin_step(struct redis_client *client, struct slice name, bool query);
/* After the arguments of a row with `dispatches`: adds the names that the client may not call, if there are any. */
void redis_add_denied(struct redis_client *client, size_t begun);
void redis_end_step(struct redis_call *call, size_t begun, enum step_kind kind, bool query);
/* Moves *at to the next call, and past it. false: there is none. */
bool redis_next_call(const struct redis_client *client, size_t *at, struct slice *call);
void redis_answer(struct redis_client *client, const struct reply *reply); /* of its first call */
void redis_resume(struct redis_client *client);                            /* after its batch */

/* ---- redis_batch.c ---- */
void batches_open(struct redis *redis);
void batches_close(struct redis *redis);
void batches_add(struct redis_client *client); /* it has steps */

/* ---- redis_commands.c ---- */
void redis_serve(struct redis_call *call);
bool redis_is(struct slice word, const char *name); /* in upper or lower case */
/* Returns `name`: the word in one case, filled with zeros. Empty if the word is too long. */
const char *redis_name(struct slice word, bool upper, char name[FSM_REDIS_NAME_MAX]);
const struct redis_command *redis_own_rows(size_t *count);
const struct fsm_redis *redis_app_row(const struct redis_call *call, const char name[FSM_REDIS_NAME_MAX]);
/* false: these two have replied with an error. */
bool redis_integer(struct redis_call *call, size_t at, int64_t *value);
bool redis_set_name(struct redis_call *call, struct slice name);
void redis_other_subcommand(struct redis_call *call, const char *command, const char *known); /* HELP, or an error */
void redis_watch(struct redis_client *client, struct slice tokens);
/* Writes the reply of a STEP_EXEC. If the transaction was done, runs the node's commands that it has queued. */
void redis_executed(struct redis_client *client, const struct reply *reply);
void redis_forget(struct redis_client *client); /* its name, transaction and subscriptions */

/* ---- redis_server.c ---- */
void server_client(struct redis_call *call);
void server_command(struct redis_call *call);
void server_config(struct redis_call *call);
void server_info(struct redis_call *call);
void server_wait(struct redis_call *call);

/* ---- redis_channels.c ---- */
void channels_open(struct redis *redis);
void channels_subscribe(struct redis_call *call);
void channels_unsubscribe(struct redis_call *call);
void channels_describe(struct redis_call *call);
void channels_leave(struct redis_client *client);
uint64_t channels_receivers(void *redis, struct slice channel);
bool channels_match(struct slice pattern, struct slice text);
/* Calls remote_announce for each subscription of this node's clients. */
void channels_announce_all(struct redis *redis);
/* A client of another node has subscribed or unsubscribed. `peer` is a number for that node, from 1. */
void channels_change_remote(struct redis *redis, uint64_t peer, bool added, bool pattern, struct slice name);
void channels_forget_remote(struct redis *redis, uint64_t peer);

/* ---- redis_remote.c ---- */
void remote_open(struct redis *redis);
void remote_close(struct redis *redis);
/* Tells the other nodes about a change of a subscription. Returns the number for client->announced. */
uint64_t remote_announce(struct redis *redis, bool added, bool pattern, struct slice name);
/* Lets the client wait until the other nodes have client->announced; then sends client->held, and runs its `later`. */
void remote_hold(struct redis_client *client);
void remote_forget(struct redis_client *client); /* it is being closed */

#endif
