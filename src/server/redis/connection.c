/*
 * Connections of Redis clients: see redis.h.
 *
 * A command that blocks has found nothing, and names a query. The connection waits until that query is true, as a live
 * query on this node, and then sends the command again. An app that keeps its waiting clients in the state also has the
 * command sent when the time is over, and when the client has left.
 */
#include "server/redis/redis.h"

#include "base/types/batch.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>

#define STEPS_BYTES         65536   /* no further command is read into the steps */
#define AHEAD_BYTES         1048576 /* of input, while the connection waits */
#define KEPT_BYTES          4096    /* of the steps' memory, between commands */
#define ANONYMOUS_BYTES_MAX 16384   /* of a command, of input and of unsent replies, until a client has given a token */
#define BATCH_HEAD_BYTES    64
#define SERVING_US          250 /* for the door's own replies to one connection; then the others have their turn */

struct redis_wait {
    struct buffer query;     /* a batch; without a call for redis_await */
    struct buffer otherwise; /* the reply when the time is over, as msgpack; empty for redis_await */
    struct buffer expired;   /* the arguments for a last attempt when the time is over; empty: there is none */
    struct buffer abandoned; /* the arguments for a call if the wait ends in any other way; empty: there is none */
    bool last;               /* the last attempt has been made */
    uint64_t until_ms;       /* UINT64_MAX: for ever */
    uint64_t asked_ms;
    char tag[LIVE_TAG_MAX];
};

struct resp_writer redis_writer(struct redis_client *client)
{
    struct buffer *out = client->announced != 0 ? &client->held : net_stream_output(client->base.stream);
    return (struct resp_writer){out, client->three, channels_receivers, client->redis};
}

size_t redis_bytes_max(const struct redis_client *client)
{
    size_t most = client->redis->server->settings->entry_bytes_max - BATCH_HEAD_BYTES;
    return connection_is_anonymous(&client->base) && most > ANONYMOUS_BYTES_MAX ? ANONYMOUS_BYTES_MAX : most;
}

/* ---- steps ---- */

static struct step step_at(const struct redis_client *client, size_t at, struct slice *bytes)
{
    struct step step;
    memcpy(&step, client->steps.data + at, sizeof step);
    *bytes = slice_of(client->steps.data + at + sizeof step, step.size);
    return step;
}

static void close_step(struct redis_client *client, size_t begun, enum step_kind kind)
{
    const struct step step = {(uint32_t)(client->steps.size - begun - sizeof step), kind};
    memcpy(client->steps.data + begun, &step, sizeof step);
}

size_t redis_begin_step(struct redis_client *client, struct slice name, bool query)
{
    struct buffer *out = &client->steps;
    size_t begun = out->size;
    buffer_append(out, &(struct step){0}, sizeof(struct step));
    mp_write_array(out, 4);
    mp_write_string(out, name);
    mp_write_boolean(out, query);
    mp_write_integer(out, client->database);
    return begun;
}

void redis_add_denied(struct redis_client *client, size_t begun)
{
    const struct outline *outline = client->redis->server->app.outline;
    if (outline_denied(outline, client->base.principal.access.role, NULL) == 0) return;
    client->steps.data[begun + sizeof(struct step)]++; /* the head of the call's array: one more element */
    outline_denied(outline, client->base.principal.access.role, &client->steps);
}

void redis_end_step(struct redis_call *call, size_t begun, enum step_kind kind, bool query)
{
    struct redis_client *client = call->client;
    if (client->steps.size - begun > redis_bytes_max(client)) {
        client->steps.size = begun;
        resp_error(&call->out, "ERR the command has more than %zu bytes (entry_bytes_max)", redis_bytes_max(client));
        return;
    }
    close_step(client, begun, kind);
    client->writes |= !query;
    client->sealed = kind != STEP_CALL;
}

bool redis_next_call(const struct redis_client *client, size_t *at, struct slice *call)
{
    while (*at < client->steps.size) {
        struct step step = step_at(client, *at, call);
        *at += sizeof step + step.size;
        if (step.kind != STEP_REPLY) return true;
    }
    return false;
}

/* Appends a step with the same call, but other arguments. */
static void append_changed(struct buffer *steps, enum step_kind kind, struct slice call, struct slice arguments)
{
    struct mp_reader reader = mp_reader_of(call);
    struct slice old = {0};
    uint32_t count = 0;
    mp_read_array(&reader, &count);
    assert(count >= 4);
    for (int i = 0; i < 4; i++) mp_skip(&reader, &old); /* the arguments are the fourth element */
    buffer_append(steps, &(struct step){(uint32_t)(call.size - old.size + arguments.size), kind}, sizeof(struct step));
    buffer_append(steps, call.data, (size_t)(old.data - call.data));
    buffer_append_slice(steps, arguments);
    buffer_append(steps, reader.at, (size_t)(reader.end - reader.at));
}

/* Gives the only step that is left, a command that blocks, other arguments. */
static void set_arguments(struct redis_client *client, struct slice arguments)
{
    struct buffer steps = {0};
    struct slice call;
    step_at(client, client->steps_done, &call);
    append_changed(&steps, STEP_BLOCKS, call, arguments);
    buffer_deinit(&client->steps);
    client->steps = steps;
    client->steps_done = 0;
}

/* Tells the app that the client of this call no longer waits. Nobody gets the reply. */
static void abandon(struct redis *redis, struct slice call, struct slice arguments)
{
    if (redis->server->stopping) return; /* a node that stops takes no more requests */
    struct redis_client *client = memory_zero(1, sizeof *client);
    *client = (struct redis_client){.redis = redis, .detached = true, .writes = true};
    append_changed(&client->steps, STEP_CALL, call, arguments);
    batches_add(client);
}

static void end_wait(struct redis_client *client)
{
    struct slice call;
    if (client->wait == NULL) return;
    if (client->wait->abandoned.size > 0) {
        step_at(client, client->steps_done, &call);
        abandon(client->redis, call, buffer_slice(&client->wait->abandoned));
    }
    client->redis->blocked -= client->wait->otherwise.size > 0;
    buffer_deinit(&client->wait->expired);
    buffer_deinit(&client->wait->abandoned);
    buffer_deinit(&client->wait->query);
    buffer_deinit(&client->wait->otherwise);
    memory_free(client->wait);
    client->wait = NULL;
}

/* The first step is answered. Sends the replies that have waited for it. */
static void pass_step(struct redis_client *client)
{
    struct slice bytes;
    end_wait(client);
    client->steps_done += sizeof(struct step) + step_at(client, client->steps_done, &bytes).size;
    while (client->steps_done < client->steps.size && step_at(client, client->steps_done, &bytes).kind == STEP_REPLY) {
        buffer_append_slice(net_stream_output(client->base.stream), bytes);
        client->steps_done += sizeof(struct step) + bytes.size;
    }
}

/* ---- waiting for a live query ---- */

static void begin_wait(struct redis_client *client, uint64_t until_ms, uint32_t calls)
{
    end_wait(client);
    client->wait = memory_zero(1, sizeof *client->wait);
    client->wait->until_ms = until_ms;
    client->stage = REDIS_WAITS;
    batch_begin(&client->wait->query, 0, calls);
    connection_wake(client);
}

void redis_await(struct redis_call *call)
{
    call->again = call->client->awaited < AWAIT_FAILED;
    if (call->client->awaited == AWAIT_NO_APP)
        resp_error(&call->out, "ERR the app did not load: `moonclave status` says why");
    else if (!call->again)
        resp_error(&call->out, "CLUSTERDOWN this node has not found a leader in time: the command was not done");
    else if (call->client->steps.size == 0)
        begin_wait(call->client, 0, 0);
}

static uint64_t timeout_ends_ms(struct slice result, uint64_t now_ms)
{
    struct slice timeout;
    struct mp_item item;
    if (!mp_map_get(result, "timeout", &timeout)) return UINT64_MAX;
    struct mp_reader reader = mp_reader_of(timeout);
    if (!mp_read(&reader, &item)) return UINT64_MAX;
    double ms = item.type == MP_FLOAT ? item.number : item.type == MP_INTEGER ? (double)item.integer : 0;
    return ms < 0 ? now_ms : ms > 0 && ms < 0x1p63 ? now_ms + (uint64_t)ms : UINT64_MAX;
}

/* false: the result is the command's reply. */
static bool block(struct redis_client *client, struct slice result)
{
    struct slice query, value, nil = slice_text("\xc0");
    bool last = client->wait != NULL && client->wait->last;
    if (client->wait != NULL) buffer_clear(&client->wait->abandoned); /* the app has answered */
    if (!mp_get_string(result, "block", &query)) return false;
    uint64_t until_ms = timeout_ends_ms(result, net_turn_ms(client->redis->server->net));
    begin_wait(client, client->wait != NULL ? client->wait->until_ms : until_ms, 1);
    struct buffer *out = &client->wait->query;
    mp_write_array(out, 4);
    mp_write_string(out, query);
    mp_write_boolean(out, true);
    mp_write_integer(out, client->database);
    mp_write_raw(out, mp_map_get(result, "arguments", &value) ? value : nil);
    buffer_append_slice(&client->wait->otherwise, mp_map_get(result, "otherwise", &value) ? value : nil);
    client->redis->blocked++;
    if (mp_map_get(result, "expired", &value) && !last) buffer_append_slice(&client->wait->expired, value);
    if (mp_map_get(result, "abandoned", &value)) buffer_append_slice(&client->wait->abandoned, value);
    if (mp_map_get(result, "retry", &value)) set_arguments(client, value);
    return true;
}

static void give(struct redis_client *client, const struct reply *reply)
{
    const struct resp_writer out = redis_writer(client);
    resp_reply(&out, reply->code, reply->body);
    pass_step(client);
}

static void time_out(struct redis_client *client)
{
    struct redis_wait *wait = client->wait;
    wait->last = wait->expired.size > 0;
    if (wait->last)
        set_arguments(client, buffer_slice(&wait->expired));
    else
        give(client, &(struct reply){ERROR_OK, buffer_slice(&wait->otherwise)});
}

static void blocked_waited(struct redis_client *client, struct reply reply)
{
    struct redis_wait *wait = client->wait;
    uint64_t now_ms = net_turn_ms(client->redis->server->net);
    struct slice tag, result;
    bool ready = false;
    if (reply.code == ERROR_OK && mp_get_string(reply.body, "tag", &tag))
        snprintf(wait->tag, sizeof wait->tag, "%.*s", (int)tag.size, (const char *)tag.data);
    if (reply.code == ERROR_OK && mp_map_get(reply.body, "result", &result)) {
        struct mp_reader replies = batch_replies(result);
        ready = batch_next_reply(&replies, &reply) && *reply.body.data != 0xc0 && *reply.body.data != 0xc2;
    }
    /* A prompt refusal would be repeated without a pause. */
    bool leaderless = (reply.code == ERROR_UNAVAILABLE || reply.code == ERROR_TIMEOUT) && now_ms > wait->asked_ms;
    auth_recheck(client->redis->server, &client->base.principal);
    if (connection_is_anonymous(&client->base)) /* its token has become invalid meanwhile */
        give(client, &(struct reply){.code = ERROR_UNAUTHORIZED});
    else if (reply.code != ERROR_OK && !leaderless)
        give(client, &reply);
    else if (now_ms >= wait->until_ms)
        time_out(client);
    else if (!ready)
        client->stage = REDIS_WAITS;
}

static void wait_answered(const struct pending *pending, const struct reply *reply)
{
    struct redis_client *client = pending->owner;
    client->stage = REDIS_RESUMES;
    if (reply->code == ERROR_SHUTTING_DOWN) {
        redis_answer(client, reply);
    } else if (client->wait->otherwise.size > 0) {
        blocked_waited(client, *reply);
    } else {
        client->awaited = reply->code == ERROR_OK ? AWAIT_DONE : AWAIT_FAILED;
        if (reply->code == ERROR_SCRIPT) client->awaited = AWAIT_NO_APP;
        end_wait(client);
    }
    connection_wake(client);
}

/* A stale result can only cause an attempt too many: the state of this node follows the cluster's. */
static void ask(struct redis_client *client)
{
    struct server *server = client->redis->server;
    struct redis_wait *wait = client->wait;
    uint64_t now_ms = wait->asked_ms = net_turn_ms(server->net);
    uint64_t left_ms = wait->until_ms > now_ms ? wait->until_ms - now_ms : 0;
    struct request request = {.kind = REQUEST_LIVE};
    if (wait->otherwise.size > 0) {
        request.consistency = CONSISTENCY_STALE;
        if (left_ms < server->settings->request_timeout_ms) request.timeout_ms = (uint32_t)left_ms + 1;
    }
    buffer_clear(&server->scratch);
    buffer_append_slice(&server->scratch, buffer_slice(&wait->query));
    live_body_end(&server->scratch, slice_text(wait->tag), left_ms < LIVE_WAIT_MS_MAX ? left_ms : LIVE_WAIT_MS_MAX);
    request.body = buffer_slice(&server->scratch);
    pending_submit(server, &client->base.pending, (struct pending){wait_answered, .owner = client}, &request);
}

/* ---- answers ---- */

/* The connection is closed. A command that has blocked meanwhile is abandoned at once. */
static void answer_closed(struct redis_client *client, const struct reply *reply)
{
    struct slice call, query, arguments;
    if (!redis_next_call(client, &client->steps_done, &call)) return;
    bool blocks = step_at(client, client->steps_done - call.size - sizeof(struct step), &call).kind == STEP_BLOCKS;
    if (blocks && reply->code == ERROR_OK && mp_get_string(reply->body, "block", &query) &&
        mp_map_get(reply->body, "abandoned", &arguments))
        abandon(client->redis, call, arguments);
}

/* A node that stops does not answer what it has not done: clients send that again on their next connection. */
void redis_answer(struct redis_client *client, const struct reply *reply)
{
    struct slice call;
    if (client->base.stream == NULL) {
        answer_closed(client, reply);
        return;
    }
    if (client->steps_done == client->steps.size || reply->code == ERROR_SHUTTING_DOWN) {
        end_wait(client);
        client->steps_done = client->steps.size;
        client->quits = true;
        return;
    }
    enum step_kind kind = step_at(client, client->steps_done, &call).kind;
    if (kind == STEP_WATCH && reply->code == ERROR_OK) {
        redis_watch(client, reply->body);
        buffer_append_text(net_stream_output(client->base.stream), "+OK\r\n");
        pass_step(client);
    } else if (kind == STEP_EXEC) {
        redis_executed(client, reply);
        pass_step(client);
    } else if (kind != STEP_BLOCKS || reply->code != ERROR_OK || !block(client, reply->body)) {
        give(client, reply);
    }
}

void redis_resume(struct redis_client *client)
{
    if (client->stage == REDIS_QUEUED) client->stage = REDIS_RESUMES;
    if (client->base.stream != NULL)
        connection_wake(client);
    else if (client->detached && client->steps_done < client->steps.size && !client->redis->server->stopping)
        batches_add(client);
    else
        redis_free(client);
}

/* ---- bytes in ---- */

static void add_reply(struct redis_client *client, struct slice reply)
{
    bool waits = client->steps.size > 0;
    if (waits) buffer_append(&client->steps, &(struct step){(uint32_t)reply.size, STEP_REPLY}, sizeof(struct step));
    buffer_append_slice(waits ? &client->steps : redis_writer(client).out, reply);
}

/* Serves commands until one must wait. true: all complete ones are served. */
static bool read_commands(struct redis_client *client)
{
    struct redis *redis = client->redis;
    uint64_t until_us = 0;
    while (!client->sealed && !client->quits && client->announced == 0 && client->steps.size < STEPS_BYTES &&
           !connection_is_backlogged(&client->base)) {
        struct redis_call call = {client, .out = {&redis->reply, client->three, channels_receivers, redis}};
        struct error error;
        size_t used;
        buffer_clear(&redis->reply);
        enum error_code code = resp_parse(&client->parser, net_stream_input(client->base.stream),
                                          redis_bytes_max(client), &redis->command, &used, &error);
        if (code == ERROR_OK && used == 0) return true;
        if (code != ERROR_OK) {
            resp_error(&call.out, "ERR %s", error.text);
            client->quits = code == ERROR_BAD_REQUEST;
            client->aborted = client->multi;
        } else if (redis->command.count > 0) {
            call.words = redis->command.words;
            call.count = redis->command.count;
            redis_serve(&call);
            if (call.again) break;
            if (client->announced != 0) remote_hold(client);
            client->awaited = AWAIT_NONE;
            redis->server->metrics.redis_commands++;
        }
        net_stream_consume(client->base.stream, used);
        if (redis->reply.size == 0) continue;
        add_reply(client, buffer_slice(&redis->reply));
        if (until_us == 0) {
            until_us = net_now_us() + SERVING_US;
        } else if (net_now_us() >= until_us) {
            connection_wake(client);
            break;
        }
    }
    return false;
}

static void go_on(struct redis_client *client)
{
    if (client->stage == REDIS_RESUMES && client->steps_done == client->steps.size) {
        if (client->steps.capacity > KEPT_BYTES && net_stream_input(client->base.stream).size == 0)
            buffer_deinit(&client->steps);
        client->steps.size = client->steps_done = 0;
        client->writes = client->sealed = false;
        client->stage = REDIS_READS;
    }
    bool starves = client->stage == REDIS_READS && read_commands(client);
    if (client->stage == REDIS_READS && client->steps.size > 0) client->stage = REDIS_RESUMES;
    bool blocked = client->wait != NULL && client->wait->otherwise.size > 0 && client->stage != REDIS_QUEUED;
    if ((client->stage == REDIS_READS && (client->quits || (client->base.ended && starves))) ||
        (client->base.ended && blocked)) {
        connection_finish(&client->base);
        return;
    }
    if (client->stage == REDIS_RESUMES && !connection_is_backlogged(&client->base)) batches_add(client);
    if (client->stage == REDIS_WAITS && client->base.pending.count == 0) ask(client);
    size_t ahead = connection_is_anonymous(&client->base) ? ANONYMOUS_BYTES_MAX : AHEAD_BYTES;
    if (!starves && net_stream_input(client->base.stream).size > ahead)
        net_stream_pause(client->base.stream);
    else
        net_stream_resume(client->base.stream);
}

/* ---- a connection's life ---- */

static void pump(void *context)
{
    struct redis_client *client = context;
    if (client->dropped)
        redis_close(client);
    else
        go_on(client);
}

static void ended(void *context)
{
    struct redis_client *client = context;
    client->base.ended = true;
    pump(client);
}

void redis_free(struct redis_client *client)
{
    buffer_deinit(&client->steps);
    memory_free(client);
}

void redis_close(void *context)
{
    struct redis_client *client = context;
    connection_deinit(&client->base);
    client->redis->clients--;
    end_wait(client);
    remote_forget(client);
    redis_forget(client);
    if (client->stage != REDIS_QUEUED) redis_free(client);
}

static bool is_busy(const void *context)
{
    const struct redis_client *client = context;
    return client->stage != REDIS_READS || client->subscriptions > 0;
}

void redis_accept(struct server *server, struct net_stream *stream)
{
    static const struct connection_type type = {
        .size = sizeof(struct redis_client),
        .events = {pump, ended, connection_wake, connection_broken},
        .uses_certificate = true,
        .anonymous_bytes_max = ANONYMOUS_BYTES_MAX,
        .is_busy = is_busy,
        .close = redis_close,
    };
    struct redis_client *client = connection_new(server, &type, stream, false);
    if (client == NULL) return;
    client->redis = server->redis;
    client->id = ++server->redis->last_id;
    client->began_ms = net_turn_ms(server->net);
    server->redis->clients++;
}

/* ---- the port ---- */

void redis_open(struct server *server)
{
    struct redis *redis = server->redis = memory_zero(1, sizeof *redis);
    redis->server = server;
    batches_open(redis);
    channels_open(redis);
    remote_open(redis);
}

void redis_end(struct server *server)
{
    struct redis *redis = server->redis;
    assert(redis->clients == 0);
    fsm_subscribe(server->fsm, NULL);
    batches_close(redis);
    remote_close(redis);
    resp_command_deinit(&redis->command);
    buffer_deinit(&redis->reply);
    memory_free(redis->subscriptions);
    memory_free(redis);
    server->redis = NULL;
}
