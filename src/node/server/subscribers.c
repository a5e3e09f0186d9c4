/*
 * Subscribers to the node's events: long polls over msgpack-RPC, streams over HTTP, and
 * api.on_event.
 *
 * Nothing is queued for a subscriber. It has a position in the ring, reads on from there when it
 * can, and is told how many events it has missed. So a slow subscriber costs no memory. Each run of
 * the process has a boot id, from which a subscriber that comes back learns whether the node was
 * restarted.
 *
 * A subscriber's role is checked whenever it is served. Below the role operate, it gets no data
 * about the state or about other clients.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/server/http/web.h"
#include "node/server/options.h"

#include <assert.h>
#include <inttypes.h>

/** The subscribers to a node's events. Each client has a share, and operators are exempt. */
#define SUBSCRIBERS_MAX 1024
#define HEARTBEAT_MS    15000 /* between comments on a stream without events */
#define WAIT_MS_MAX     60000
#define POLL_EVENTS_MAX 256 /* in one response */
#define STREAM_SLICE    16  /* events written to a stream in one event loop iteration */

/* The keys of an event's data that need the role operate. */
static const char *const private_keys[EVENT_TYPES] = {
    [EVENT_EXEC] = "address, identity, reason",
    [EVENT_AUDIT] = "address, asked, identity",
    [EVENT_DENIED] = "address, asked, identity, user",
    [EVENT_TIMER_FAILED] = "message",
};

/* A subscriber's options, and its position in the ring. */
struct cursor {
    /* the number of the last event that it has; UINT64_MAX: it wants those from now on */
    uint64_t after;
    uint64_t boot_id; /* of the process that has numbered that event; 0: not known */
    uint64_t types;   /* a bit for each type that it wants */
    /* until a poll is answered without events, or a stream gets its first heartbeat */
    uint64_t wait_ms;
    uint64_t max;  /* events in the response to a poll */
    uint64_t lost; /* events that it has missed, and was not told about yet */
};

struct subscriber {
    LIST_ENTRY(subscriber) link;
    struct connection *connection;
    uint64_t client; /* against whose share it counts */
    struct cursor cursor;
    bool restarted;      /* the node was restarted since its last event, and it was not told yet */
    uint64_t due_ms;     /* the end of its wait, or its next heartbeat */
    uint64_t request_id; /* of a poll; 0: it is a stream over HTTP */
};

/* ---- serving subscribers ---- */

static void subscriber_free(void *context)
{
    struct subscriber *subscriber = context;
    LIST_REMOVE(subscriber, link);
    shares_remove(&subscriber->connection->server->events.shares, subscriber->client, 1);
    memory_free(subscriber);
}

/* Moves the cursor to the next event of a wanted type, and returns that. Without one, moves it to
 * the newest event and returns null. Missed events are counted whatever their type, which is no
 * longer known. */
static const struct kept_event *take_next(const struct events *events, struct cursor *cursor)
{
    uint64_t oldest =
        events->newest > events->ring_size ? events->newest - events->ring_size + 1 : 1;
    assert(cursor->after <= events->newest);
    if (cursor->after + 1 < oldest) {
        cursor->lost += oldest - 1 - cursor->after;
        cursor->after = oldest - 1;
    }
    while (cursor->after < events->newest) {
        const struct kept_event *kept = &events->ring[++cursor->after % events->ring_size];
        if (cursor->types & UINT64_C(1) << kept->type) return kept;
    }
    return NULL;
}

/* Writes the event of this number as a subscriber with this role may see it. */
static void write_event(const struct server *server, uint64_t number, enum role role,
                        struct buffer *out)
{
    assert(number <= server->events.newest);
    assert(server->events.newest - number < server->events.ring_size);
    const struct kept_event *kept = &server->events.ring[number % server->events.ring_size];
    const char *hidden = role >= ROLE_OPERATE ? NULL : private_keys[kept->type];
    struct mp_map map = mp_map_begin(out);
    if (hidden != NULL)
        mp_write_masked(mp_put(&map, "data"), buffer_slice(&kept->data), hidden,
                        "(needs the role operate)");
    else
        mp_write_raw(mp_put(&map, "data"), buffer_slice(&kept->data));
    mp_put_u64(&map, "id", number);
    mp_put_text(&map, "node", server->options.id);
    mp_put_u64(&map, "time_ms", kept->time_ms);
    mp_put_text(&map, "type", event_name(kept->type));
}

static void serve_api(struct server *server)
{
    struct cursor cursor = {.after = server->events.api_after, .types = UINT64_MAX};
    while (server->api.takes_events(server->api.context) &&
           take_next(&server->events, &cursor) != NULL) {
        buffer_clear(&server->scratch);
        write_event(server, cursor.after, ROLE_ADMIN, &server->scratch);
        server->api.event(server->api.context, buffer_slice(&server->scratch));
    }
    server->events.api_after = cursor.after;
}

static void poll_answered(const struct pending *pending, const struct reply *reply)
{
    struct subscriber *subscriber = pending->owner;
    subscriber->connection->type->reply(subscriber->connection, pending->id, reply);
    subscriber_free(subscriber);
}

static void serve_poll(struct server *server, struct subscriber *subscriber, uint64_t now_ms)
{
    struct cursor *cursor = &subscriber->cursor;
    struct buffer list = {0}, body = {0};
    uint32_t count = 0;
    assert(pending_find(server, subscriber->request_id) != NULL);

    for (; count < cursor->max && take_next(&server->events, cursor) != NULL; count++)
        write_event(server, cursor->after, subscriber->connection->principal.access.role, &list);
    bool waits = now_ms < subscriber->due_ms && !subscriber->connection->ended;
    if (count == 0 && cursor->lost == 0 && !subscriber->restarted && waits) return;

    struct mp_map map = mp_map_begin(&body);
    mp_put_u64(&map, "boot_id", server->events.boot_id);
    mp_write_array(mp_put(&map, "events"), count);
    buffer_append_slice(&body, buffer_slice(&list));
    mp_put_u64(&map, "lost", cursor->lost);
    mp_put_u64(&map, "next", cursor->after);
    mp_put_boolean(&map, "restarted", subscriber->restarted);

    pending_reply(server, subscriber->request_id,
                  &(struct reply){ERROR_OK, .body = buffer_slice(&body)});
    buffer_deinit(&list);
    buffer_deinit(&body);
}

/* Writes at most STREAM_SLICE events, and no more than the connection takes. The rest stay in the
 * ring. */
static void serve_stream(struct server *server, struct subscriber *subscriber, uint64_t now_ms)
{
    struct web_connection *connection = (struct web_connection *)subscriber->connection;
    struct cursor *cursor = &subscriber->cursor;
    const struct kept_event *kept = NULL;
    struct buffer *out;
    int slice = STREAM_SLICE;
    assert(web_is_http(subscriber->connection));

    while ((out = web_body(connection)) != NULL && slice-- > 0 &&
           (kept = take_next(&server->events, cursor)) != NULL) {
        if (cursor->lost > 0 || subscriber->restarted) {
            buffer_append_format(out,
                                 "event: lost\ndata: {\"lost\":%" PRIu64 ",\"restarted\":%s}\n\n",
                                 cursor->lost, subscriber->restarted ? "true" : "false");
            cursor->lost = 0;
            subscriber->restarted = false;
        }

        buffer_clear(&server->scratch);
        write_event(server, cursor->after, connection->base.principal.access.role,
                    &server->scratch);
        buffer_append_format(out, "id: %" PRIu64 ".%" PRIu64 "\nevent: %s\n",
                             server->events.boot_id, cursor->after, event_name(kept->type));
        web_append_event(out, "data: ", buffer_slice(&server->scratch));
        subscriber->due_ms = now_ms + HEARTBEAT_MS;
    }

    if (out != NULL && kept != NULL) events_wake(server);
    if (out != NULL && now_ms >= subscriber->due_ms) buffer_append_text(out, ":\n\n");
    if (now_ms >= subscriber->due_ms) subscriber->due_ms = now_ms + HEARTBEAT_MS;
}

static void timer_fired(uv_timer_t *timer)
{
    events_wake(timer->data);
}

static void serve_all(void *context)
{
    struct server *server = context;
    uint64_t now_ms = net_loop_ms(server->net);
    struct error error;
    serve_api(server);

    for (struct subscriber *at = LIST_FIRST(&server->events.subscribers), *next; at != NULL;
         at = next) {
        next = LIST_NEXT(at, link);
        bool valid =
            auth_still_valid(server, &at->connection->principal.access, &error) == ERROR_OK;
        if (at->request_id != 0 && valid)
            serve_poll(server, at, now_ms);
        else if (at->request_id != 0)
            pending_reply(server, at->request_id, server_error(server, error.code, error.text));
        else if (valid)
            serve_stream(server, at, now_ms);
        else
            connection_finish(at->connection);
    }

    uint64_t first_ms = now_ms + WAIT_MS_MAX; /* of the next heartbeat or end of a wait */
    const struct subscriber *waiting;
    LIST_FOREACH (waiting, &server->events.subscribers, link) {
        if (waiting->due_ms < first_ms) first_ms = waiting->due_ms;
    }
    if (!LIST_EMPTY(&server->events.subscribers))
        uv_timer_start(&server->events.timer, timer_fired,
                       first_ms > now_ms ? first_ms - now_ms : 1, 0);
}

void subscribers_open(struct server *server)
{
    server->events.deferred = (struct deferred){.run = serve_all, .context = server};
    uv_timer_init(server->options.loop, &server->events.timer);
    server->events.timer.data = server;
}

/* ---- what a client asks for ---- */

/* Reads the option `types`, which is a text like "leader,role" or a list of names. */
static enum error_code read_types(struct slice options, uint64_t *types, struct error *error)
{
    struct slice value, names, wrong;
    if (!mp_map_get(options, "types", &value)) return ERROR_OK;
    struct mp_reader reader = mp_reader_of(value);
    bool is_list = mp_read_array(&reader, &(uint32_t){0});
    if (!is_list) reader = mp_reader_of(value);
    for (uint64_t all = 0, named; !mp_at_end(&reader); *types = all) {
        if (!mp_read_string(&reader, &names) || (is_list && names.size == 0))
            return error_set(error, ERROR_BAD_REQUEST, "`types` is a list of names");
        if (!event_types_of(names, &named, &wrong))
            return error_set(error, ERROR_BAD_REQUEST, "there is no type of event \"%.*s\"",
                             (int)(wrong.size < 64 ? wrong.size : 64), (const char *)wrong.data);
        all |= named;
    }
    return ERROR_OK;
}

static enum error_code read_params(struct slice params, struct cursor *cursor, struct error *error)
{
    struct mp_reader reader = mp_reader_of(params);
    struct slice map, value;
    uint32_t count = 0;
    if (!mp_read_array(&reader, &count) || count > 2)
        return error_set(error, ERROR_BAD_REQUEST,
                         "params are [] or [{after, boot_id, types, wait_ms, max}]");
    if (count == 0 || !mp_skip(&reader, &map)) return ERROR_OK;

    const struct {
        const char *key;
        uint64_t *number;
        uint64_t max;
    } rows[] = {
        {"after", &cursor->after, INT64_MAX},
        {"boot_id", &cursor->boot_id, INT64_MAX},
        {"max", &cursor->max, POLL_EVENTS_MAX},
        {"wait_ms", &cursor->wait_ms, WAIT_MS_MAX},
    };

    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        if (!mp_map_get(map, rows[i].key, &value)) continue;
        if (!mp_get_u64(map, rows[i].key, rows[i].number))
            return error_set(error, ERROR_BAD_REQUEST, "`%s` is a whole number from 0",
                             rows[i].key);
        if (*rows[i].number > rows[i].max) *rows[i].number = rows[i].max;
    }

    if (cursor->max == 0) cursor->max = 1;
    return read_types(map, &cursor->types, error);
}

/* Reads the query string, and the header Last-Event-ID: "BOOT_ID.NUMBER", as serve_stream writes
 * it. */
static enum error_code read_http(const struct http_request *http, struct cursor *cursor,
                                 struct error *error)
{
    struct buffer parameters = {0};
    struct slice value, id = {0};
    enum error_code code = options_read_query(http->query, NULL, &parameters, error);
    const struct slice map = buffer_slice(&parameters);
    if (code == ERROR_OK) code = read_types(map, &cursor->types, error);
    bool valid = !mp_get_string(map, "after", &value) || options_number(value, &cursor->after);
    if (code == ERROR_OK && (!valid || options_check_names(map, "types, after", NULL) != ERROR_OK))
        code = error_set(error, ERROR_BAD_REQUEST,
                         "an event stream takes ?types=A,B and ?after=NUMBER");
    buffer_deinit(&parameters);

    if (code == ERROR_OK) code = http_single_header(http, "last-event-id", &id, error);
    if (code != ERROR_OK || id.size == 0) return code;
    if (options_number(slice_split(&id, '.'), &cursor->boot_id) &&
        options_number(id, &cursor->after))
        return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "Last-Event-ID is the id of an event of this stream");
}

/* ---- new subscribers ---- */

/* A number from an earlier process, or a number that is not reached yet, does not identify an
 * event. Such a subscriber gets all events that are kept. */
static struct subscriber *subscribe(struct connection *connection, struct cursor cursor,
                                    struct error *error)
{
    struct server *server = connection->server;
    struct events *events = &server->events;
    const struct principal *principal = &connection->principal;
    assert(connection->was_checked);

    bool is_operator =
        principal->local || (auth_required(server) && principal->access.role >= ROLE_OPERATE);
    if (events->shares.total >= SUBSCRIBERS_MAX && !is_operator) {
        error_set(
            error, ERROR_OVERLOADED,
            "this node has %d subscribers to its events and accepts no more. Close unused event "
            "streams, ask "
            "another node, or follow the app's data with live queries, which do not count here",
            SUBSCRIBERS_MAX);
        return NULL;
    }
    if (shares_rejects(&events->shares, connection->client, SUBSCRIBERS_MAX) && !is_operator) {
        error_set(error, ERROR_OVERLOADED,
                  "this token has filled its share of the node's %d subscribers to its events: "
                  "close unused event streams",
                  SUBSCRIBERS_MAX);
        return NULL;
    }

    if (cursor.after == UINT64_MAX) cursor.after = events->newest;
    bool restarted =
        cursor.after > events->newest || (cursor.boot_id != 0 && cursor.boot_id != events->boot_id);
    if (restarted) cursor.after = 0;

    struct subscriber *subscriber = memory_alloc(sizeof *subscriber);
    *subscriber =
        (struct subscriber){.connection = connection, .cursor = cursor, .restarted = restarted};
    subscriber->due_ms = net_loop_ms(server->net) + cursor.wait_ms;
    LIST_INSERT_HEAD(&events->subscribers, subscriber, link);
    subscriber->client = connection->client;
    shares_add(&events->shares, subscriber->client, 1);

    events_wake(server);
    return subscriber;
}

enum error_code subscribers_poll(struct connection *connection, uint64_t id, struct slice params,
                                 struct error *error)
{
    struct cursor cursor = {.after = UINT64_MAX, .types = UINT64_MAX, .max = POLL_EVENTS_MAX};
    if (read_params(params, &cursor, error) != ERROR_OK) return error->code;
    struct subscriber *subscriber = subscribe(connection, cursor, error);
    if (subscriber == NULL) return error->code;
    const struct pending pending = {poll_answered, subscriber, id, .cancel = subscriber_free};
    subscriber->request_id = pending_add(connection->server, &connection->pending, pending);
    return ERROR_OK;
}

static void wanted(void *subscriber)
{
    events_wake(((struct subscriber *)subscriber)->connection->server);
}

enum error_code subscribers_stream(struct web_connection *connection,
                                   const struct http_request *http, struct error *error)
{
    struct cursor cursor = {.after = UINT64_MAX, .types = UINT64_MAX, .wait_ms = HEARTBEAT_MS};
    if (read_http(http, &cursor, error) != ERROR_OK) return error->code;
    struct subscriber *subscriber = subscribe(&connection->base, cursor, error);
    if (subscriber == NULL) return error->code;
    connection->source = (struct web_source){wanted, subscriber_free, subscriber};
    web_begin_events(connection);
    return ERROR_OK;
}
