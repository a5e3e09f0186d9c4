/* Routes an HTTP request: to a static file, to a route of the app's api.lua, or to one of the node's operations. */
#include "base/msgpack/mp.h"
#include "base/uri.h"
#include "protocol/http/json.h"
#include "script/api/api.h"
#include "server/http/connection.h"
#include "server/operations.h"
#include "server/options.h"

struct call {
    struct server *server;
    struct web_connection *connection;
    const struct http_request *http;
    const struct operation *operation; /* the row with the request's path and verb, or null */
    struct slice rest;                 /* what follows the row's path: a name, an id or a number */
};

/* ---- requests for the host ---- */

static enum error_code read_json(const struct call *call, bool for_app, struct buffer *out, struct error *error)
{
    const struct http_request *http = call->http;
    if (budget_check_json(call->server, http->body, error) != ERROR_OK) return error->code;
    struct slice type;
    enum error_code code = http_single_header(http, "content-type", &type, error);
    if (code == ERROR_OK) code = http_check_charset(type, error);
    struct error why;
    if (code != ERROR_OK) return code;
    code = for_app ? json_to_data(http->body, out, &why) : json_to_value(http->body, out, &why);
    return code == ERROR_OK ? code : error_set(error, code, "the body, read as JSON: %.400s", why.text);
}

/* Writes [name, arguments]. The arguments are the body's JSON, or the remaining parameters of the query string. */
static enum error_code write_call(const struct call *call, struct slice arguments, struct buffer *out,
                                  struct error *error)
{
    const char *name = strchr(call->operation->method, '/') + 1;
    enum request_kind kind = call->operation->kind;
    struct slice body = call->http->body;
    struct buffer decoded = {0};
    enum error_code code = uri_percent_decode(call->rest, false, &decoded);
    if (code == ERROR_OK && decoded.size > NAME_MAX_BYTES && *name == 0) code = ERROR_BAD_REQUEST;
    /* The role that an action needs was looked up by its name as it stands in the path. */
    if (kind == REQUEST_ADMIN && *name == 0 && !slice_equal(call->rest, buffer_slice(&decoded)))
        code = ERROR_BAD_REQUEST;
    mp_write_array(out, 2);
    mp_write_string(out, *name == 0 ? buffer_slice(&decoded) : slice_text(name));
    if (code != ERROR_OK && *name != 0) {
        error_set(error, code, "the id is not valid");
    } else if (code != ERROR_OK) {
        error_set(error, code, "the name of the %s is not valid",
                  kind == REQUEST_ADMIN   ? "action"
                  : kind == REQUEST_QUERY ? "query"
                                          : "command");
    } else if (*name != 0 && call->rest.size > 0) { /* /v1/members/ID */
        struct mp_map map = mp_map_begin(out);
        mp_write_string(mp_put(&map, "id"), buffer_slice(&decoded));
    } else if (body.size > 0 && arguments.size > 0) {
        code = error_set(error, ERROR_BAD_REQUEST, "arguments are in the body or in the query string, not in both");
    } else if (body.size > 0) {
        code = read_json(call, kind != REQUEST_ADMIN, out, error);
    } else if (arguments.size > 0) {
        mp_write_raw(out, arguments);
    } else {
        mp_write_array(out, 0); /* an empty table */
    }
    buffer_deinit(&decoded);
    return code;
}

static enum error_code write_session(const struct call *call, struct request *request, struct buffer *out,
                                     struct error *error)
{
    enum session_action action = call->operation->session;
    struct slice json = call->http->body;
    struct buffer value = {0};
    uint64_t acknowledged = 0;
    if (action != SESSION_OPEN && (!options_number(call->rest, &request->session) || request->session == 0))
        return error_set(error, ERROR_BAD_REQUEST, "a session is named by its number");
    bool valid = action != SESSION_RENEW || json.size == 0 ||
                 (json.size <= SMALL_REQUEST_BYTES && json_to_value(json, &value, NULL) == ERROR_OK &&
                  mp_get_u64(buffer_slice(&value), "acknowledged", &acknowledged));
    session_body_write(out, action, acknowledged);
    buffer_deinit(&value);
    if (valid) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "the body is {\"acknowledged\": the newest sequence whose reply, and "
                     "all before it, the client has}, or empty");
}

/* A `wait` that options_take_live has left is a mistake, unless the query declares it. `body` is from write_call. */
static enum error_code check_wait(const struct fsm *fsm, struct slice arguments, struct slice body, struct error *error)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice name, declared, value;
    char text[NAME_MAX_BYTES + 1];
    if (!mp_map_get(arguments, "wait", &value) || !mp_read_array(&reader, &(uint32_t){0}) ||
        !mp_read_string(&reader, &name) || !fsm_has_query(fsm, name) || !slice_to_text(name, text, sizeof text))
        return ERROR_OK;
    if (mp_map_get(fsm_types(fsm), text, &declared) && mp_map_get(declared, "wait", &value)) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "wait is a time with a unit, as in 500ms, 30s or 5m, and is not used "
                     "with live. If the query has an argument named wait, declare it in fsm.arguments");
}

static enum error_code submit(const struct call *call, struct error *error)
{
    const struct http_request *http = call->http;
    struct request request = {.kind = call->operation->kind, .provenance.owner = access_owner(http->access)};
    struct buffer arguments = {0}, body = {0};
    struct live_options live = {0};
    bool is_query = request.kind == REQUEST_QUERY, is_session = request.kind == REQUEST_SESSION;
    enum error_code code = options_read_query(http->query, &request, is_query ? &arguments : NULL, error);
    if (code == ERROR_OK && arguments.size > 0) code = options_take_live(http, &arguments, &live, error);
    if (code == ERROR_OK && request.kind == REQUEST_COMMAND) code = options_read_headers(http, &request, error);
    if (code == ERROR_OK)
        code = is_session ? write_session(call, &request, &body, error)
                          : write_call(call, buffer_slice(&arguments), &body, error);
    request.body = buffer_slice(&body);
    if (code == ERROR_OK) code = connection_may_call(&call->connection->base, &request, error);
    if (code == ERROR_OK && arguments.size > 0)
        code = check_wait(call->server->fsm, buffer_slice(&arguments), request.body, error);
    call->connection->live = code == ERROR_OK && live.asked;
    if (call->connection->live)
        live_begin(&call->connection->base, 0, &request, &live);
    else if (code == ERROR_OK)
        host_submit(call->server->host, web_wait(call->connection), &request);
    buffer_deinit(&arguments);
    buffer_deinit(&body);
    return code;
}

/* ---- requests for this node ---- */

static void report(const struct call *call)
{
    static const char format[] = "text/plain; version=0.0.4; charset=utf-8";
    const struct http_header type = {slice_text("content-type"), slice_text(format)};
    bool is_text = call->operation->report == REPORT_METRICS;
    struct buffer out = {0};
    int status = operation_write_report(call->server, call->operation->report, &out) ? 200 : 503;
    const struct http_response response = {
        status, &type, is_text, is_text ? HTTP_BODY_BYTES : HTTP_BODY_VALUE, buffer_slice(&out), NULL};
    web_send(call->connection, &response);
    buffer_deinit(&out);
}

static enum error_code describe_app(const struct call *call, struct error *error)
{
    struct server *server = call->server;
    if (!server->app.loaded || server->app.load_due)
        return error_set(error, ERROR_UNAVAILABLE, "this node does not have the app yet: try again");
    if (server->app.api_failed)
        return error_set(error, ERROR_SCRIPT,
                         "api.lua does not load on this node, so its routes are not known: see "
                         "the node's log");
    enum error_code code = ERROR_OK;
    if (server->openapi.size == 0)
        code =
            openapi_write(server->fsm, buffer_slice(&server->app.bundle), server->app.outline, &server->openapi, error);
    if (code == ERROR_OK) web_reply(call->connection, &(struct reply){.body = buffer_slice(&server->openapi)});
    return code;
}

static enum error_code browse(const struct call *call, struct error *error)
{
    struct buffer asked = {0};
    if (call->http->query.size > 0)
        return error_set(error, ERROR_BAD_REQUEST, "this path has no parameters: send the options as a JSON body");
    enum error_code code = call->http->body.size > 0 ? read_json(call, false, &asked, error) : ERROR_OK;
    if (code == ERROR_OK) code = browse_state(call->connection, buffer_slice(&asked), error);
    buffer_deinit(&asked);
    return code;
}

static enum error_code serve(const struct call *call, struct error *error)
{
    enum operation_does does = call->operation->does;
    struct request options = {0};
    if (does == OPERATION_SUBMIT) return submit(call, error);
    if (does == OPERATION_STATE) return browse(call, error);
    if (does == OPERATION_OPENAPI) return describe_app(call, error);
    if (does == OPERATION_EVENTS) return subscribers_stream(call->connection, call->http, error);
    bool is_probe = does == OPERATION_REPORT && call->operation->method == NULL; /* accepts any query string */
    if (!is_probe && options_read_query(call->http->query, &options, NULL, error) != ERROR_OK) return error->code;
    if (does == OPERATION_BACKUP) return download_begin(call->connection, &options, error);
    if (does == OPERATION_OVERVIEW)
        call->server->ports.overview(call->server->ports.context, call->connection);
    else
        report(call);
    return ERROR_OK;
}

/* ---- dispatch ---- */

/* Counts the segments of the row's path. A route of the app must have as many fixed segments to take precedence. */
static size_t segments_of(const struct operation *operation)
{
    size_t count = 0;
    for (const char *at = operation != NULL ? operation->path : ""; *at != 0; at++) count += *at == '/' && at[1] != 0;
    return count;
}

/* Answers 405 for a path that exists with other verbs, and names those. */
static void refuse_verb(struct web_connection *connection, const struct operation *operation)
{
    char verbs[64] = "", message[128];
    for (; operation != NULL; operation = operation_next(operation)) {
        size_t size = strlen(verbs);
        snprintf(verbs + size, sizeof verbs - size, "%s%s", size > 0 ? ", " : "", operation->verbs);
    }
    snprintf(message, sizeof message, "this path allows only %s", verbs);
    web_send_error(connection, 405, verbs, server_error(connection->base.server, ERROR_BAD_REQUEST, message));
}

/* `operation` and `rest` are what operation_of_path has returned. */
static void route(struct web_connection *connection, const struct http_request *http, const struct operation *operation,
                  struct slice rest)
{
    struct server *server = connection->base.server;
    const struct operation *asked = operation_with_verb(operation, http->method);
    struct error error;
    bool path_known = false;
    bool needs_roles = server->app.api_loading && asked != NULL &&
                       (asked->does == OPERATION_OPENAPI ||
                        (http->access->role < ROLE_ADMIN && operation_access(asked) == ACCESS_CLIENTS));
    if (needs_roles || outline_serves(server->app.outline, http, segments_of(operation), &path_known)) {
        server->api.serve(server->api.context, connection, http, segments_of(operation));
    } else if (asked != NULL) {
        const struct call call = {server, connection, http, asked, rest};
        if (serve(&call, &error) != ERROR_OK) web_refuse(connection, http, error.code, error.text);
    } else if (operation != NULL) {
        refuse_verb(connection, operation);
    } else if (!server->app.loaded) {
        web_fail(connection, ERROR_UNAVAILABLE, "this node does not have the app yet: try again");
    } else if (path_known) {
        web_send_error(connection, 405, NULL,
                       server_error(server, ERROR_BAD_REQUEST, "this path does not allow this method"));
    } else {
        web_fail(connection, ERROR_NOT_FOUND, "no such path");
    }
}

/* Returns the client's address without port and brackets. An IPv4 client of an IPv6 socket ("::ffff:127.0.0.1") is
 * shown as IPv4. */
static struct slice address_of(const struct web_connection *connection)
{
    static const char mapped[] = "::ffff:";
    const char *name = net_stream_name(connection->base.stream), *port = strrchr(name, ':');
    size_t size = port != NULL ? (size_t)(port - name) : strlen(name);
    if (name[0] == '[') {
        name++;
        size -= 2;
    }
    size_t skipped = strncmp(name, mapped, sizeof mapped - 1) == 0 && strchr(name, '.') != NULL ? sizeof mapped - 1 : 0;
    return slice_of(name + skipped, size - skipped);
}

/* Answers what a browser asks before it sends a request of another origin (CORS preflight in the Fetch standard).
 * Returns false for any other request. */
static bool answer_preflight(struct web_connection *connection, const struct http_request *http)
{
    struct slice method;
    if (connection->origin == NULL || !slice_equal(http->method, slice_text("OPTIONS")) ||
        http_single_header(http, "access-control-request-method", &method, NULL) != ERROR_OK || method.size == 0)
        return false;
    const struct http_header headers[] = {
        {slice_text("access-control-allow-methods"), slice_text("GET, HEAD, POST, PUT, PATCH, DELETE")},
        {slice_text("access-control-allow-headers"),
         slice_text("authorization, content-type, idempotency-key, moonclave-session, moonclave-sequence, "
                    "last-event-id")},
        {slice_text("access-control-max-age"), slice_text("600")},
    };
    web_send(connection, &(struct http_response){.status = 204, .headers = headers, .header_count = 3});
    return true;
}

static enum error_code admit(struct web_connection *connection, const struct http_request *http,
                             const struct operation *operation, struct error *error)
{
    const struct operation *asked = operation_with_verb(operation, http->method);
    /* The app's own routes need the role that their verb suggests. */
    enum role needed = slice_is_listed(http->method, "GET, HEAD") ? ROLE_READ : ROLE_WRITE;
    if (asked != NULL) needed = asked->role;
    if (operation == NULL && outline_is_public(connection->base.server->app.outline)) needed = ROLE_ANYBODY;
    if (web_identify(connection, http, error) != ERROR_OK) return error->code;
    return connection_admit(&connection->base, operation, needed, http->path, error);
}

void web_dispatch(struct web_connection *connection, const struct http_request *request)
{
    struct server *server = connection->base.server;
    struct http_request http = *request;
    struct slice rest;
    struct error error;
    const struct operation *operation = operation_of_path(http.path, &rest);
    http.address = address_of(connection);
    http.access = &connection->base.principal.access;
    connection->route = operation_route(operation);
    connection->origin = auth_origin(server, &http);
    if (answer_preflight(connection, &http) || (operation == NULL && static_serve(connection, &http))) return;
    if (operation == NULL && server->app.api_loading)
        server->api.serve(server->api.context, connection, &http, 0); /* waits for the new routes */
    else if (admit(connection, &http, operation, &error) == ERROR_OK)
        route(connection, &http, operation, rest);
    else if (error.code == ERROR_OVERLOADED && !live_is_stream(&http)) /* the limit on clients, not on requests */
        web_send_error(connection, 503, NULL, server_error(server, error.code, error.text));
    else
        web_refuse(connection, &http, error.code, error.text);
}
