/*
 * msgpack-RPC clients. Requests are pipelined, and answered in any order: the message id tells which one.
 *
 * The methods are the rows of operations.c, and NAME: the app's command of that name, or else its query. Params are
 * described in call.h. Methods with special params or answers:
 *
 *   session/renew, session/close   params [{"session": n}]; renew also accepts "acknowledged": n
 *   live/NAME      a live query (base/types/request.h); its options also have "after": a tag, and "wait": seconds
 *   backup/open    a backup of this node's state (store/snapshot/backup.h), one per connection: {"bytes", "checksum",
 * "index"} backup/history the same for its history (backup.c): {"index", "last", "meta", "size", "state_hash"}
 *   backup/read    its next bytes; the empty string at the end
 *   auth           params [token]: for clients without TLS, where the node has a secret
 *   cluster/expect params [cluster id]: later requests are refused unless this node belongs to that cluster
 *   console/eval, console/cancel   Lua on this node, over its unix socket only (console.c)
 *
 * An error is the same map as in every protocol: {"code", "message", ...}. The app's own refusals also have
 * "rejected": true, because their codes may have the names of ours. (HTTP has its status for that.)
 *
 * A client is not read while IN_FLIGHT_MAX of its requests wait, or more than client_queue_bytes_max of answers. Nor
 * is it read while its next request needs the roles of an api.lua that is loading.
 */
#include "node/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "server/options.h"
#include "node/monitor/events.h"
#include "server/live.h"
#include "server/operations.h"
#include "worker/pool.h"
#include "protocol/wire/rpc.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define IN_FLIGHT_MAX      8192
#define STRANGER_BYTES_MAX 4096       /* of a message, and of unsent answers, until a client has proven who it is */
#define NO_ANSWER          UINT64_MAX /* as an id: a notification */

struct client {
    struct node *node;
    struct place place;
    struct net_stream *stream;
    struct rpc_parser parser;
    struct ticket_list tickets;
    struct later later;
    struct backup *backup; /* null: none is open */
    uint64_t backup_id;    /* of the last request about it */
    uint64_t cluster;      /* the id of the cluster that the client expects; 0: any */
    struct repl *repl;     /* null: it has run no Lua here */
    bool held;             /* not read for now */
    bool ended;            /* the client sends no more */
};

static bool is_stranger(const struct client *client)
{
    return client->place.access.role <= ROLE_ANYBODY;
}

/* ---- what the host is asked ---- */

/* Is it a command or a query of the app? */
static enum error_code find_function(const struct node *node, struct slice name, enum request_kind *kind,
                                     struct error *error)
{
    if (!node->loaded) return error_set(error, ERROR_UNAVAILABLE, "this node does not have the app yet: try again");
    *kind = fsm_has_command(node->fsm, name) ? REQUEST_COMMAND : REQUEST_QUERY;
    if (*kind == REQUEST_COMMAND || fsm_has_query(node->fsm, name)) return ERROR_OK;
    return error_set(error, ERROR_NO_SUCH_COMMAND, "the app has no command or query \"%.*s\"",
                     (int)(name.size < 64 ? name.size : 64), (const char *)name.data);
}

/* False: the session or `acknowledged` is missing, or not a number. */
static bool write_session(enum session_action action, struct slice arguments, struct request *request,
                          struct buffer *out)
{
    struct slice value;
    uint64_t acknowledged = 0;
    bool valid = action == SESSION_OPEN || mp_get_u64(arguments, "session", &request->session);
    if (action == SESSION_RENEW && mp_map_get(arguments, "acknowledged", &value))
        valid = valid && mp_get_u64(arguments, "acknowledged", &acknowledged);
    session_body_write(out, action, acknowledged);
    return valid;
}

static enum error_code ask_live(struct client *client, uint64_t id, const struct request *query, struct slice params,
                                struct error *error)
{
    const struct live_asker asker = {&client->place, &client->tickets, net_stream_name(client->stream), true, id};
    struct call_live how = {0};
    enum error_code code = call_read_live(params, &how, error);
    if (code == ERROR_OK) live_begin(client->node, asker, query, &how);
    return code;
}

/* `operation` is null where the method is the name of a command or query. */
static enum error_code ask(struct client *client, uint64_t id, const struct operation *operation, struct slice name,
                           struct slice params, struct error *error)
{
    struct node *node = client->node;
    struct request request = {.kind = operation != NULL ? operation->asks : REQUEST_COMMAND};
    struct buffer *body = &node->scratch;
    struct slice arguments;
    enum error_code code = operation == NULL ? find_function(node, name, &request.kind, error) : ERROR_OK;
    if (code == ERROR_OK) code = call_read_params(params, &arguments, &request, error);
    if (code != ERROR_OK) return code;
    buffer_clear(body);
    if (request.kind != REQUEST_SESSION) {
        mp_write_array(body, 2);
        mp_write_string(body, name);
        mp_write_raw(body, arguments);
    } else if (!write_session(operation->session, arguments, &request, body)) {
        return error_set(error, ERROR_BAD_REQUEST, "params are [{\"session\": its number}]");
    }
    request.body = buffer_slice(body);
    request.provenance.owner = access_owner(&client->place.access);
    bool live = request.kind == REQUEST_LIVE;
    if (live) request.kind = REQUEST_QUERY;
    code = place_may_call(node, &client->place.access, &request, slice_text(net_stream_name(client->stream)), error);
    if (code != ERROR_OK) return code;
    if (live) return ask_live(client, id, &request, params, error);
    struct ticket ticket = {TICKET_RPC, client, id, net_now_us(), metrics_route_of(request.kind)};
    host_submit(node->host, tickets_add(node->tickets, ticket, &client->tickets), &request);
    return ERROR_OK;
}

/* ---- what this node answers ---- */

static enum error_code tell(struct client *client, uint64_t id, const struct operation *operation)
{
    struct buffer out = {0};
    operation->tell(client->node, &out);
    client_reply(client, id, &(struct reply){ERROR_OK, buffer_slice(&out)});
    buffer_deinit(&out);
    return ERROR_OK;
}

static enum error_code poll_events(struct client *client, uint64_t id, struct slice params, struct error *error)
{
    struct events_ask ask;
    enum error_code code = events_read_params(params, &ask, error);
    if (client->ended) ask.wait_ms = 0;
    return code == ERROR_OK ? events_poll(client->node, &client->place, id, &client->tickets, &ask, error) : code;
}

static void backup_answered(void *context, const struct reply *reply)
{
    struct client *client = context;
    client_reply(client, client->backup_id, reply);
}

static enum error_code call_backup(struct client *client, uint64_t id, const struct operation *operation,
                                   struct slice params, struct error *error)
{
    bool opens = operation->does != OPERATION_BACKUP_READ, history = operation->does == OPERATION_HISTORY;
    struct request options = {0};
    struct slice arguments;
    if (backup_is_busy(client->backup))
        return error_set(error, ERROR_BAD_REQUEST, "a backup is read one request at a time");
    if (!opens && client->backup == NULL)
        return error_set(error, ERROR_BAD_REQUEST, "no backup is open on this connection: call backup/open first");
    enum error_code code = call_read_params(params, &arguments, &options, error);
    if (code != ERROR_OK) return code;
    client->backup_id = id;
    if (!opens) {
        backup_next(client->backup);
        return ERROR_OK;
    }
    backup_end(client->backup);
    client->backup = backup_begin(client->node, history ? NULL : &options, backup_answered, client, error);
    return client->backup != NULL ? ERROR_OK : error->code;
}

static enum error_code eval(struct client *client, uint64_t id, struct slice params, struct error *error)
{
    if (client->repl == NULL) client->repl = repl_new(client->node, client);
    return repl_eval(client->repl, id, params, error);
}

static enum error_code answer_nil(struct client *client, uint64_t id)
{
    static const uint8_t nil = 0xc0;
    client_reply(client, id, &(struct reply){ERROR_OK, slice_of(&nil, 1)});
    return ERROR_OK;
}

static enum error_code cancel(struct client *client, uint64_t id)
{
    repl_cancel(client->repl);
    return answer_nil(client, id);
}

static enum error_code authenticate(struct client *client, uint64_t id, struct slice params, struct error *error)
{
    struct mp_reader reader = mp_reader_of(params);
    struct slice token;
    uint32_t count;
    if (!mp_read_array(&reader, &count) || count != 1 || !mp_read_string(&reader, &token))
        return error_set(error, ERROR_BAD_REQUEST, "params are [token]");
    if (guard_token(client->node, &client->place, token, error) == ERROR_OK) return answer_nil(client, id);
    guard_note(client->node, EVENT_DENIED, "", slice_text("auth"), slice_text(net_stream_name(client->stream)));
    return error->code;
}

/* ---- the cluster that the client means ---- */

static enum error_code expect_cluster(struct client *client, uint64_t id, struct slice params, struct error *error)
{
    struct mp_reader reader = mp_reader_of(params);
    struct slice given = {0};
    uint32_t count;
    char digits[17] = "";
    if (mp_read_array(&reader, &count) && count == 1 && mp_read_string(&reader, &given) && given.size == 16)
        memcpy(digits, given.data, given.size);
    if (strspn(digits, "0123456789abcdef") != 16)
        return error_set(error, ERROR_BAD_REQUEST, "params are [the cluster's id], which has 16 hexadecimal digits");
    client->cluster = strtoull(digits, NULL, 16);
    return answer_nil(client, id);
}

/* A blank node may tell about itself. It must not keep requests, because it may yet join another cluster. */
static bool is_astray(const struct client *client, const struct operation *operation)
{
    if (client->cluster == 0 || is_stranger(client)) return false;
    uint64_t own = host_cluster(client->node->host);
    enum operation_does does = operation != NULL ? operation->does : OPERATION_ASKS;
    if (own == client->cluster || does == OPERATION_AUTH || does == OPERATION_EXPECT) return false;
    return own != 0 || does == OPERATION_ASKS || does == OPERATION_BACKUP;
}

/* The field `cluster` tells this error from others with the same code. */
static enum error_code refuse_astray(struct client *client, uint64_t id)
{
    uint64_t own = host_cluster(client->node->host);
    char text[128] = "the node at this address does not belong to a cluster yet";
    struct buffer body = {0};
    if (own != 0)
        snprintf(text, sizeof text, "the node at this address belongs to cluster %016" PRIx64 ", not to %016" PRIx64,
                 own, client->cluster);
    struct mp_map map = mp_map_begin(&body);
    mp_put_hex(&map, "cluster", own);
    mp_put_text(&map, "code", error_name(ERROR_ID_MISMATCH));
    mp_put_text(&map, "message", text);
    client_reply(client, id, &(struct reply){ERROR_ID_MISMATCH, buffer_slice(&body)});
    buffer_deinit(&body);
    return ERROR_OK;
}

/* ---- which one ---- */

static enum error_code serve(struct client *client, uint64_t id, const struct rpc_message *message, struct error *error)
{
    struct slice name = message->method, params = message->params;
    const struct operation *operation = operation_of_method(message->method, &name);
    if (is_astray(client, operation)) return refuse_astray(client, id);
    bool only_reads = client->place.access.role == ROLE_READ; /* a stranger must not learn which names exist */
    enum role needed = operation != NULL                                        ? operation->role
                       : only_reads && fsm_has_command(client->node->fsm, name) ? ROLE_WRITE
                                                                                : ROLE_READ;
    enum error_code code = place_admits(client->node, &client->place, operation, needed, message->method,
                                        slice_text(net_stream_name(client->stream)), error);
    if (code != ERROR_OK) return code;
    switch (operation != NULL ? operation->does : OPERATION_ASKS) {
    case OPERATION_TELLS: return tell(client, id, operation);
    case OPERATION_BACKUP:
    case OPERATION_HISTORY:
    case OPERATION_BACKUP_READ: return call_backup(client, id, operation, params, error);
    case OPERATION_EVENTS: return poll_events(client, id, params, error);
    case OPERATION_EVAL: return eval(client, id, params, error);
    case OPERATION_CANCEL: return cancel(client, id);
    case OPERATION_AUTH: return authenticate(client, id, params, error);
    case OPERATION_EXPECT: return expect_cluster(client, id, params, error);
    default: return ask(client, id, operation, name, params, error);
    }
}

static void client_close(void *context)
{
    struct client *client = context;
    struct node *node = client->node;
    net_stream_close(client->stream);
    cancel_all(node, &client->tickets);
    node_forget_later(node, &client->later);
    backup_end(client->backup);
    repl_free(client->repl);
    place_leave(node, &client->place);
    memory_free(client);
}

/* Sends the answers that are queued, then closes. */
static void client_finish(struct client *client)
{
    net_stream_finish(client->stream);
    client->stream = NULL;
    client_close(client);
}

/* ---- bytes in ---- */

/* The message is incomplete and will not be read, but its id has arrived: the client is told why the connection
 * ends. */
static void answer_too_large(struct client *client, const char *why)
{
    struct mp_reader reader = mp_reader_of(net_stream_input(client->stream));
    uint32_t count;
    uint64_t type, id;
    if (mp_read_array(&reader, &count) && mp_read_u64(&reader, &type) && type == RPC_REQUEST &&
        mp_read_u64(&reader, &id) && id <= UINT32_MAX)
        client_fail(client, id, is_stranger(client) ? ERROR_UNAUTHORIZED : ERROR_TOO_LARGE, why);
}

static bool must_wait(struct client *client)
{
    if (client->tickets.count >= IN_FLIGHT_MAX) return true; /* the next answer calls pump again */
    size_t most = is_stranger(client) ? STRANGER_BYTES_MAX : client->node->options->settings.client_queue_bytes_max;
    if (net_stream_queued(client->stream) <= most) return false;
    net_stream_want_drained(client->stream);
    return true;
}

static bool waits_for_roles(const struct client *client, struct slice method)
{
    const struct node *node = client->node;
    return node->api_loading && node->caught_up && !is_stranger(client) && client->place.access.role < ROLE_ADMIN &&
           operation_access(operation_of_method(method, &(struct slice){0})) == ACCESS_CLIENTS;
}

void client_resume_all(struct node *node)
{
    for (const struct place *at = node->places.newest; at != NULL; at = at->next) {
        struct client *client = at->vacate == client_close ? at->context : NULL;
        if (client != NULL && client->held) node_later(node, &client->later);
    }
}

static void pump(void *context)
{
    struct client *client = context;
    struct rpc_message message;
    struct error error;
    for (;;) {
        client->held = must_wait(client);
        if (client->held) {
            net_stream_pause(client->stream);
            return;
        }
        size_t size;
        struct slice input = net_stream_input(client->stream);
        bool stranger = is_stranger(client);
        struct mp_limits limits =
            rpc_limits(stranger ? STRANGER_BYTES_MAX : client->node->options->settings.frame_bytes_max);
        limits.bytes_note = stranger ? " (before `auth`)" : " (frame_bytes_max)";
        enum error_code code = rpc_next(&client->parser, input, &limits, &message, &size, &error);
        if (code == ERROR_OK && size > 0 && message.type == RPC_RESPONSE)
            code = error_set(&error, ERROR_BAD_REQUEST, "rpc: a client sends requests, this is a response");
        if (code != ERROR_OK) {
            if (node_may_log(client->node, &client->node->bad_client, NULL))
                log_write(LOG_LEVEL_WARN, "rpc", "closed a client, %s: %s", net_stream_name(client->stream),
                          error.text);
            if (code == ERROR_TOO_LARGE) answer_too_large(client, error.text);
            client_finish(client);
            return;
        }
        if (size == 0) break;
        if (waits_for_roles(client, message.method)) {
            client->held = true;
            net_stream_pause(client->stream);
            return;
        }
        uint64_t id = message.type == RPC_NOTIFICATION ? NO_ANSWER : message.id;
        if (serve(client, id, &message, &error) != ERROR_OK) client_fail(client, id, error.code, error.text);
        net_stream_consume(client->stream, size);
    }
    if (client->ended && client->tickets.count == 0 && !backup_is_busy(client->backup) && !repl_runs(client->repl))
        client_finish(client);
    else
        net_stream_resume(client->stream);
}

static void ended(void *context)
{
    struct client *client = context;
    client->ended = true;
    events_hurry(client->node, client);
    pump(client);
}

static void drained(void *context)
{
    struct client *client = context;
    node_later(client->node, &client->later);
}

static void closed(void *context, const char *why)
{
    (void)why;
    client_close(context);
}

/* ---- a client's life ---- */

static const struct net_stream_events stream_events = {pump, ended, drained, closed};

static uint64_t idle_since_ms(const void *context)
{
    const struct client *client = context;
    bool busy = client->tickets.count > 0 || client->backup != NULL || client->repl != NULL;
    return busy ? 0 : net_stream_active_ms(client->stream);
}

void client_begin(struct node *node, struct net_stream *stream, bool local)
{
    struct client *client = memory_zero(1, sizeof *client);
    client->place =
        (struct place){.local = local, .idle_since_ms = idle_since_ms, .vacate = client_close, .context = client};
    if (node->stopping || !place_take(node, &client->place)) {
        net_stream_close(stream);
        memory_free(client);
        return;
    }
    client->node = node;
    client->stream = stream;
    guard_greet(node, &client->place, stream);
    client->later = (struct later){.run = pump, .context = client};
    net_stream_bind(stream, &stream_events, client);
    pump(client);
}

/* Adds "rejected": true, unless the app's error has a key of that name. */
static void write_rejection(struct buffer *out, uint32_t id, struct slice body)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice own;
    struct buffer marked = {0};
    uint32_t count;
    if (mp_map_get(body, "rejected", &own) || !mp_read_map(&reader, &count)) {
        rpc_write_error(out, id, body);
        return;
    }
    mp_write_map(&marked, count + 1);
    mp_write_raw(&marked, slice_of(reader.at, (size_t)(reader.end - reader.at)));
    mp_write_text(&marked, "rejected");
    mp_write_boolean(&marked, true);
    rpc_write_error(out, id, buffer_slice(&marked));
    buffer_deinit(&marked);
}

void client_reply(void *context, uint64_t id, const struct reply *reply)
{
    struct client *client = context;
    if (id != NO_ANSWER) {
        struct buffer *out = net_stream_output(client->stream);
        if (reply->code == ERROR_OK)
            rpc_write_result(out, (uint32_t)id, reply->body);
        else if (reply->code == ERROR_REJECTED)
            write_rejection(out, (uint32_t)id, reply->body);
        else
            rpc_write_error(out, (uint32_t)id, reply->body);
    }
    if (client->held || client->ended) node_later(client->node, &client->later);
}

void client_fail(struct client *client, uint64_t id, enum error_code code, const char *message)
{
    struct buffer body = {0};
    reply_write_error(&body, code, message);
    client_reply(client, id, &(struct reply){code, buffer_slice(&body)});
    buffer_deinit(&body);
}

/* The client neither sends nor reads any more. */
bool client_is_gone(const struct client *client)
{
    return client->ended && net_stream_hung_up(client->stream);
}
