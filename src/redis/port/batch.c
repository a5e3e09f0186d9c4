/*
 * Joins the calls of all Redis clients of this node into few requests. Connections wait in one of
 * three lanes, and each lane becomes a batch (redis/machine/batch.h) at the end of the event loop
 * iteration.
 *
 * Batches with commands are numbered in one session of this node. So the host sends them to the
 * next leader if the leader is lost, and each is applied once: a client sees an election as a
 * pause. No client can use or close that session.
 */
#include "redis/port/redis.h"

#include "redis/machine/batch.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"

#define CALLS_MAX     4096   /* in one batch */
#define BATCH_BYTES   262144 /* no further call is added to a batch of this size */
#define IN_FLIGHT_MAX 4      /* unanswered batches of one lane */
/* The most bytes of replies that the session keeps. They remain if this node crashes. */
#define UNACKNOWLEDGED_MAX 262144
/* those replies also take at most session_bytes_max divided by this */
#define SESSION_SHARES 16

struct queue {
    struct redis_client *first, *last;
};

/* A request to the host. A batch without clients opens or renews the session. */
struct batch {
    struct redis *redis;
    struct batch *next; /* the next newer one */
    enum redis_lane lane;
    struct queue clients;
    uint64_t session, sequence;
    /* If not null, the batch is answered, and its replies wait until these receivers are
     * counted. */
    struct receivers *receivers;
};

struct redis_batches {
    struct queue lanes[LANES];
    struct batch *in_flight;
    struct pending_list pending;
    struct deferred deferred;
    struct buffer calls, body;
    uint64_t session; /* 0: none is open */
    uint64_t sequence, unacknowledged, seed;
};

static void append(struct queue *queue, struct redis_client *client)
{
    *(queue->first != NULL ? &queue->last->next : &queue->first) = client;
    queue->last = client;
    client->next = NULL;
}

static struct redis_client *take_first(struct queue *queue)
{
    struct redis_client *client = queue->first;
    if (client != NULL) queue->first = client->next;
    return client;
}

/* ---- sending ---- */

static void answered(const struct pending *pending, const struct reply *reply);

static struct batch *batch_new(struct redis *redis, enum redis_lane lane)
{
    struct batch **end = &redis->batches->in_flight, *batch = memory_zero(1, sizeof *batch);
    while (*end != NULL)
        end = &(*end)->next;
    *batch = (struct batch){.redis = redis, .lane = lane};
    buffer_clear(&redis->batches->body);
    return *end = batch;
}

static void submit(struct batch *batch, struct request request)
{
    const struct pending pending = {answered, .owner = batch};
    request.body = buffer_slice(&batch->redis->batches->body);
    request.provenance.owner = OWNER_NODE;
    pending_submit(batch->redis->server, &batch->redis->batches->pending, pending, &request);
}

static void send_session(struct redis *redis, enum session_action action, uint64_t acknowledged)
{
    struct batch *batch = batch_new(redis, action == SESSION_OPEN ? LANE_WRITE : LANES);
    session_body_write(&redis->batches->body, action, acknowledged);
    submit(batch, (struct request){.kind = REQUEST_SESSION, .session = redis->batches->session});
}

static void send_batch(struct redis *redis, enum redis_lane lane)
{
    struct redis_batches *batches = redis->batches;
    struct batch *batch = batch_new(redis, lane);
    size_t max = redis->server->settings->entry_bytes_max / 2;
    uint32_t count = 0;
    bool full = false;
    if (max > BATCH_BYTES) max = BATCH_BYTES;
    buffer_clear(&batches->calls);
    for (struct redis_client *client;
         !full && (client = take_first(&batches->lanes[lane])) != NULL;) {
        struct slice call;
        client->taken = 0;
        bool wanted = client->base.stream != NULL || client->detached;
        for (size_t at = client->steps_done; wanted && redis_next_call(client, &at, &call);) {
            full = count == CALLS_MAX || (count > 0 && batches->calls.size + call.size > max);
            if (full) break;
            buffer_append_slice(&batches->calls, call);
            client->taken++;
            count++;
        }
        append(&batch->clients, client);
    }
    batch_begin(&batches->body, ++batches->seed, count);
    buffer_append_slice(&batches->body, buffer_slice(&batches->calls));
    if (lane == LANE_WRITE) {
        batch->session = batches->session;
        batch->sequence = ++batches->sequence;
    }
    submit(batch, (struct request){.kind = lane == LANE_WRITE ? REQUEST_COMMAND : REQUEST_QUERY,
                                   .consistency = lane == LANE_STALE ? CONSISTENCY_STALE
                                                                     : CONSISTENCY_LINEARIZABLE,
                                   .session = batch->session,
                                   .sequence = batch->sequence});
}

/* Returns the sequence up to which all batches are answered. */
static uint64_t answered_up_to(const struct redis_batches *batches)
{
    const struct batch *oldest = batches->in_flight;
    while (oldest != NULL && (oldest->sequence == 0 || oldest->session != batches->session))
        oldest = oldest->next;
    return oldest != NULL ? oldest->sequence - 1 : batches->sequence;
}

/* Limits the batches in flight. While a lane waits, its next batch grows. */
static bool may_send(const struct redis *redis, enum redis_lane lane)
{
    const struct redis_batches *batches = redis->batches;
    unsigned in_flight = 0;
    for (const struct batch *batch = batches->in_flight; batch != NULL; batch = batch->next)
        in_flight += batch->lane == lane;
    if (lane != LANE_WRITE) return in_flight < IN_FLIGHT_MAX;
    if (batches->session == 0) return in_flight == 0;
    return in_flight < IN_FLIGHT_MAX && batches->sequence - answered_up_to(batches) <
                                            host_settings(redis->server->host)->session_window;
}

static void acknowledge(struct redis *redis)
{
    struct redis_batches *batches = redis->batches;
    uint64_t share = host_settings(redis->server->host)->session_bytes_max / SESSION_SHARES;
    if (batches->session == 0 ||
        (batches->unacknowledged < UNACKNOWLEDGED_MAX && batches->unacknowledged < share))
        return;
    batches->unacknowledged = 0;
    send_session(redis, SESSION_RENEW, answered_up_to(batches));
}

static void match_receivers(struct redis *redis);

static void send_lanes(void *context)
{
    struct redis *redis = context;
    struct redis_batches *batches = redis->batches;
    match_receivers(redis);
    acknowledge(redis); /* first, because it frees space in the session for the batches */
    for (enum redis_lane lane = 0; lane < LANES; lane++) {
        while (batches->lanes[lane].first != NULL && may_send(redis, lane)) {
            if (lane == LANE_WRITE && batches->session == 0)
                send_session(redis, SESSION_OPEN, 0);
            else
                send_batch(redis, lane);
        }
    }
}

void batches_add(struct redis_client *client)
{
    struct redis_batches *batches = client->redis->batches;
    client->stage = REDIS_QUEUED;
    append(&batches->lanes[client->writes  ? LANE_WRITE
                           : client->stale ? LANE_STALE
                                           : LANE_READ],
           client);
    net_defer(client->redis->server->net, &batches->deferred);
}

/* ---- answers ---- */

/* Gives each client its replies. A client that has made the batch end early continues last, so that
 * it cannot delay the others again. */
static void distribute(struct queue *clients, struct slice result)
{
    struct mp_reader replies = batch_replies(result);
    struct queue served = {0};
    struct reply reply;
    for (struct redis_client *client;
         !mp_at_end(&replies) && (client = take_first(clients)) != NULL;) {
        bool only_reads = !client->writes && client->base.stream != NULL;
        for (; client->taken > 0 && batch_next_reply(&replies, &reply); client->taken--)
            redis_answer(client,
                         only_reads ? client_memory_check_result(&client->base, &reply) : &reply);
        append(&served, client);
    }
    for (struct redis_client *client; (client = take_first(clients)) != NULL;)
        redis_resume(client);
    for (struct redis_client *client; (client = take_first(&served)) != NULL;)
        redis_resume(client);
}

/* Answers the calls that were sent with this error. With `all`, also answers those that were not
 * sent. */
static void fail(struct queue *clients, const struct reply *reply, bool all)
{
    for (struct redis_client *client; (client = take_first(clients)) != NULL;
         redis_resume(client)) {
        for (; all ? client->steps_done < client->steps.size : client->taken > 0; client->taken--)
            redis_answer(client, reply);
    }
}

/* If the session could not be opened, no waiting command was sent. So their clients always get a
 * definite error. */
static void opened(struct redis_batches *batches, const struct reply *reply)
{
    if (reply->code == ERROR_OK && mp_get_u64(reply->body, "session", &batches->session)) return;
    const struct reply unavailable = {.code = ERROR_UNAVAILABLE};
    fail(&batches->lanes[LANE_WRITE], error_is_definite(reply->code) ? reply : &unavailable, true);
}

/* The session has ended, or session_window was lowered while batches were in flight. */
static bool session_is_lost(enum error_code code)
{
    return code == ERROR_SESSION_EXPIRED || code == ERROR_SEQUENCE_TOO_OLD;
}

static void finish(struct batch *batch, const struct reply *reply)
{
    struct redis_batches *batches = batch->redis->batches;
    struct batch **at = &batches->in_flight;
    while (*at != batch)
        at = &(*at)->next;
    *at = batch->next;
    if (batch->lane == LANE_WRITE && batch->sequence == 0) {
        opened(batches, reply);
    } else if (session_is_lost(reply->code)) {
        /* The batch was not executed, so its calls go into the next session. */
        if (batch->session == batches->session) batches->session = batches->sequence = 0;
        distribute(&batch->clients, (struct slice){0});
    } else if (reply->code == ERROR_OK) {
        distribute(&batch->clients, reply->body);
    } else {
        fail(&batch->clients, reply, false);
    }
    if (batch->sequence != 0) batches->unacknowledged += reply->body.size;
    net_defer(batch->redis->server->net, &batches->deferred);
    receivers_free(batch->receivers);
    memory_free(batch);
}

/* Finishes the batches whose receivers are counted. A batch stays in flight until then, which slows
 * its lane down. */
static void match_receivers(struct redis *redis)
{
    for (struct batch *batch = redis->batches->in_flight, *next; batch != NULL; batch = next) {
        struct reply reply = {.code = ERROR_OK};
        next = batch->next;
        if (batch->receivers == NULL) continue;
        if (!receivers_match(redis, batch->receivers, &reply.body)) {
            net_defer(redis->server->net, &redis->batches->deferred);
            return;
        }
        redis->matched = batch->receivers;
        finish(batch, &reply);
        redis->matched = NULL;
    }
}

static void answered(const struct pending *pending, const struct reply *reply)
{
    struct batch *batch = pending->owner;
    if (reply->code == ERROR_OK && batch->clients.first != NULL)
        batch->receivers = receivers_begin(batch->redis, reply->body);
    if (batch->receivers != NULL)
        match_receivers(batch->redis);
    else
        finish(batch, reply);
}

/* ---- opening and closing ---- */

void batches_open(struct redis *redis)
{
    redis->batches = memory_zero(1, sizeof *redis->batches);
    redis->batches->deferred = (struct deferred){.run = send_lanes, .context = redis};
    redis->batches->seed = net_now_us();
}

void batches_close(struct redis *redis)
{
    struct redis_batches *batches = redis->batches;
    pending_cancel_all(redis->server, &batches->pending);
    net_cancel_deferred(redis->server->net, &batches->deferred);
    for (struct batch *batch; (batch = batches->in_flight) != NULL; memory_free(batch)) {
        batches->in_flight = batch->next;
        distribute(&batch->clients, (struct slice){0});
        receivers_free(batch->receivers);
    }
    for (enum redis_lane lane = 0; lane < LANES; lane++)
        distribute(&batches->lanes[lane], (struct slice){0});
    buffer_deinit(&batches->calls);
    buffer_deinit(&batches->body);
    memory_free(batches);
}
