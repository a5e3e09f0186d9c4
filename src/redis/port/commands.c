/*
 * Serves a Redis command: the node answers it, queues it in a transaction, or calls the app. The
 * node's own commands are about the connection and the server. Texts of errors are those of Redis
 * 7.0, because clients match them.
 */
#include "redis/port/redis.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>

/* The limit on the node's own commands in a transaction, because they all run in one event loop
 * iteration. */
#define QUEUED_COSTLY_MAX 32

static void ok(struct redis_call *call)
{
    resp_status(&call->out, "OK");
}

/* ---- errors ---- */

static void wrong_arity(struct redis_call *call)
{
    char name[FSM_REDIS_NAME_MAX];
    resp_error(&call->out, "ERR wrong number of arguments for '%s' command",
               redis_name(call->words[0], false, name));
}

static bool check_arity(struct redis_call *call, int64_t arity)
{
    bool valid = arity > 0 ? call->count == (uint64_t)arity : call->count >= -(uint64_t)arity;
    if (!valid) wrong_arity(call);
    return valid;
}

static void unknown(struct redis_call *call)
{
    char shown[2 * SHOWN_MAX] = "";
    int size = 0;
    for (size_t i = 1; i < call->count && size < SHOWN_MAX; i++) {
        int max = call->words[i].size < (size_t)(SHOWN_MAX - size) ? (int)call->words[i].size
                                                                   : SHOWN_MAX - size;
        size += snprintf(shown + size, sizeof shown - (size_t)size, "'%.*s' ", max,
                         (const char *)call->words[i].data);
    }
    resp_error(&call->out, "ERR unknown command '%.*s', with args beginning with: %s",
               SHOWN(call->words[0]), shown);
}

/* Returns true if the client may use the app, and the command or query `name` unless that is empty.
 * Otherwise the client has got an error, or the command is served again later. */
static bool admits(struct redis_call *call, enum role usual, struct slice name)
{
    struct redis_client *client = call->client;
    const struct access *access = &client->base.principal.access;
    struct error error;
    bool is_admitted = access->role >= ROLE_ADMIN && access->until_s == 0 && !client->base.reserved;
    enum error_code code =
        is_admitted ? ERROR_OK
                    : connection_admit(&client->base, NULL, ROLE_READ, call->words[0], &error);
    if (code == ERROR_OK && name.size > 0)
        code = connection_may_name(&client->base, name, usual, &error);
    if (code == ERROR_OVERLOADED)
        connection_note_error(&client->base,
                              server_error(client->base.server, code, error.text)->body);
    if (code == ERROR_UNAVAILABLE)
        redis_await(call);
    else if (code == ERROR_UNAUTHORIZED)
        resp_error(&call->out, "NOAUTH Authentication required.");
    else if (code == ERROR_OVERLOADED)
        resp_error(&call->out, "ERR max number of clients reached");
    else if (code != ERROR_OK)
        resp_failure(&call->out, code, slice_text(error.text));
    return code == ERROR_OK;
}

/* ---- the app ---- */

static void write_words(struct buffer *out, const struct slice *words, size_t count)
{
    for (size_t i = 0; i < count; i++)
        mp_write_string(out, words[i]);
}

static void call_listed(struct redis_call *call, const struct fsm_redis *row, enum step_kind kind)
{
    size_t begun = redis_begin_step(call->client, slice_text(row->name), row->query);
    mp_write_array(&call->client->steps, (uint32_t)call->count - 1);
    write_words(&call->client->steps, call->words + 1, call->count - 1);
    if (row->dispatches) redis_add_denied(call->client, begun);
    redis_end_step(call, begun, kind, row->query);
}

/* Returns false, after an error reply, if the transaction is full. */
static bool may_queue(struct redis_call *call)
{
    const struct redis_queue *queued = &call->client->queued;
    size_t max = redis_bytes_max(call->client);
    bool has_space = queued->requests.bytes.size + queued->own.bytes.size <= max;
    if (!has_space)
        resp_error(&call->out,
                   "ERR the transaction has more than %zu bytes. Split it" OR_RAISE_ON_NODE(
                       entry_bytes_max),
                   max);
    return has_space;
}

static void enqueue(struct redis_call *call, struct redis_list *list, const char *name)
{
    mp_write_array(&list->bytes, (uint32_t)call->count);
    mp_write_text(&list->bytes, name);
    write_words(&list->bytes, call->words + 1, call->count - 1);
    list->count++;
    resp_status(&call->out, "QUEUED");
}

static void queue(struct redis_call *call, const struct fsm_redis *row)
{
    struct redis_queue *queued = &call->client->queued;
    if (!may_queue(call)) return;
    mp_write_integer(&queued->databases.bytes, queued->database);
    queued->databases.count++;
    enqueue(call, &queued->requests, row->name);
}

/* Calls a command or query of an app without fsm.redis: the words are names and values. Returns
 * false if the app has nothing of this name. */
static bool call_named(struct redis_call *call, struct slice name)
{
    const struct fsm *fsm = call->client->redis->server->fsm;
    bool query = !fsm_has_command(fsm, name);
    if (query && !fsm_has_query(fsm, name)) return false;
    if (!admits(call, query ? ROLE_READ : ROLE_WRITE, name)) return true;
    if (call->count % 2 == 0) {
        resp_error(&call->out, "ERR give the arguments as pairs: %.*s NAME VALUE NAME VALUE ...",
                   SHOWN(name));
        return true;
    }
    size_t begun = redis_begin_step(call->client, name, query);
    mp_write_map(&call->client->steps, (uint32_t)call->count / 2);
    write_words(&call->client->steps, call->words + 1, call->count - 1);
    redis_end_step(call, begun, STEP_CALL, query);
    return true;
}

static void call_unlisted(struct redis_call *call)
{
    const struct server *server = call->client->redis->server;
    char name[FSM_REDIS_NAME_MAX];
    const struct slice lower = slice_text(redis_name(call->words[0], false, name));
    size_t listed;
    fsm_redis_rows(server->fsm, &listed);
    /* an anonymous client must not learn which names exist */
    if (!admits(call, ROLE_READ, (struct slice){0})) return;
    if (!server->caught_up) /* the app may be an older version, or missing */
        redis_await(call);
    else if (listed > 0 || call->client->multi ||
             !(call_named(call, call->words[0]) || call_named(call, lower)))
        unknown(call);
}

static void call_app(struct redis_call *call, const char *name)
{
    const struct fsm_redis *row = redis_app_row(call, name);
    if (row == NULL) {
        call_unlisted(call);
    } else if (admits(call, row->query ? ROLE_READ : ROLE_WRITE, slice_text(name)) &&
               check_arity(call, row->arity)) {
        if (call->client->multi)
            queue(call, row);
        else
            call_listed(call, row, row->blocks ? STEP_BLOCKS : STEP_CALL);
    }
}

/* ---- transactions: the app's WATCH gives tokens, and its EXEC gets them with the queued commands
 * ---- */

static const char EXEC[FSM_REDIS_NAME_MAX] = "EXEC", WATCH[FSM_REDIS_NAME_MAX] = "WATCH";

static void clear_list(struct redis_list *list)
{
    buffer_deinit(&list->bytes);
    list->count = 0;
}

static void clear_queue(struct redis_queue *queue)
{
    clear_list(&queue->requests);
    clear_list(&queue->databases);
    clear_list(&queue->own);
    queue->costly = 0;
}

static void end_transaction(struct redis_client *client)
{
    client->multi = client->aborted = false;
    client->unwatched = 0;
    clear_queue(&client->queued);
    clear_list(&client->watched);
}

/* Returns the app's row of this name, or null if there is none or the client may not call it. */
static const struct fsm_redis *admitted_row(struct redis_call *call, const char *name)
{
    const struct fsm_redis *row = redis_app_row(call, name);
    if (row == NULL) call_unlisted(call);
    return row != NULL && admits(call, ROLE_WRITE, slice_text(name)) ? row : NULL;
}

static void multi(struct redis_call *call)
{
    if (call->client->multi) {
        resp_error(&call->out, "ERR MULTI calls can not be nested");
    } else if (redis_app_row(call, EXEC) == NULL && call->client->redis->server->caught_up) {
        call_unlisted(call);
    } else {
        call->client->multi = true;
        call->client->queued.database = call->client->database;
        ok(call);
    }
}

static void write_list(struct buffer *out, const struct redis_list *list)
{
    mp_write_array(out, list->count);
    buffer_append_slice(out, buffer_slice(&list->bytes));
}

static void exec(struct redis_call *call)
{
    struct redis_client *client = call->client;
    if (call->count > 1) {
        resp_error(&call->out, "EXECABORT Transaction discarded because of: "
                               "wrong number of arguments for 'exec' command");
        end_transaction(client);
        return;
    }
    if (!client->multi) {
        resp_error(&call->out, "ERR EXEC without MULTI");
        return;
    }
    if (client->aborted) {
        resp_error(&call->out, "EXECABORT Transaction discarded because of previous errors.");
    } else if (client->unwatched) {
        resp_error(&call->out, "EXECABORT Transaction discarded because its WATCH has failed.");
    } else if (admitted_row(call, EXEC) != NULL) {
        size_t begun = redis_begin_step(client, slice_text(EXEC), false);
        struct mp_map map = mp_map_begin(&client->steps);
        write_list(mp_put(&map, "databases"), &client->queued.databases);
        write_list(mp_put(&map, "requests"), &client->queued.requests);
        write_list(mp_put(&map, "tokens"), &client->watched);
        redis_add_denied(client, begun);
        redis_end_step(call, begun, client->queued.own.count > 0 ? STEP_EXEC : STEP_CALL, false);
        if (client->sealed) {
            client->executing = client->queued;
            client->queued = (struct redis_queue){0};
        }
    }
    if (!call->again) end_transaction(client);
}

/* The node's commands run after the app's, and only if those were executed. But SELECT must already
 * apply to the requests that follow it. */
static void queue_own(struct redis_call *call, const struct redis_command *own)
{
    struct redis_queue *queued = &call->client->queued;
    int64_t number;
    if (!may_queue(call)) return;
    if (!(own->flags & REDIS_CHEAP) && ++queued->costly > QUEUED_COSTLY_MAX) {
        resp_error(&call->out,
                   "ERR a transaction may have at most %d commands that the node answers itself, "
                   "besides ECHO, PING "
                   "and SELECT. Send %s outside of it",
                   QUEUED_COSTLY_MAX, own->name);
        return;
    }
    if (slice_is_word(call->words[0], "SELECT") && slice_integer(call->words[1], &number) &&
        number >= 0 && number < REDIS_DATABASES)
        queued->database = (unsigned)number;
    mp_write_u64(&queued->own.bytes, queued->requests.count);
    enqueue(call, &queued->own, own->name);
}

/* Runs the command that queue_own has written at the reader's position. */
static void run_queued(struct redis_client *client, struct mp_reader *reader)
{
    char name[FSM_REDIS_NAME_MAX];
    uint32_t count = 0;
    mp_read_array(reader, &count);
    assert(count > 0);
    struct slice *words = memory_zero(count, sizeof *words);
    for (uint32_t i = 0; i < count; i++)
        mp_read_string(reader, &words[i]);
    struct redis_call call = {client, words, count, .out = redis_writer(client)};
    redis_own_row(client->redis, redis_name(words[0], true, name))->run(&call);
    if (call.again)
        resp_error(&call.out, "TRYAGAIN this node is not ready for %s: send it again", name);
    memory_free(words);
}

void redis_executed(struct redis_client *client, const struct reply *reply)
{
    const struct redis_queue *queue = &client->executing;
    struct mp_reader replies = mp_reader_of(reply->body),
                     own = mp_reader_of(buffer_slice(&queue->own.bytes));
    struct resp_writer out = redis_writer(client);
    struct slice one;
    uint32_t count;
    if (reply->code != ERROR_OK || !mp_read_array(&replies, &count) ||
        count != queue->requests.count) {
        resp_reply(&out, reply->code, reply->body);
    } else {
        resp_head(&out, RESP_ARRAY, count + queue->own.count);
        for (uint64_t written = 0, before; mp_read_u64(&own, &before); out = redis_writer(client)) {
            for (; written < before && mp_skip(&replies, &one); written++)
                resp_reply(&out, ERROR_OK, one);
            run_queued(client, &own);
        }
        while (mp_skip(&replies, &one))
            resp_reply(&out, ERROR_OK, one);
    }
    clear_queue(&client->executing);
}

static void discard(struct redis_call *call)
{
    if (!call->client->multi) {
        resp_error(&call->out, "ERR DISCARD without MULTI");
        return;
    }
    end_transaction(call->client);
    ok(call);
}

/* A client may send WATCH, MULTI and EXEC at once, and miss that WATCH has failed. So EXEC is
 * rejected unless every WATCH has given its tokens. */
static void watch(struct redis_call *call)
{
    struct redis_client *client = call->client;
    const struct fsm_redis *row;
    if (client->multi) {
        resp_error(&call->out, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (client->watched.bytes.size > redis_bytes_max(client))
        resp_error(&call->out, "ERR this connection watches too many keys: send UNWATCH");
    else if ((row = admitted_row(call, WATCH)) != NULL)
        call_listed(call, row, STEP_WATCH);
    if (!call->again) client->unwatched++;
}

void redis_watch(struct redis_client *client, struct slice tokens)
{
    struct mp_reader reader = mp_reader_of(tokens);
    uint32_t count;
    if (!mp_read_array(&reader, &count)) return;
    buffer_append_slice(&client->watched.bytes, mp_rest(&reader));
    client->watched.count += count;
    client->unwatched--;
}

static void unwatch(struct redis_call *call)
{
    end_transaction(call->client);
    ok(call);
}

/* ---- the connection ---- */

void redis_forget(struct redis_client *client)
{
    end_transaction(client);
    clear_queue(&client->executing);
    pubsub_forget_client(client);
    memory_free(client->name);
    client->name = NULL;
}

/* The password is a token, and the name of the user is ignored. */
static bool authenticate(struct redis_call *call, struct slice token)
{
    struct redis_client *client = call->client;
    struct error error;
    const struct access before = client->base.principal.access;
    if (auth_identify_token(client->redis->server, &client->base.principal, token, &error) ==
        ERROR_OK) {
        connection_identified(&client->base);
        return true;
    }
    client->base.principal.access = before;
    connection_deny(&client->base, slice_text("AUTH"));
    resp_error(&call->out, "WRONGPASS invalid username-password pair: %s", error.text);
    return false;
}

static void auth(struct redis_call *call)
{
    if (call->count > 3)
        resp_error(&call->out, "ERR syntax error");
    else if (call->count == 2 && !auth_required(call->client->redis->server))
        resp_error(
            &call->out,
            "ERR AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?");
    else if (authenticate(call, call->words[call->count - 1]))
        ok(call);
}

static bool hello_options(struct redis_call *call)
{
    for (size_t i = 2; i < call->count; i += 2) {
        if (slice_is_word(call->words[i], "AUTH") && i + 2 < call->count) {
            if (!authenticate(call, call->words[++i + 1])) return false;
        } else if (!slice_is_word(call->words[i], "SETNAME") || i + 1 == call->count) {
            resp_error(&call->out, "ERR Syntax error in HELLO option '%.*s'",
                       SHOWN(call->words[i]));
            return false;
        } else if (!redis_set_name(call, call->words[i + 1])) {
            return false;
        }
    }
    return true;
}

static void hello(struct redis_call *call)
{
    static const char *const texts[] = {"server", "redis",  "version", REDIS_VERSION, "proto",
                                        NULL,     "id",     NULL,      "mode",        "standalone",
                                        "role",   "master", "modules"};
    struct redis_client *client = call->client;
    int64_t version = client->resp3 ? 3 : 2;
    if (call->count > 1 && !slice_integer(call->words[1], &version)) {
        resp_error(&call->out, "ERR Protocol version is not an integer or out of range");
    } else if (version != 2 && version != 3) {
        resp_error(&call->out, "NOPROTO unsupported protocol version");
    } else if (hello_options(call) && admits(call, ROLE_READ, (struct slice){0})) {
        call->out.three = client->resp3 = version == 3;
        resp_head(&call->out, RESP_MAP, 7);
        for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
            if (texts[i] != NULL)
                resp_text(&call->out, texts[i]);
            else
                resp_integer(&call->out, i == 5 ? version : (int64_t)client->id);
        }
        resp_head(&call->out, RESP_ARRAY, 0);
    }
}

static void echo(struct redis_call *call)
{
    resp_string(&call->out, call->words[1]);
}

static void ping(struct redis_call *call)
{
    if (call->count > 2) {
        wrong_arity(call);
    } else if (call->client->subscriptions > 0 && !call->client->resp3) {
        resp_head(&call->out, RESP_ARRAY, 2);
        resp_text(&call->out, "pong");
        resp_string(&call->out, call->count == 2 ? call->words[1] : slice_text(""));
    } else if (call->count == 2) {
        echo(call);
    } else {
        resp_status(&call->out, "PONG");
    }
}

static void quit(struct redis_call *call)
{
    call->client->quits = true;
    ok(call);
}

static void readonly(struct redis_call *call)
{
    call->client->stale = slice_is_word(call->words[0], "READONLY");
    ok(call);
}

static void reset(struct redis_call *call)
{
    struct redis_client *client = call->client;
    redis_forget(client);
    client->resp3 = client->stale = false;
    client->database = 0;
    client->base.principal.credential = (struct credential){0};
    auth_identify_stream(client->redis->server, &client->base.principal, client->base.stream);
    resp_status(&call->out, "RESET");
}

static void select_database(struct redis_call *call)
{
    int64_t number;
    if (!redis_integer(call, 1, &number)) return;
    if (number < INT32_MIN || number > INT32_MAX) {
        resp_error(&call->out, "ERR value is out of range, value must between %d and %d", INT32_MIN,
                   INT32_MAX);
    } else if (number < 0 || number >= REDIS_DATABASES) {
        resp_error(&call->out, "ERR DB index is out of range");
    } else {
        call->client->database = (unsigned)number;
        ok(call);
    }
}

/* ---- dispatch ---- */

#define ALWAYS     (REDIS_ANYBODY | REDIS_IN_MULTI | REDIS_SUBSCRIBED)
#define SUBSCRIBES (REDIS_ALONE | REDIS_SUBSCRIBED | REDIS_NO_MULTI)

void redis_set_commands(struct redis *redis)
{
    static const struct redis_command rows[] = {
        /* sorted by name */
        {"AUTH", -2, REDIS_ANYBODY, auth},
        {"CLIENT", -2, 0, info_client},
        {"COMMAND", -1, REDIS_ALONE, info_command},
        {"CONFIG", -2, 0, info_config},
        {"DISCARD", 1, REDIS_ANYBODY | REDIS_IN_MULTI, discard},
        {"ECHO", 2, REDIS_CHEAP, echo},
        {"EXEC", -1, REDIS_ANYBODY | REDIS_IN_MULTI, exec},
        {"HELLO", -1, REDIS_ANYBODY | REDIS_ALONE, hello},
        {"INFO", -1, 0, info_server},
        {"MULTI", 1, REDIS_RELIED_ON | REDIS_IN_MULTI, multi},
        {"PING", -1, REDIS_SUBSCRIBED | REDIS_CHEAP, ping},
        {"PSUBSCRIBE", -2, REDIS_CHANNELS | SUBSCRIBES, pubsub_subscribe},
        {"PUBSUB", -2, REDIS_CHANNELS | REDIS_ALONE, pubsub_describe},
        {"PUNSUBSCRIBE", -1, SUBSCRIBES, pubsub_unsubscribe},
        {"QUIT", -1, ALWAYS, quit},
        {"READONLY", 1, REDIS_ALONE, readonly},
        {"READWRITE", 1, REDIS_RELIED_ON | REDIS_ALONE, readonly},
        {"RESET", 1, ALWAYS | REDIS_ALONE, reset},
        {"SELECT", 2, REDIS_RELIED_ON | REDIS_CHEAP, select_database},
        {"SUBSCRIBE", -2, REDIS_CHANNELS | SUBSCRIBES, pubsub_subscribe},
        {"UNSUBSCRIBE", -1, SUBSCRIBES, pubsub_unsubscribe},
        {"UNWATCH", 1, 0, unwatch},
        {"WAIT", 3, 0, info_wait},
        {"WATCH", -2, REDIS_RELIED_ON | REDIS_IN_MULTI, watch},
    };
    redis->commands = rows;
    redis->command_count = sizeof rows / sizeof *rows;
}

void redis_serve(struct redis_call *call)
{
    struct redis_client *client = call->client;
    char name[FSM_REDIS_NAME_MAX];
    const struct redis_command *own =
        redis_own_row(client->redis, redis_name(call->words[0], true, name));
    unsigned flags = own != NULL ? own->flags : 0;
    const struct slice protected = slice_text(flags & REDIS_CHANNELS ? REDIS_CHANNELS_NAME : "");
    bool queues = client->multi && !(flags & REDIS_IN_MULTI), checked = true;
    bool admitted = (flags & REDIS_ANYBODY) ||
                    ((flags & REDIS_RELIED_ON) && client->base.principal.access.role >= ROLE_READ);
    if (client->subscriptions > 0 && !client->resp3 && !(flags & REDIS_SUBSCRIBED)) {
        resp_error(
            &call->out,
            "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET "
            "are allowed in this context",
            redis_name(call->words[0], false, name));
    } else if (own == NULL || (queues && redis_app_row(call, name) != NULL)) {
        call_app(call, name);
    } else if (queues && (flags & REDIS_NO_MULTI)) {
        resp_error(&call->out, "ERR Command not allowed inside a transaction");
    } else if (!queues && (flags & REDIS_ALONE) && client->steps.size > 0) {
        call->again = true;
    } else if ((admitted || admits(call, ROLE_READ, protected)) && check_arity(call, own->arity)) {
        checked = queues;
        if (queues)
            queue_own(call, own);
        else
            own->run(call);
    }
    if (checked && client->multi && call->out.out->size > 0 && call->out.out->data[0] == '-')
        client->aborted = true;
}
