/*
 * See live.h. The host does the waiting (host/requests/live.c). This file checks the client's rights before every
 * result.
 *
 * A stream asks for the next result only when the last one has been sent. So a client that does not read holds one
 * result in memory, and then gets the newest.
 *
 * EventSource reconnects when a stream ends, but gives up for good at any status other than 200. So a problem that may
 * pass is reported in a comment.
 */
#include "server/live.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "protocol/http/json.h"

#include <string.h>

#define COMMENT_MS   50000 /* many proxies close a stream that is quiet for a minute */
#define WITHHELD_MS  50
#define FAILURES_MAX 3 /* in a row; then the stream ends, so that the client can try another node */

struct listener {
    struct node *node;
    struct live_asker asker;
    struct request query; /* its body is after the struct */
    struct call_live how;
    struct later later;
    uint64_t asked_ms, ticket;
    unsigned failures;
    char withheld[LIVE_TAG_MAX]; /* the tag of a result that must wait until the app's roles are known; or empty */
    bool begun;                  /* the head of the stream is written */
    bool waits;                  /* for the host */
};

/* A long poll always has a ticket, so that it ends with its connection. */
static void take_ticket(struct listener *listener)
{
    const struct ticket ticket = {.kind = TICKET_LIVE, .owner = listener};
    listener->ticket = tickets_add(listener->node->tickets, ticket, listener->asker.tickets);
}

static void ask(void *context)
{
    struct listener *listener = context;
    struct node *node = listener->node;
    struct request request = listener->query;
    /* A stream begins, and recovers, without waiting for a change. */
    uint64_t stream_ms = listener->begun && listener->failures == 0 ? COMMENT_MS : 0;
    buffer_clear(&node->scratch);
    buffer_append_slice(&node->scratch, request.body);
    if (listener->withheld[0] != 0) /* only to pass the time */
        live_body_end(&node->scratch, slice_text(listener->withheld), WITHHELD_MS);
    else
        live_body_end(&node->scratch, slice_text(listener->how.after),
                      listener->how.streams ? stream_ms : listener->how.wait_ms);
    request.kind = REQUEST_LIVE;
    request.body = buffer_slice(&node->scratch);
    listener->waits = true;
    listener->asked_ms = net_turn_ms(node->net);
    if (listener->ticket == 0) take_ticket(listener);
    host_submit(node->host, listener->ticket, &request);
}

static void listener_free(void *context)
{
    struct listener *listener = context;
    node_forget_later(listener->node, &listener->later);
    memory_free(listener);
}

void live_cancelled(void *context)
{
    struct listener *listener = context;
    if (!listener->how.streams) listener_free(listener); /* a stream ends with its connection */
}

/* ---- streams ---- */

static void wanted(void *context)
{
    struct listener *listener = context;
    if (!listener->waits) node_later(listener->node, &listener->later);
}

static void begin_stream(struct listener *listener)
{
    if (!listener->begun) web_begin_events(listener->asker.place->context);
    listener->begun = true;
}

static bool may_pass(enum error_code code)
{
    return code == ERROR_OVERLOADED || error_http_status(code) >= 500;
}

static void write_json(struct buffer *out, const char *before, struct slice value)
{
    buffer_append_text(out, before);
    if (json_from_value(value, out, NULL) != ERROR_OK) buffer_append_text(out, "null");
    buffer_append_text(out, "\n\n");
}

static void give_json(struct web_connection *connection, const char *before, struct slice value)
{
    struct buffer text = {0};
    write_json(&text, before, value);
    web_give(connection, buffer_slice(&text), false);
    buffer_deinit(&text);
}

/* All streams of a query get the same reply in a row, so its text is made once. */
static void stream_result(struct listener *listener, struct slice reply)
{
    struct live_event *event = &listener->node->live_event;
    if (!slice_equal(reply, buffer_slice(&event->reply))) {
        struct slice tag = {0}, value;
        (void)mp_get_string(reply, "tag", &tag);
        snprintf(event->tag, sizeof event->tag, "%.*s", (int)tag.size, (const char *)tag.data);
        buffer_clear(&event->reply);
        buffer_append_slice(&event->reply, reply);
        buffer_clear(&event->text);
        bool failed = mp_map_get(reply, "error", &value);
        if (failed || mp_map_get(reply, "result", &value)) {
            buffer_append_format(&event->text, "id: %s\n", event->tag);
            write_json(&event->text, failed ? "event: failed\ndata: " : "data: ", value);
        } else {
            buffer_append_text(&event->text, ":\n\n");
        }
    }
    memcpy(listener->how.after, event->tag, sizeof event->tag);
    listener->failures = 0;
    web_give(listener->asker.place->context, buffer_slice(&event->text), false);
}

/* Asks again only if the host has waited: a prompt refusal would be repeated without a pause. */
static void stream_failure(struct listener *listener, const struct reply *reply)
{
    const struct node *node = listener->node;
    struct web_connection *connection = listener->asker.place->context;
    bool waited = (reply->code == ERROR_UNAVAILABLE || reply->code == ERROR_TIMEOUT) && !node->stopping &&
                  net_turn_ms(node->net) > listener->asked_ms;
    give_json(connection, may_pass(reply->code) ? ": " : "event: failed\ndata: ", reply->body);
    if (!waited || ++listener->failures == FAILURES_MAX) web_finish(connection);
}

bool live_is_stream(const struct http_request *http)
{
    struct call_live how = {0};
    struct buffer arguments = {0};
    const struct operation *operation = operation_of_path(http->path, &(struct slice){0});
    if (operation != NULL && operation->asks == REQUEST_QUERY &&
        call_read_query(http->query, &(struct request){0}, &arguments, NULL) == ERROR_OK)
        (void)call_take_live(http, &arguments, &how, NULL);
    buffer_deinit(&arguments);
    return how.streams;
}

void live_refuse(struct web_connection *connection, bool streams, int status, enum error_code code, const char *message)
{
    static const struct web_source nothing = {.gone = memory_free};
    struct buffer body = {0};
    if (!streams || !may_pass(code)) {
        web_fail(connection, status, NULL, code, message);
        return;
    }
    reply_write_error(&body, code, message);
    web_feed(connection, &nothing, NULL);
    web_begin_events(connection);
    give_json(connection, ": ", buffer_slice(&body));
    web_finish(connection);
    buffer_deinit(&body);
}

/* ---- either kind ---- */

void live_begin(struct node *node, struct live_asker asker, const struct request *query, const struct call_live *how)
{
    static const struct web_source source = {wanted, listener_free};
    struct listener *listener = memory_alloc(sizeof *listener + query->body.size);
    *listener = (struct listener){node, asker, *query, *how, .later = {.run = ask, .context = listener}};
    listener->query.body.data = memcpy(listener + 1, query->body.data, query->body.size);
    if (how->streams) web_feed(asker.place->context, &source, listener);
    if (how->streams && !host_ready(node->host)) begin_stream(listener);
    ask(listener);
}

static void pass_on(struct listener *listener, const struct reply *reply)
{
    void *connection = listener->asker.place->context;
    if (listener->how.streams && (listener->begun || reply->code == ERROR_OK || may_pass(reply->code))) {
        begin_stream(listener);
        if (reply->code == ERROR_OK)
            stream_result(listener, reply->body);
        else
            stream_failure(listener, reply);
        return;
    }
    if (listener->asker.over_rpc)
        client_reply(connection, listener->asker.id, reply);
    else
        web_reply(connection, reply);
    listener_free(listener);
}

/* After a deploy, results wait until api.lua is loaded. true: the reply is dropped, and the listener asks again. */
static bool withhold(struct listener *listener, struct slice reply, bool loading)
{
    struct slice tag = slice_text("");
    if (!loading && listener->withheld[0] == 0) return false;
    listener->how.wait_ms = 0; /* a long poll has had its wait */
    if (!listener->how.streams) take_ticket(listener);
    if (loading) (void)mp_get_string(reply, "tag", &tag);
    snprintf(listener->withheld, sizeof listener->withheld, "%.*s", (int)tag.size, (const char *)tag.data);
    wanted(listener);
    return true;
}

void live_reply(void *context, const struct reply *reply)
{
    struct listener *listener = context;
    struct node *node = listener->node;
    const struct access *access = &listener->asker.place->access;
    struct error error;
    listener->waits = false;
    listener->ticket = 0;
    enum error_code code = guard_still_valid(node, access, &error);
    if (code == ERROR_OK)
        code = place_may_call(node, access, &listener->query, slice_text(listener->asker.address), &error);
    if (reply->code == ERROR_OK && withhold(listener, reply->body, code == ERROR_UNAVAILABLE)) return;
    if (code == ERROR_OK) {
        pass_on(listener, reply);
        return;
    }
    struct buffer body = {0};
    reply_write_error(&body, error.code, error.text);
    pass_on(listener, &(struct reply){error.code, buffer_slice(&body)});
    buffer_deinit(&body);
}
