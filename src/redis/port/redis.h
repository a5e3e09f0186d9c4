/*
 * The Redis port (--redis-port): stock Redis clients call the app's commands and queries.
 * guide/appendix/redis.md is its manual, and ../README.md lists the files.
 *
 * Each command that a connection reads becomes a step: either a call of the app, or a reply that
 * the node has computed itself. The connection queues its steps, so that the replies of a pipeline
 * stay in order, and reads no more until all are answered. The calls of all connections go to the
 * host together, in batches (batch.c). A connection has calls in at most one batch at a time,
 * because batches that are sent again may overtake each other.
 *
 * Work on subscriptions is limited for each event loop iteration. It is measured in match steps
 * (subscriptions.h), which have nothing to do with the steps of a connection.
 */
#ifndef MOONCLAVE_REDIS_PORT_REDIS_H
#define MOONCLAVE_REDIS_PORT_REDIS_H

#include "redis/resp/resp.h"
#include "redis/machine/commands.h"
#include "redis/redis.h"
#include "server/connections.h"
#include "redis/port/subscriptions.h"

#define REDIS_DATABASES 16
/* The version of Redis whose replies are imitated. Clients choose their commands by it. */
#define REDIS_VERSION "7.0.15"

/* Until a client has a token, this limits a command, the unread input and the unsent replies. */
#define REDIS_ANONYMOUS_BYTES_MAX 16384
/* This name in api.access stands for all commands about channels. */
#define REDIS_CHANNELS_NAME "SUBSCRIBE"

/* An error shows at most SHOWN_MAX bytes of a client's word. SHOWN gives the arguments for
 * "%.*s" */
#define SHOWN_MAX 128
#define SHOWN(word) \
    (int)((word).size < SHOWN_MAX ? (word).size : SHOWN_MAX), (const char *)(word).data

/* A step is this head, then `size` bytes: a call of a batch, or a reply that waits for the steps
 * before it. */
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
    REDIS_READS,   /* the client has no steps */
    REDIS_QUEUED,  /* it is in a lane, or in a batch */
    REDIS_WAITS,   /* it waits for a live query */
    REDIS_RESUMES, /* it continues with its steps at the end of the event loop iteration */
};

/* A wait for a live query on this node: either that of a command that blocks, or that of
 * redis_await. */
struct redis_wait {
    /* the result with which the command has blocked (guide/appendix/redis.md); empty for
     * redis_await */
    struct buffer block;
    /* the app has answered a later attempt, so it is not told that the wait has ended */
    bool answered;
    /* the time is over, and the attempt with the arguments `expired` has been made */
    bool tried_last;
    uint64_t until_ms; /* UINT64_MAX: for ever */
    uint64_t asked_ms;
    char tag[LIVE_TAG_MAX];
};

/* The outcome of redis_await, for the command that is served again. */
enum redis_awaited { AWAIT_NONE, AWAIT_DONE, AWAIT_FAILED, AWAIT_NO_APP };

/* Values that a transaction collects, as msgpack. */
struct redis_list {
    struct buffer bytes;
    uint32_t count;
};

/* What a connection has collected since MULTI. */
struct redis_queue {
    struct redis_list requests, databases; /* the app's commands, and the database of each */
    /* the node's commands: for each, the number of requests before it, then its words */
    struct redis_list own;
    unsigned database; /* as the queued SELECT commands leave it */
    size_t costly; /* how many of the node's commands were sent, besides those with REDIS_CHEAP */
};

/* A PUBSUB command that takes more than one event loop iteration. */
struct redis_listing {
    struct bookmark bookmark;
    struct buffer names; /* as RESP */
    size_t count;
};

struct redis_client {
    /* without a stream, the lane or batch that holds this client frees it */
    struct connection base;
    struct redis *redis;
    struct resp_parser parser;
    enum redis_stage stage;
    struct buffer steps;
    size_t steps_done;         /* bytes of the steps that are answered */
    bool writes;               /* one of the steps may change the state */
    bool sealed;               /* no step may follow the last one */
    struct redis_client *next; /* the next client in its lane or batch */
    uint32_t taken;            /* how many of its calls are in that batch */
    struct redis_wait *wait;   /* null: it does not wait for a live query */
    enum redis_awaited awaited;
    bool quits;    /* the connection ends after the last step */
    bool detached; /* it never had a connection, and only sends the call for an abandoned wait */
    bool dropped; /* it has missed a message: it is closed at the end of the event loop iteration */

    uint64_t id, began_ms;
    char *name;        /* null: it has none */
    bool resp3, stale; /* set by HELLO 3 and by READONLY */
    unsigned database;
    bool multi, aborted;
    unsigned unwatched;                   /* WATCH commands that have given no tokens */
    struct redis_queue queued, executing; /* executing: while a STEP_EXEC waits for its reply */
    struct redis_list watched;
    LIST_HEAD(, subscription) subscribed;
    size_t subscriptions, subscribed_bytes;
    struct redis_listing listing;
    /* the sequence of its last change of a subscription; 0: the other nodes have that change */
    uint64_t announced;
    struct buffer held;                 /* the output that waits for the other nodes */
    LIST_ENTRY(redis_client) held_link; /* in redis->held, while `announced` is not 0 */
};

/* A lane is a queue of clients whose calls can share a batch: commands, linearizable queries, or
 * stale queries. */
enum redis_lane { LANE_WRITE, LANE_READ, LANE_STALE, LANES };

/* Messages are numbered from 0. */
struct redis_messages {
    struct fsm_subscriber subscriber;
    uint64_t published, delivered; /* how many messages so far */
    /* from backlog_at on, the channel and the text of each one that is not delivered */
    struct buffer backlog;
    size_t backlog_at;
    bool shed; /* the backlog is full, and the subscribers of patterns were disconnected */
    struct bookmark bookmark; /* where the delivery of the first waiting message continues */
    struct deferred deferred;
};

/* Each kind of walk over the subscriptions has its own allowance of match steps, so that none holds
 * up another. */
enum redis_walk { WALK_DELIVERS, WALK_COUNTS, WALK_LISTS, WALKS };

struct redis {
    struct server_extension extension; /* first, so that its functions get this struct */
    struct server *server;
    const struct redis_command *commands; /* those that the node answers itself, sorted by name */
    size_t command_count;
    struct resp_command command;        /* the command that is being served */
    struct buffer reply;                /* the node's own reply to that command */
    struct resp_writer writer;          /* writes to `reply` */
    uint64_t last_id, clients, blocked; /* blocked: clients whose command waits */
    struct redis_batches *batches;
    struct redis_remote *remote; /* null: this node has no Redis port */
    /* clients whose output waits for the other nodes; pubsub_remote.c wakes them */
    LIST_HEAD(, redis_client) held;
    struct subscriptions subscriptions;
    uint64_t remote_subscriptions; /* how many subscriptions other nodes have added so far */
    struct redis_messages messages;
    /* for the batch whose replies are being written; null: no pattern matches */
    const struct receivers *matched;
    struct iteration_steps steps[WALKS];
    struct fsm_key_counts keyspace[REDIS_DATABASES]; /* as INFO last counted them */
};

/* A command that is being served. `out` takes a reply that the node gives itself. */
struct redis_call {
    struct redis_client *client;
    const struct slice *words;
    size_t count;
    struct resp_writer out;
    bool again; /* set it if the command must be served again later */
};

struct redis_command {
    char name[FSM_REDIS_NAME_MAX];
    int arity; /* words, including the name; a negative arity is a minimum */
    enum {
        REDIS_ANYBODY = 1,    /* needs no token */
        REDIS_ALONE = 2,      /* waits until the connection has no steps */
        REDIS_IN_MULTI = 4,   /* runs at once within MULTI, instead of being queued */
        REDIS_SUBSCRIBED = 8, /* is allowed while a RESP2 connection has subscriptions */
        /* later commands of a pipeline rely on it, so no transient problem rejects it */
        REDIS_RELIED_ON = 16,
        REDIS_CHANNELS = 32, /* needs the role for REDIS_CHANNELS_NAME */
        REDIS_NO_MULTI = 64, /* is rejected in a transaction */
        REDIS_CHEAP = 128,   /* may be in a transaction any number of times */
    } flags;
    void (*run)(struct redis_call *call);
};

/* ---- call.c ---- */
/* Returns a writer that writes to the connection, ahead of the steps. */
struct resp_writer redis_writer(struct redis_client *client);
/* Writes a bulk string to the connection, ahead of the steps. Clients share one copy of a large
 * one. */
void redis_send_string(struct redis_client *client, struct slice string);
/* Returns the maximum size of one call. */
size_t redis_bytes_max(const struct redis_client *client);
/* Copies the word to `name` in upper or lower case, padded with zeros, and returns `name`. It is
 * empty if the word is too long. */
const char *redis_name(struct slice word, bool upper, char name[FSM_REDIS_NAME_MAX]);
/* These look up an upper-case name from redis_name among the commands of the app, or of the node.
 * They return null if there is none. */
const struct fsm_redis *redis_app_row(const struct redis_call *call,
                                      const char name[FSM_REDIS_NAME_MAX]);
const struct redis_command *redis_own_row(const struct redis *redis,
                                          const char name[FSM_REDIS_NAME_MAX]);
/* Parses a word as an integer. On failure, writes an error reply and returns false. */
bool redis_integer(struct redis_call *call, size_t at, int64_t *value);
/* Sets the client's name. On failure, writes an error reply and returns false. */
bool redis_set_name(struct redis_call *call, struct slice name);
/* Replies to the subcommand HELP with `known`, and to any other one with an error. */
void redis_other_subcommand(struct redis_call *call, const char *command, const char *known);
/* Writes a call of a batch, up to its arguments. */
void redis_write_call(const struct redis_client *client, struct slice name, bool query,
                      struct buffer *out);
/* Begins a step that calls the app, and returns its offset. The caller writes the arguments to
 * client->steps. */
size_t redis_begin_step(struct redis_client *client, struct slice name, bool query);
/* Adds the names that the client may not call, if there are any, after the arguments of a row with
 * `dispatches`. */
void redis_add_denied(struct redis_client *client, size_t begun);
/* Ends the step. If it is too large, removes it and replies with an error. */
void redis_end_step(struct redis_call *call, size_t begun, enum step_kind kind, bool query);
struct step redis_step_at(const struct redis_client *client, size_t at, struct slice *bytes);
/* Finds the next call from the offset *at on, and moves *at past it. Returns false if there is
 * none. */
bool redis_next_call(const struct redis_client *client, size_t *at, struct slice *call);
void redis_begin_wait(struct redis_client *client, uint64_t until_ms);
/* Serves the command again when this node has applied all that is committed, or else replies with
 * an error. */
void redis_await(struct redis_call *call);

/* ---- connection.c ---- */
/* Takes the reply to the client's first unanswered call. */
void redis_answer(struct redis_client *client, const struct reply *reply);
/* Lets the client continue after its batch has ended, or frees it if it is closed. */
void redis_resume(struct redis_client *client);

/* ---- batch.c ---- */
void batches_open(struct redis *redis);
void batches_close(struct redis *redis);
void batches_add(struct redis_client *client); /* puts a client that has steps into its lane */

/* ---- commands.c ---- */
void redis_set_commands(struct redis *redis);
void redis_serve(struct redis_call *call);
/* Takes the reply of a STEP_WATCH. */
void redis_watch(struct redis_client *client, struct slice tokens);
/* Writes the reply of a STEP_EXEC. If the transaction was executed, runs the node's commands that
 * it has queued. */
void redis_executed(struct redis_client *client, const struct reply *reply);
void redis_forget(struct redis_client *client); /* drops its name, transaction and subscriptions */

/* ---- info.c: the commands CLIENT, COMMAND, CONFIG, INFO and WAIT ---- */
void info_client(struct redis_call *call);
void info_command(struct redis_call *call);
void info_config(struct redis_call *call);
void info_server(struct redis_call *call);
void info_wait(struct redis_call *call);

/* ---- pubsub.c ---- */
void pubsub_subscribe(struct redis_call *call);
void pubsub_unsubscribe(struct redis_call *call);
void pubsub_describe(struct redis_call *call); /* the command PUBSUB */
/* Frees the partial results of a command that was rejected halfway. */
void pubsub_end_command(struct redis_client *client);
void pubsub_forget_client(struct redis_client *client);
void pubsub_forget_peer(struct redis *redis, uint64_t peer);
/* Calls remote_announce for each subscription of this node's clients. */
void pubsub_announce_all(struct redis *redis);
/* A client of another node has subscribed or unsubscribed. `peer` is a number for that node, from
 * 1. */
void pubsub_change_remote(struct redis *redis, uint64_t peer, bool added, bool pattern,
                          struct slice name);

/* ---- messages.c ---- */
void messages_open(struct redis *redis);
void messages_close(struct redis *redis);
/* Returns the match steps that are left in this event loop iteration. */
int64_t *redis_steps_left(struct redis *redis, enum redis_walk walk);
/* Copies a batch's result, to match the patterns against the channels whose receivers it asks for.
 * Returns null if there is nothing to match. Free it with receivers_free, which accepts null. */
struct receivers *receivers_begin(struct redis *redis, struct slice result);
/* Continues matching. Returns true, with the copy in *result, when it is done. Otherwise call it in
 * the next event loop iteration. */
bool receivers_match(struct redis *redis, struct receivers *receivers, struct slice *result);
void receivers_free(struct receivers *receivers);
/* Returns the number of subscribers of the channel on all nodes. The matches of patterns come from
 * redis->matched. */
uint64_t receivers_count(void *redis, struct slice channel);

/* ---- pubsub_remote.c ---- */
void remote_open(struct redis *redis);
void remote_close(struct redis *redis);
/* The functions of server_extension that concern other nodes. */
void remote_connected(void *redis, const struct raft_id *id);
void remote_closed(void *redis, const struct raft_id *id);
void remote_frame(void *redis, const struct raft_id *from, const struct wire_frame *frame);
/* Tells the other nodes about a change of a subscription. Returns the number for
 * client->announced. */
uint64_t remote_announce(struct redis *redis, bool added, bool pattern, struct slice name);

#endif
