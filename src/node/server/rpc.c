/*
 * msgpack-RPC, the unstable protocol of Moonclave's own tools. Requests are pipelined, and answered
 * in any order: the message id tells which one. Stock libraries can call a node too, as in
 * examples/clients, but must add failover and retries (guide/http.md).
 *
 * The methods are the rows of operations.c, and NAME: the app's command of that name, or else its
 * query. options.h describes their params. A method does the same as the HTTP route of its row, but
 * a retry must encode its arguments as the same bytes, with map keys in the same order, or it gets
 * idempotency_conflict. Keys are strings or integers (host/requests/collisions.c). These methods
 * have no route, or special params or responses:
 *
 *   session/renew    params [{"session": n}], which may also have "acknowledged": n
 *   session/close    params [{"session": n}]
 *   live/NAME        long-polls one query (replicated/request/request.h); its options also have
 *                    "after": a tag, and "wait": seconds
 *   backup/open      opens a backup of this node's state, one per connection: {"bytes", "checksum",
 *                    "index"}. The argument {"tables": false} leaves out the rows of SQL tables.
 *                    "level_max" is the highest level that the client can read
 *   backup/history   opens the node's history instead: {"chain", "index", "last", "meta", "size",
 *                    "state_hash"}
 *   backup/read      the next bytes of either; the empty string at the end. The argument
 *                    {"bytes": n} asks for up to 2 MiB, which the node may not grant
 *   backup/log       params [{"from": index}]: a string of committed entries (raft/types/entry.h);
 *                    it may be empty
 *   backup/archived  params [a report of an archiver (server.h)]; {"committed": index, "leads"}.
 *                    With {"hash_index": n}, also the "state_hash" at a "hash_index" of at most n
 *   state/import     a command whose arguments are those of replicated/fsm/features/import.c
 *   app/http         params [the bytes of an HTTP request]: the bytes of its response. The request
 *                    has only the rights that its own headers prove
 *   app/bundles      the packed files of the running and the previous app, the index and time of
 *                    the last deploy, and the record that `moonclave deploy` has stored
 *   app/samples      this node's sample of recent queries, for the dry run of a deploy
 *   log/commands     the most recent commands, for the same purpose
 *   policy/view      the leader's view for the membership policy, for the same purpose
 *   cluster/log      the recent log lines of all members, for `moonclave log`
 *   auth             params [token]: for clients without TLS, where the node has a secret. The
 *                    token can be read on the network
 *   cluster/expect   params [cluster id]: later requests get id_mismatch, with the node's own
 *                    "cluster", unless it belongs to that cluster. Send it first, because an
 *                    address from `members` may lead to another cluster on the client's network
 *   secret/NAME      true if this node has that one of api.secrets, or else false. No client gets a
 *                    value
 *   console/eval     a stale query that runs Lua, over the node's unix socket only. Its argument is
 *                    the request of lua/moonclave/node/console.lua
 *
 * An error is the same map as in every protocol: {"code", "message", ...}. The app's own rejections
 * also have "rejected": true unless the app sets that field, because their codes may have the names
 * of ours. (HTTP has its status for that.)
 *
 * A token mct1.ROLE.NAME.EXPIRY.KEY that was made from the node's first secret can also encrypt the
 * connection, as a pre-shared key of TLS:
 *
 *   openssl s_client -connect HOST:PORT -tls1_3 -psk KEY -psk_identity ROLE.NAME.EXPIRY
 *
 * A client is not read while IN_FLIGHT_MAX of its requests wait, or while its requests or responses
 * exceed the limit of a connection (client_memory.h). Nor is it read while its next request needs
 * the roles of an api.lua that is loading.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/request/import.h"
#include "node/protocol/wire/rpc.h"
#include "node/server/app_secrets.h"
#include "node/server/connections.h"
#include "node/server/operations.h"
#include "node/server/options.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#define IN_FLIGHT_MAX 8192
/* The size limit for a message, and for unsent responses, until a client has authenticated. */
#define ANONYMOUS_BYTES_MAX 4096
#define NO_RESPONSE         UINT64_MAX /* the id of a notification */

struct rpc_client {
    struct connection base;
    struct rpc_parser parser;
    struct backup *backup; /* null: none is open */
    uint64_t backup_id;    /* of the last message about the backup */
    uint64_t cluster;      /* the id of the cluster that the client expects; 0: any */
    bool has_evaluated;    /* the client has called console/eval */
    bool paused;           /* the client is not read for now */
    bool failed;           /* its input is discarded, and it is closed after its last response */
};

/* ---- responses ---- */

/* Adds "rejected": true, unless the app's error has a key of that name. */
static void write_rejection(struct buffer *out, uint32_t id, struct slice body)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice own;
    struct buffer flagged = {0};
    uint32_t count;
    if (mp_map_get(body, "rejected", &own) || !mp_read_map(&reader, &count)) {
        rpc_write_error(out, id, body);
        return;
    }
    mp_write_map(&flagged, count + 1);
    mp_write_raw(&flagged, mp_rest(&reader));
    mp_write_text(&flagged, "rejected");
    mp_write_boolean(&flagged, true);
    rpc_write_error(out, id, buffer_slice(&flagged));
    buffer_deinit(&flagged);
}

static void send_reply(void *context, uint64_t id, const struct reply *reply)
{
    struct rpc_client *client = context;
    if (reply->code == ERROR_OVERLOADED) connection_note_error(&client->base, reply->body);

    if (id != NO_RESPONSE) {
        assert(id <= UINT32_MAX);
        struct buffer *out = net_stream_output(client->base.stream);
        if (reply->code == ERROR_OK && reply->body.size < LARGE_RESULT_BYTES) {
            rpc_write_result(out, (uint32_t)id, reply->body);
        } else if (reply->code == ERROR_OK) {
            /* The result comes last in the message, so it is appended separately. */
            rpc_write_result(out, (uint32_t)id, (struct slice){0});
            bodies_send(&client->base, reply->body);
        } else if (reply->code == ERROR_REJECTED) {
            write_rejection(out, (uint32_t)id, reply->body);
        } else {
            rpc_write_error(out, (uint32_t)id, reply->body);
        }
    }

    if (client->base.pending.count == 0) ranking_update(&client->base);
    if (client->paused || client->failed || client->base.ended) connection_wake(client);
}

static void send_error(struct rpc_client *client, uint64_t id, enum error_code code,
                       const char *message)
{
    send_reply(client, id, server_error(client->base.server, code, message));
}

/* Answers with the content of `body`, and frees that. Always returns OK. */
static enum error_code send_buffer(struct rpc_client *client, uint64_t id, enum error_code code,
                                   struct buffer *body)
{
    send_reply(client, id, &(struct reply){code, .body = buffer_slice(body)});
    buffer_deinit(body);
    return ERROR_OK;
}

static enum error_code send_nil(struct rpc_client *client, uint64_t id)
{
    send_reply(client, id, &(struct reply){ERROR_OK, .body = slice_text("\xc0")});
    return ERROR_OK;
}

/* ---- requests for the host ---- */

/* Finds out whether the name is a command or a query of the app. */
static enum error_code find_function(const struct server *server, struct slice name,
                                     enum request_kind *kind, struct error *error)
{
    if (!server->app.loaded)
        return error_set(error, ERROR_UNAVAILABLE, "%s", server_why_no_app(server));
    *kind = fsm_has_command(server->fsm, name) ? REQUEST_COMMAND : REQUEST_QUERY;
    if (*kind == REQUEST_COMMAND || fsm_has_query(server->fsm, name)) return ERROR_OK;
    return error_set(error, ERROR_NO_SUCH_COMMAND, "the app has no command or query \"%.*s\"",
                     (int)(name.size < 64 ? name.size : 64), (const char *)name.data);
}

/* Writes the body of a request about a session. Returns false if the session is missing, or if it
 * or `acknowledged` is not a number. */
static bool write_session(enum session_action action, struct slice arguments,
                          struct request *request, struct buffer *out)
{
    struct slice value;
    uint64_t acknowledged = 0;
    bool valid = action == SESSION_OPEN || mp_get_u64(arguments, "session", &request->session);
    if (action == SESSION_RENEW && mp_map_get(arguments, "acknowledged", &value))
        valid = valid && mp_get_u64(arguments, "acknowledged", &acknowledged);
    session_body_write(out, action, acknowledged);
    return valid;
}

static void answered(const struct pending *pending, const struct reply *reply)
{
    struct rpc_client *client = pending->owner;
    struct server_metrics *metrics = &client->base.server->metrics;
    const uint64_t took_us = net_now_us() - pending->began_us;
    histogram_observe(&metrics->rpc[pending->route], took_us);
    if (pending->route == METRICS_QUERY) reply = client_memory_check_result(&client->base, reply);
    if (pending->route == METRICS_COMMAND || pending->route == METRICS_QUERY) {
        metrics->traffic.requests++;
        metrics->traffic.errors += reply->code != ERROR_OK && error_http_status(reply->code) >= 500;
        histogram_observe(&metrics->traffic.latency, took_us);
    }
    send_reply(client, pending->id, reply);
}

/* `operation` is null where the method is the name of a command or query. */
static enum error_code submit(struct rpc_client *client, uint64_t id,
                              const struct operation *operation, struct slice name,
                              struct slice params, struct error *error)
{
    struct server *server = client->base.server;
    struct request request = {.kind = operation != NULL ? operation->kind : REQUEST_COMMAND};
    struct buffer *body = &server->scratch;
    struct slice arguments;
    struct live_options how = {0};

    enum error_code code =
        operation == NULL ? find_function(server, name, &request.kind, error) : ERROR_OK;
    if (code == ERROR_OK) code = options_read_params(params, &arguments, &request, &how, error);
    if (code != ERROR_OK) return code;

    buffer_clear(body);
    if (operation != NULL && operation->does == OPERATION_IMPORT) {
        buffer_append_text(body, IMPORT_HEAD);
        mp_write_raw(body, arguments);
    } else if (operation != NULL && operation->does == OPERATION_EVAL) {
        assert(client->base.principal.local); /* Only the unix socket may run Lua. */
        /* It must run on this node, also without a leader. */
        request.consistency = CONSISTENCY_STALE;
        request.inspects = true;
        client->has_evaluated = true;
        buffer_append_text(body, FSM_CONSOLE_HEAD);
        mp_write_raw(body, arguments);
    } else if (request.kind != REQUEST_SESSION) {
        mp_write_array(body, 2);
        mp_write_string(body, name);
        mp_write_raw(body, arguments);
    } else if (!write_session(operation->session, arguments, &request, body)) {
        return error_set(error, ERROR_BAD_REQUEST, "params are [{\"session\": its number}]");
    }

    request.provenance.owner = access_owner(&client->base.principal.access);
    request.client = client->base.client;
    bool live = request.kind == REQUEST_LIVE;
    if (live) request.kind = REQUEST_QUERY;
    if (connection_prepare_call(&client->base, &request, body, error) != ERROR_OK)
        return error->code;

    if (live) {
        live_begin(&client->base, id, &request, &how);
    } else {
        const struct pending pending = {answered,
                                        client,
                                        id,
                                        NULL,
                                        net_now_us(),
                                        .route = metrics_route_of(request.kind),
                                        .readmit = connection_readmit};
        pending_submit(server, &client->base.pending, pending, &request);
    }
    return ERROR_OK;
}

/* ---- requests for this node ---- */

/* Reads params of the form [string]. */
static bool read_one_string(struct slice params, struct slice *string)
{
    struct mp_reader reader = mp_reader_of(params);
    uint32_t count;
    return mp_read_array(&reader, &count) && count == 1 && mp_read_string(&reader, string);
}

static enum error_code report(struct rpc_client *client, uint64_t id,
                              const struct operation *operation, struct slice name)
{
    struct buffer out = {0};
    struct server *server = client->base.server;
    const char *change;
    if (operation->does != OPERATION_SECRET)
        operation_write_report(server, operation->report, client->base.principal.access.role, &out);
    else if (app_secret_read(server, name, &server->scratch, &change) != APP_SECRET_FOUND)
        mp_write_boolean(&out, false);
    else if (change != NULL)
        mp_write_text(&out, change);
    else
        mp_write_boolean(&out, true);
    return send_buffer(client, id, ERROR_OK, &out);
}

static enum error_code ask_members(struct rpc_client *client, uint64_t id,
                                   const struct operation *operation)
{
    struct server *server = client->base.server;
    const struct pending pending = {answered, client,       id,
                                    NULL,     net_now_us(), .route = METRICS_NODE};
    const uint64_t request_id = pending_add(server, &client->base.pending, pending);
    if (operation->does == OPERATION_GATHER)
        server->ports.gather(server->ports.context, operation->method, request_id);
    else
        server->ports.overview(server->ports.context, request_id);
    return ERROR_OK;
}

static enum error_code browse(struct rpc_client *client, uint64_t id, struct slice params,
                              struct error *error)
{
    struct buffer out = {0};
    struct slice asked;
    enum error_code code = options_read_params(params, &asked, &(struct request){0}, NULL, error);
    if (code == ERROR_OK) code = browse_state(client->base.server, asked, &out, error);
    if (code == ERROR_OK)
        send_reply(client, id, &(struct reply){ERROR_OK, .body = buffer_slice(&out)});
    buffer_deinit(&out);
    return code;
}

static void backup_answered(void *context, const struct reply *reply)
{
    struct rpc_client *client = context;
    send_reply(client, client->backup_id, reply);
}

static enum error_code call_backup(struct rpc_client *client, uint64_t id,
                                   const struct operation *operation, struct slice params,
                                   struct error *error)
{
    const struct server_ports *ports = &client->base.server->ports;
    bool opens = operation->does != OPERATION_BACKUP_READ,
         history = operation->does == OPERATION_HISTORY;
    struct request options = {0};
    struct slice arguments;

    if (ports->backup_is_busy(client->backup))
        return error_set(error, ERROR_BAD_REQUEST, "a backup is read one request at a time");
    if (!opens && client->backup == NULL)
        return error_set(error, ERROR_BAD_REQUEST,
                         "no backup is open on this connection: call backup/open first");

    enum error_code code = options_read_params(params, &arguments, &options, NULL, error);
    if (code != ERROR_OK) return code;
    uint64_t first = 0;
    if (operation->does == OPERATION_LOG && (!mp_get_u64(arguments, "from", &first) || first == 0))
        return error_set(error, ERROR_BAD_REQUEST,
                         "params are [{\"from\": the index of an entry}]");

    client->backup_id = id;
    if (!opens) {
        const uint64_t max = client_memory_pause_bytes(client->base.server);
        uint64_t wanted = 0;
        mp_get_u64(arguments, "bytes", &wanted);
        ports->backup_next(client->backup, wanted < max ? wanted : max);
        return ERROR_OK;
    }

    options.body = arguments;
    ports->backup_end(client->backup);
    client->backup = first > 0 ? ports->backup_log(ports->context, first, backup_answered, client)
                               : ports->backup_begin(ports->context, history ? NULL : &options,
                                                     backup_answered, client, error);
    return client->backup != NULL ? ERROR_OK : error->code;
}

/* A report without an index records nothing, and only asks for the commit index. */
static enum error_code note_archived(struct rpc_client *client, uint64_t id, struct slice params,
                                     struct error *error)
{
    const struct server *server = client->base.server;
    struct slice report;
    struct buffer out = {0};
    if (options_read_params(params, &report, &(struct request){0}, NULL, error) != ERROR_OK)
        return error->code;

    uint64_t index, hash;
    server->ports.backup_archived(server->ports.context, report);

    struct mp_map map = mp_map_begin(&out);
    mp_put_u64(&map, "committed", host_committed(server->host));
    mp_put_boolean(&map, "leads", host_is_leader(server->host));
    if (mp_get_u64(report, "hash_index", &index) && host_hash_up_to(server->host, &index, &hash)) {
        mp_put_u64(&map, "hash_index", index);
        mp_put_hex(&map, "state_hash", hash);
    }
    return send_buffer(client, id, ERROR_OK, &out);
}

static enum error_code authenticate(struct rpc_client *client, uint64_t id, struct slice params,
                                    struct error *error)
{
    struct slice token;
    if (!read_one_string(params, &token))
        return error_set(error, ERROR_BAD_REQUEST, "params are [token]");
    if (auth_identify_token(client->base.server, &client->base.principal, token, error) ==
        ERROR_OK) {
        connection_identified(&client->base);
        return send_nil(client, id);
    }
    connection_identified(&client->base); /* it is anonymous now */
    connection_deny(&client->base, slice_text("auth"));
    return error->code;
}

/* ---- the cluster that the client expects ---- */

static enum error_code expect_cluster(struct rpc_client *client, uint64_t id, struct slice params,
                                      struct error *error)
{
    struct slice given;
    char digits[17] = "";
    if (read_one_string(params, &given) && given.size == 16) memcpy(digits, given.data, given.size);
    if (strspn(digits, "0123456789abcdef") != 16)
        return error_set(error, ERROR_BAD_REQUEST,
                         "params are [the cluster's id], which has 16 hexadecimal digits");
    client->cluster = strtoull(digits, NULL, 16);
    return send_nil(client, id);
}

/* Returns true if the request must be rejected because the client expects another cluster. An
 * uninitialized node may report about itself. It must not keep requests, because it may yet join
 * another cluster. */
static bool is_wrong_cluster(const struct rpc_client *client, const struct operation *operation)
{
    if (client->cluster == 0 || connection_is_anonymous(&client->base)) return false;
    uint64_t own = host_cluster(client->base.server->host);
    enum operation_does does = operation != NULL ? operation->does : OPERATION_SUBMIT;
    if (own == client->cluster || does == OPERATION_AUTH || does == OPERATION_EXPECT) return false;
    return own != 0 || does == OPERATION_SUBMIT || does == OPERATION_IMPORT ||
           does == OPERATION_BACKUP || does == OPERATION_TUNNEL;
}

/* The field `cluster` tells this error from others with the same code. */
static enum error_code reject_wrong_cluster(struct rpc_client *client, uint64_t id)
{
    uint64_t own = host_cluster(client->base.server->host);
    char text[128] = "the node at this address does not belong to a cluster yet";
    struct buffer body = {0};
    if (own != 0)
        snprintf(text, sizeof text,
                 "the node at this address belongs to cluster %016" PRIx64 ", not to %016" PRIx64,
                 own, client->cluster);
    struct mp_map map = mp_map_begin(&body);
    mp_put_hex(&map, "cluster", own);
    mp_put_text(&map, "code", error_name(ERROR_ID_MISMATCH));
    mp_put_text(&map, "message", text);
    return send_buffer(client, id, ERROR_ID_MISMATCH, &body);
}

/* ---- dispatch ---- */

static enum error_code serve(struct rpc_client *client, uint64_t id,
                             const struct rpc_message *message, struct error *error)
{
    struct slice name = message->method, params = message->params;
    const struct operation *operation = operation_of_method(message->method, &name);
    assert(client->base.pending.count < IN_FLIGHT_MAX);
    if (is_wrong_cluster(client, operation)) return reject_wrong_cluster(client, id);

    /* This port serves only tokens. connection_may_call applies api.access to commands and queries.
     */
    bool has_rule = operation == NULL ||
                    (operation_calls_app(operation) && !connection_is_anonymous(&client->base));
    enum role needed = has_rule ? ROLE_READ : operation->role;
    enum error_code code =
        connection_admit(&client->base, operation, needed, false, message->method, error);
    if (code != ERROR_OK) return code;

    switch (operation != NULL ? operation->does : OPERATION_SUBMIT) {
    case OPERATION_SECRET:
    case OPERATION_REPORT: return report(client, id, operation, name);
    case OPERATION_BACKUP:
    case OPERATION_HISTORY:
    case OPERATION_LOG:
    case OPERATION_BACKUP_READ: return call_backup(client, id, operation, params, error);
    case OPERATION_OVERVIEW:
    case OPERATION_GATHER: return ask_members(client, id, operation);
    case OPERATION_ARCHIVED: return note_archived(client, id, params, error);
    case OPERATION_STATE: return browse(client, id, params, error);
    case OPERATION_EVENTS: return subscribers_poll(&client->base, id, params, error);
    case OPERATION_TUNNEL:
        return read_one_string(params, &params)
                   ? tunnel_begin(&client->base, id, params, error)
                   : error_set(error, ERROR_BAD_REQUEST,
                               "params are [the bytes of an HTTP request]");
    case OPERATION_AUTH: return authenticate(client, id, params, error);
    case OPERATION_EXPECT: return expect_cluster(client, id, params, error);
    default: return submit(client, id, operation, name, params, error);
    }
}

/* ---- input ---- */

/* Answers the unacceptable message at the start of the input, if its id has arrived. Returns false
 * if it is neither a request with an id nor a notification. */
static bool reject_message(struct rpc_client *client, enum error_code code, const char *why)
{
    struct mp_reader reader = mp_reader_of(net_stream_input(client->base.stream));
    uint32_t count;
    uint64_t type, id;
    if (!mp_read_array(&reader, &count) || !mp_read_u64(&reader, &type)) return false;
    if (type != RPC_REQUEST || !mp_read_u64(&reader, &id) || id > UINT32_MAX)
        return type == RPC_NOTIFICATION;
    send_error(client, id, connection_is_anonymous(&client->base) ? ERROR_UNAUTHORIZED : code, why);
    return true;
}

/* Returns true if the client has too many unread responses. The stream's `drained` event then
 * follows. */
static bool is_backlogged(struct connection *connection)
{
    size_t max = connection_is_anonymous(connection)
                     ? ANONYMOUS_BYTES_MAX
                     : client_memory_pause_bytes(connection->server);
    if (net_stream_queued(connection->stream) <= max) return false;
    client_memory_log_pause(connection);
    net_stream_want_drained(connection->stream);
    return true;
}

/* The next response, or the stream's `drained` event, resumes a client that must pause. */
static bool must_pause(struct connection *connection)
{
    return connection->pending.count >= IN_FLIGHT_MAX ||
           connection->pending.bytes > client_memory_pause_bytes(connection->server) ||
           is_backlogged(connection);
}

static bool waits_for_roles(const struct rpc_client *client, struct slice method)
{
    const struct server *server = client->base.server;
    return server->app.api_loading && server->caught_up &&
           !connection_is_anonymous(&client->base) &&
           client->base.principal.access.role < ROLE_ADMIN &&
           operation_access(operation_of_method(method, &(struct slice){0})) == ACCESS_CLIENTS;
}

/* A client that has stopped sending still gets its responses. But if the REPL has closed its
 * socket, as it does at Ctrl-C, the Lua that it has sent must stop. */
static bool waits_for_responses(const struct rpc_client *client)
{
    const struct connection *connection = &client->base;
    if (client->has_evaluated && net_stream_hung_up(connection->stream)) return false;
    return connection->pending.count > 0 ||
           connection->server->ports.backup_is_busy(client->backup);
}

static void pump(void *context)
{
    struct rpc_client *client = context;
    struct connection *connection = &client->base;
    struct server *server = connection->server;
    struct rpc_message message;
    struct error error;

    while (!client->failed && !(client->paused = must_pause(connection))) {
        size_t size;
        bool anonymous = connection_is_anonymous(connection);
        struct mp_limits limits =
            rpc_limits(anonymous ? ANONYMOUS_BYTES_MAX : server->settings->frame_bytes_max);
        limits.bytes_note = anonymous ? " (before `auth`)"
                                      : " (frame_bytes_max). Send the data in several requests";

        struct slice input = net_stream_input(connection->stream);
        enum error_code code = rpc_next(&client->parser, input, &limits, &message, &size, &error);
        if (code == ERROR_OK && size > 0 && message.type == RPC_RESPONSE)
            code = error_set(&error, ERROR_BAD_REQUEST,
                             "rpc: a client sends requests, this is a response");
        if (code == ERROR_OK && size == 0)
            code = client_memory_check_request(connection, input.size, &error);

        /* A message whose end is known is answered and skipped. After malformed bytes, the
         * connection stays open only until the earlier calls are answered. */
        if (code != ERROR_OK) {
            client->failed = !reject_message(client, code, error.text) || size == 0;
            if (net_may_log(server->net, &server->bad_client, NULL))
                log_write(LOG_LEVEL_WARN, "rpc", "%s a client, %s: %s",
                          client->failed ? "closed" : "rejected a call of",
                          net_stream_name(connection->stream), error.text);
        } else {
            if (size == 0 || (client->paused = waits_for_roles(client, message.method))) break;
            uint64_t id = message.type == RPC_NOTIFICATION ? NO_RESPONSE : message.id;
            if (serve(client, id, &message, &error) != ERROR_OK)
                send_error(client, id, error.code, error.text);
        }

        net_stream_consume(connection->stream, size);
        if (!client->failed && (client->paused = connection_ends_turn(connection, false))) break;
    }

    if (client->failed)
        net_stream_consume(connection->stream, net_stream_input(connection->stream).size);
    net_stream_await_input(connection->stream,
                           !client->paused && net_stream_input(connection->stream).size > 0);

    if (client->paused)
        net_stream_pause(connection->stream);
    else if ((connection->ended || client->failed) && !waits_for_responses(client))
        connection_finish(connection);
    else
        net_stream_resume(connection->stream);
}

/* ---- connections ---- */

static bool is_busy(const void *context)
{
    const struct rpc_client *client = context;
    return client->base.pending.count > 0 || client->backup != NULL;
}

static void close_client(void *context)
{
    struct rpc_client *client = context;
    connection_deinit(&client->base);
    client->base.server->ports.backup_end(client->backup);
    memory_free(client);
}

static const struct connection_type rpc_type = {
    .size = sizeof(struct rpc_client),
    .events = {pump, connection_ended, connection_wake, connection_broken},
    .is_busy = is_busy,
    .close = close_client,
    .reply = send_reply,
};

void rpc_accept(struct server *server, struct net_stream *stream, enum server_protocol protocol)
{
    struct rpc_client *client = connection_new(server, &rpc_type, stream, protocol);
    if (client != NULL) pump(client);
}
