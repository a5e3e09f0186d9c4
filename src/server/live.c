/*
 * Live queries of clients: one answer over HTTP or msgpack-RPC, or a stream of server-sent events.
 *
 * The host does the waiting (host/requests/live.c). This file checks the client's rights before every result.
 *
 * A stream asks for the next result only when the last one has been sent. So a client that does not read holds one
 * result in memory, and then gets the newest. All clients share one copy of a large result (answers.c).
 *
 * EventSource reconnects when a stream ends, but gives up for good at any status other than 200. So a transient problem
 * is reported in a comment.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "protocol/http/json.h"
#include "server/http/connection.h"
#include "server/operations.h"
#include "server/options.h"

#define COMMENT_MS  50000 /* many proxies close a stream that is quiet for a minute */
#define WITHHELD_MS 50    /* between checks whether api.lua is loaded */
#define FAILURES_MAX \
    3 /* after this many failures in a row the stream ends, so that the client can try another node \
       */

struct live_query {
    struct connection *connection;
    uint64_t id;          /* of the RPC message */
    struct request query; /* the bytes of its body follow this struct */
    struct live_options how;
    struct deferred deferred;
    uint64_t asked_ms, request_id; /* request_id 0: no request is pending */
    unsigned failures;
    char withheld[LIVE_TAG_MAX]; /* the tag of a result that must wait until the app's roles are known; or empty */
    bool begun;                  /* the head of the stream is written */
    bool waits;                  /* the host has not answered yet */
};

static void answered(const struct pending *pending, const struct reply *reply);

static void live_free(void *context)
{
    struct live_query *live = context;
    net_cancel_deferred(live->connection->server->net, &live->deferred);
    budget_add_live(live->connection, -(int64_t)live->query.body.size);
    memory_free(live);
}

/* A long poll always has a pending request, which frees it when the connection ends. A stream is freed as the source of
 * the connection's answer. */
static void add_pending(struct live_query *live)
{
    const struct pending pending = {answered, live, .cancel = live->how.streams ? NULL : live_free};
    live->request_id = pending_add(live->connection->server, &live->connection->pending, pending);
}

static struct web_connection *web_of(const struct live_query *live)
{
    return (struct web_connection *)live->connection;
}

static void submit(void *context)
{
    struct live_query *live = context;
    struct server *server = live->connection->server;
    struct request request = live->query;
    /* The first result of a stream, and the first after a failure, are sent without waiting for a change. */
    uint64_t stream_ms = live->begun && live->failures == 0 ? COMMENT_MS : 0;
    buffer_clear(&server->scratch);
    buffer_append_slice(&server->scratch, request.body);
    if (live->withheld[0] != 0) /* the answer will be dropped: the request only serves as a timer */
        live_body_end(&server->scratch, slice_text(live->withheld), WITHHELD_MS);
    else
        live_body_end(&server->scratch, slice_text(live->how.after), live->how.streams ? stream_ms : live->how.wait_ms);
    request.kind = REQUEST_LIVE;
    request.body = buffer_slice(&server->scratch);
    live->waits = true;
    live->asked_ms = net_turn_ms(server->net);
    if (live->request_id == 0) add_pending(live);
    host_submit(server->host, live->request_id, &request);
}

/* ---- streams ---- */

static void wanted(void *context)
{
    struct live_query *live = context;
    if (!live->waits) net_defer(live->connection->server->net, &live->deferred);
}

static void begin_stream(struct live_query *live)
{
    if (!live->begun) web_begin_events(web_of(live));
    live->begun = true;
}

static bool is_transient(enum error_code code)
{
    return code == ERROR_OVERLOADED || error_http_status(code) >= 500;
}

void live_write_json(struct buffer *out, const char *before, struct slice value)
{
    buffer_append_text(out, before);
    if (json_from_value(value, out, NULL) != ERROR_OK) buffer_append_text(out, "null");
    buffer_append_text(out, "\n\n");
}

static void make_event(struct live_event *event, struct slice reply)
{
    struct slice value;
    buffer_clear(&event->reply);
    buffer_append_slice(&event->reply, reply);
    reply = buffer_slice(&event->reply);
    if (!mp_get_text(reply, "tag", event->tag, sizeof event->tag)) event->tag[0] = 0;
    buffer_clear(&event->text);
    event->value = (struct slice){0};
    bool failed = mp_map_get(reply, "error", &value);
    if (!failed && !mp_map_get(reply, "result", &value)) {
        buffer_append_text(&event->text, ":\n\n");
        return;
    }
    bool refused = json_has_too_many_floats(value);
    buffer_append_format(&event->text, "id: %s\n%sdata: ", event->tag, failed || refused ? "event: failed\n" : "");
    if (refused)
        buffer_append_text(&event->text, "{\"code\":\"internal\",\"message\":\"" JSON_FLOATS_TEXT "\"}\n\n");
    else if (value.size >= HOST_LARGE_RESULT_BYTES)
        event->value = value;
    else
        live_write_json(&event->text, "", value);
}

/* All streams of a query get the same reply in a row, so its text is made once. */
static void stream_result(struct live_query *live, struct slice reply)
{
    struct server *server = live->connection->server;
    struct live_event *event = &server->live_event;
    if (!slice_equal(reply, buffer_slice(&event->reply))) make_event(event, reply);
    memcpy(live->how.after, event->tag, sizeof event->tag);
    live->failures = 0;
    web_write(web_of(live), buffer_slice(&event->text), false);
    if (event->value.size == 0) return;
    struct net_shared *json = answers_share(server, ANSWER_JSON, event->value);
    if (json != NULL) net_stream_send_shared(live->connection->stream, json);
    web_write(web_of(live), slice_text(json != NULL ? "\n\n" : "null\n\n"), false);
}

/* Sends the error. The stream goes on only if the host has waited, because a prompt refusal would be repeated without a
 * pause. */
static void stream_failure(struct live_query *live, const struct reply *reply)
{
    const struct server *server = live->connection->server;
    struct net_stream *stream = live->connection->stream;
    bool waited = (reply->code == ERROR_UNAVAILABLE || reply->code == ERROR_TIMEOUT) && !server->stopping &&
                  net_turn_ms(server->net) > live->asked_ms;
    live_write_json(net_stream_output(stream), is_transient(reply->code) ? ": " : "event: failed\ndata: ", reply->body);
    net_stream_want_drained(stream);
    if (!waited || ++live->failures == FAILURES_MAX) connection_finish(live->connection);
}

bool live_is_stream(const struct http_request *http)
{
    struct live_options how = {0};
    struct buffer arguments = {0};
    const struct operation *operation = operation_of_path(http->path, &(struct slice){0});
    if (operation != NULL && operation->kind == REQUEST_QUERY &&
        options_read_query(http->query, &(struct request){0}, &arguments, NULL) == ERROR_OK)
        (void)options_take_live(http, &arguments, &how, NULL);
    buffer_deinit(&arguments);
    return how.streams;
}

void web_refuse(struct web_connection *connection, const struct http_request *http, enum error_code code,
                const char *message)
{
    if (!is_transient(code) || !live_is_stream(http)) {
        web_fail(connection, code, message);
        return;
    }
    web_begin_events(connection);
    live_write_json(net_stream_output(connection->base.stream), ": ",
                    server_error(connection->base.server, code, message)->body);
    connection_finish(&connection->base);
}

/* ---- streams and long polls ---- */

void live_begin(struct connection *connection, uint64_t id, const struct request *query, const struct live_options *how)
{
    struct live_query *live = memory_alloc(sizeof *live + query->body.size);
    *live = (struct live_query){connection, id, *query, *how, .deferred = {.run = submit, .context = live}};
    live->query.body.data = memcpy(live + 1, query->body.data, query->body.size);
    budget_add_live(connection, (int64_t)query->body.size);
    if (how->streams) web_of(live)->source = (struct web_source){wanted, live_free, live};
    if (how->streams && !host_ready(connection->server->host)) begin_stream(live);
    submit(live);
}

static void pass_on(struct live_query *live, const struct reply *reply)
{
    if (live->how.streams && (live->begun || reply->code == ERROR_OK || is_transient(reply->code))) {
        begin_stream(live);
        if (reply->code == ERROR_OK)
            stream_result(live, reply->body);
        else
            stream_failure(live, reply);
        return;
    }
    struct connection *connection = live->connection;
    uint64_t id = live->id;
    live_free(live); /* first, because the answer may free the connection */
    connection->type->reply(connection, id, reply);
}

/* After a deploy, results wait until api.lua is loaded. Returns true if the reply is dropped, and the query is
 * submitted again. */
static bool withhold(struct live_query *live, struct slice reply, bool loading)
{
    if (!loading && live->withheld[0] == 0) return false;
    live->how.wait_ms = 0; /* a long poll has had its wait */
    if (!live->how.streams) add_pending(live);
    if (!loading || !mp_get_text(reply, "tag", live->withheld, sizeof live->withheld)) live->withheld[0] = 0;
    wanted(live);
    return true;
}

static void answered(const struct pending *pending, const struct reply *reply)
{
    struct live_query *live = pending->owner;
    struct error error;
    live->waits = false;
    live->request_id = 0;
    enum error_code code = auth_still_valid(live->connection->server, &live->connection->principal.access, &error);
    if (code == ERROR_OK) code = connection_may_call(live->connection, &live->query, &error);
    if (reply->code == ERROR_OK && withhold(live, reply->body, code == ERROR_UNAVAILABLE)) return;
    pass_on(live, code == ERROR_OK ? reply : server_error(live->connection->server, code, error.text));
}
