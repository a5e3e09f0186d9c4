/*
 * The ring of events and its listeners: see events.h. A listener is a long poll over msgpack-RPC, answered when
 * there are events or its time is up, or a stream over HTTP.
 */
#include "node/monitor/events.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/uri.h"
#include "protocol/http/json.h"
#include "server/options.h"
#include "worker/pool.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define READERS_MAX  1024
#define HEARTBEAT_MS 15000 /* between comments on a stream without events */
#define WAIT_MS_MAX  60000
#define MOST         256 /* in one answer */
#define STREAM_SLICE 16  /* events written to a stream in one turn */

/* The keys of an event's data that need the role operate. */
static const char *const private_keys[EVENT_TYPES] = {
    [EVENT_AUDIT] = "address, asked, identity",
    [EVENT_DENIED] = "address, asked, identity",
    [EVENT_TIMER_FAILED] = "message",
};

struct kept {
    uint64_t time_ms;
    enum event_type type;
    struct buffer data;
};

struct reader {
    struct events *events;
    struct reader *next, **back; /* back: the pointer that leads here */
    uint64_t after, types, most;
    uint64_t lost;   /* missed, and not reported yet */
    bool restarted;  /* the node was restarted since its last event: not reported yet */
    uint64_t due_ms; /* the end of its wait, or its next heartbeat */
    uint64_t ticket; /* of a poll, and whose it is */
    const struct client *client;
    struct place *place;               /* of its connection; null: api.on_event */
    struct web_connection *connection; /* of a stream; null: a poll */
};

struct events {
    struct node *node;
    uint64_t life;
    uint64_t newest;   /* number; 0: none yet */
    struct kept *ring; /* the newest, by number modulo */
    size_t ring_size;
    uint64_t counts[EVENT_TYPES];
    struct reader *readers;
    size_t reader_count;
    struct reader script; /* the position of api.on_event: it hears events from when it was loaded */
    struct later later;
    uv_timer_t timer;
};

/* ---- who listens ---- */

/* A number from before the last start, or one that is not reached yet, means nothing here: the reader gets all
 * events that are kept. */
static struct reader *add(struct node *node, const struct events_ask *ask, uint64_t due_in_ms, struct error *error)
{
    struct events *events = node->events;
    if (events->reader_count == READERS_MAX) {
        error_set(error, ERROR_OVERLOADED, "this node has %d listeners to its events and accepts no more", READERS_MAX);
        return NULL;
    }
    struct reader *reader = memory_zero(1, sizeof *reader);
    reader->events = events;
    reader->after = ask->after == UINT64_MAX ? events->newest : ask->after;
    reader->restarted = reader->after > events->newest || (ask->life != 0 && ask->life != events->life);
    if (reader->restarted) reader->after = 0;
    reader->types = ask->types;
    reader->most = ask->most;
    reader->due_ms = net_turn_ms(node->net) + due_in_ms;
    reader->next = events->readers;
    reader->back = &events->readers;
    if (reader->next != NULL) reader->next->back = &reader->next;
    events->readers = reader;
    events->reader_count++;
    node_later(node, &events->later);
    return reader;
}

static void reader_free(void *context)
{
    struct reader *reader = context;
    *reader->back = reader->next;
    if (reader->next != NULL) reader->next->back = reader->back;
    reader->events->reader_count--;
    memory_free(reader);
}

enum error_code events_poll(struct node *node, struct place *client, uint64_t id, struct ticket_list *tickets,
                            const struct events_ask *ask, struct error *error)
{
    struct reader *reader = add(node, ask, ask->wait_ms, error);
    struct ticket ticket = {.kind = TICKET_EVENTS, .owner = client->context, .id = id};
    if (reader == NULL) return error->code;
    reader->ticket = tickets_add(node->tickets, ticket, tickets);
    reader->client = client->context;
    reader->place = client;
    return ERROR_OK;
}

void events_hurry(struct node *node, const struct client *client)
{
    struct events *events = node->events;
    for (struct reader *reader = events->readers; reader != NULL; reader = reader->next) {
        if (reader->client == client) reader->due_ms = 0;
    }
    if (events->readers != NULL) node_later(node, &events->later);
}

void events_forget(struct node *node, uint64_t ticket)
{
    struct reader *reader = node->events->readers;
    while (reader != NULL && (reader->connection != NULL || reader->ticket != ticket)) reader = reader->next;
    if (reader != NULL) reader_free(reader);
}

static void wanted(void *context)
{
    struct events *events = ((struct reader *)context)->events;
    node_later(events->node, &events->later);
}

enum error_code events_stream(struct node *node, struct web_connection *connection, const struct events_ask *ask,
                              struct error *error)
{
    static const struct web_source source = {wanted, reader_free};
    struct reader *reader = add(node, ask, HEARTBEAT_MS, error);
    if (reader == NULL) return error->code;
    reader->connection = connection;
    reader->place = web_place(connection);
    web_feed(connection, &source, reader);
    web_begin_events(connection);
    return ERROR_OK;
}

/* ---- serving them ---- */

/* The next event that the reader wants, or null; `after` moves to it, or to the newest. Missed events are counted
 * whatever their type, which is no longer known. */
static const struct kept *take_next(const struct events *events, struct reader *reader)
{
    uint64_t oldest = events->newest > events->ring_size ? events->newest - events->ring_size + 1 : 1;
    if (reader->after + 1 < oldest) {
        reader->lost += oldest - 1 - reader->after;
        reader->after = oldest - 1;
    }
    while (reader->after < events->newest) {
        const struct kept *kept = &events->ring[++reader->after % events->ring_size];
        if (reader->types & UINT64_C(1) << kept->type) return kept;
    }
    return NULL;
}

/* {"data", "id", "node", "time_ms", "type"} */
static void write_event(const struct events *events, const struct kept *kept, const struct reader *reader,
                        struct buffer *out)
{
    bool sees_all = reader->place == NULL || reader->place->access.role >= ROLE_OPERATE;
    const char *hidden = sees_all ? NULL : private_keys[kept->type];
    struct mp_map map = mp_map_begin(out);
    if (hidden != NULL)
        mp_write_masked(mp_put(&map, "data"), buffer_slice(&kept->data), hidden, "(needs the role operate)");
    else
        mp_write_raw(mp_put(&map, "data"), buffer_slice(&kept->data));
    mp_put_u64(&map, "id", reader->after);
    mp_put_text(&map, "node", events->node->options->id);
    mp_put_u64(&map, "time_ms", kept->time_ms);
    mp_put_text(&map, "type", event_name(kept->type));
}

static void tell_script(struct events *events)
{
    struct buffer value = {0};
    const struct kept *kept;
    while (workers_listen(events->node) && (kept = take_next(events, &events->script)) != NULL) {
        buffer_clear(&value);
        write_event(events, kept, &events->script, &value);
        workers_event(events->node, buffer_slice(&value));
    }
    buffer_deinit(&value);
}

/* {"events", "life", "lost", "next", "restarted"}. true: it has been answered. */
static bool serve_poll(struct events *events, struct reader *reader, uint64_t now_ms)
{
    struct buffer list = {0}, body = {0};
    uint32_t count = 0;
    struct ticket ticket;
    while (count < reader->most) {
        const struct kept *kept = take_next(events, reader);
        if (kept == NULL) break;
        write_event(events, kept, reader, &list);
        count++;
    }
    bool answers = count > 0 || reader->lost > 0 || reader->restarted || now_ms >= reader->due_ms;
    if (answers && tickets_take(events->node->tickets, reader->ticket, &ticket)) {
        struct mp_map map = mp_map_begin(&body);
        mp_write_array(mp_put(&map, "events"), count);
        buffer_append_slice(&body, buffer_slice(&list));
        mp_put_u64(&map, "life", events->life);
        mp_put_u64(&map, "lost", reader->lost);
        mp_put_u64(&map, "next", reader->after);
        mp_put_boolean(&map, "restarted", reader->restarted);
        client_reply(ticket.owner, ticket.id, &(struct reply){ERROR_OK, buffer_slice(&body)});
    }
    buffer_deinit(&list);
    buffer_deinit(&body);
    return answers;
}

/* At most STREAM_SLICE events, and no more than the connection takes: the rest stays in the ring. */
static void serve_stream(struct events *events, struct reader *reader, uint64_t now_ms)
{
    struct buffer value = {0}, json = {0};
    const struct kept *kept = NULL;
    struct buffer *out;
    int slice = STREAM_SLICE;
    while ((out = web_body(reader->connection)) != NULL && slice-- > 0 && (kept = take_next(events, reader)) != NULL) {
        if (reader->lost > 0 || reader->restarted) {
            buffer_append_format(out, "event: lost\ndata: {\"lost\":%" PRIu64 ",\"restarted\":%s}\n\n", reader->lost,
                                 reader->restarted ? "true" : "false");
            reader->lost = 0;
            reader->restarted = false;
        }
        buffer_clear(&value);
        buffer_clear(&json);
        write_event(events, kept, reader, &value);
        if (json_from_value(buffer_slice(&value), &json, NULL) != ERROR_OK) continue;
        buffer_append_format(out, "id: %" PRIu64 ".%" PRIu64 "\nevent: %s\ndata: ", events->life, reader->after,
                             event_name(kept->type));
        buffer_append_slice(out, buffer_slice(&json));
        buffer_append_text(out, "\n\n");
        reader->due_ms = now_ms + HEARTBEAT_MS;
    }
    if (out != NULL && kept != NULL) node_later(events->node, &events->later);
    if (out != NULL && now_ms >= reader->due_ms) buffer_append_text(out, ":\n\n");
    if (now_ms >= reader->due_ms) reader->due_ms = now_ms + HEARTBEAT_MS;
    buffer_deinit(&value);
    buffer_deinit(&json);
}

static void is_due(uv_timer_t *timer)
{
    struct events *events = timer->data;
    node_later(events->node, &events->later);
}

/* Sets the timer for the first heartbeat or end of a wait. */
static void arm(struct events *events)
{
    uint64_t first_ms = UINT64_MAX, now_ms = net_turn_ms(events->node->net);
    for (struct reader *reader = events->readers; reader != NULL; reader = reader->next) {
        if (reader->due_ms < first_ms) first_ms = reader->due_ms;
    }
    if (first_ms == UINT64_MAX)
        uv_timer_stop(&events->timer);
    else
        uv_timer_start(&events->timer, is_due, first_ms > now_ms ? first_ms - now_ms : 1, 0);
}

/* Ends a listener whose token or secret is no longer valid. */
static void dismiss(struct events *events, struct reader *reader, const struct error *why)
{
    struct ticket ticket;
    if (reader->connection != NULL) {
        web_finish(reader->connection);
        return;
    }
    if (tickets_take(events->node->tickets, reader->ticket, &ticket))
        client_fail(ticket.owner, ticket.id, why->code, why->text);
    reader_free(reader);
}

static void serve(void *context)
{
    struct events *events = context;
    uint64_t now_ms = net_turn_ms(events->node->net);
    struct reader *next;
    struct error error;
    tell_script(events);
    for (struct reader *reader = events->readers; reader != NULL; reader = next) {
        next = reader->next;
        if (guard_still_valid(events->node, &reader->place->access, &error) != ERROR_OK)
            dismiss(events, reader, &error);
        else if (reader->connection != NULL)
            serve_stream(events, reader, now_ms);
        else if (serve_poll(events, reader, now_ms))
            reader_free(reader);
    }
    arm(events);
}

/* ---- what has happened ---- */

void events_open(struct node *node)
{
    struct events *events = memory_zero(1, sizeof *events);
    events->node = node;
    events->life = net_wall_ms();
    events->script.types = UINT64_MAX;
    events->later = (struct later){.run = serve, .context = events};
    events->ring_size = node->options->settings.events_max;
    events->ring = memory_zero(events->ring_size, sizeof *events->ring);
    uv_timer_init(&node->loop, &events->timer);
    events->timer.data = events;
    node->events = events;
}

void events_close(struct node *node)
{
    struct events *events = node->events;
    while (events->readers != NULL) reader_free(events->readers);
    node_forget_later(node, &events->later);
    for (size_t i = 0; i < events->ring_size; i++) buffer_deinit(&events->ring[i].data);
    memory_free(events->ring);
    node->events = NULL;
    uv_close((uv_handle_t *)&events->timer, net_free_data);
}

void events_note(void *context, enum event_type type, struct slice data)
{
    struct node *node = context;
    struct events *events = node->events;
    if (events == NULL) return;
    struct kept *kept = &events->ring[++events->newest % events->ring_size];
    kept->time_ms = net_wall_ms();
    kept->type = type;
    buffer_clear(&kept->data);
    buffer_append_slice(&kept->data, data);
    events->counts[type]++;
    if (log_as_json) {
        struct buffer json = {0};
        if (json_from_value(data, &json, NULL) == ERROR_OK)
            log_write_event(event_name(type), (const char *)json.data, json.size);
        buffer_deinit(&json);
    }
    events_wake(node);
}

void events_wake(struct node *node)
{
    struct events *events = node->events;
    bool heard = node->api_loading || outline_hears_events(node->outline);
    if (!heard) events->script.after = events->newest;
    if (heard || events->readers != NULL) node_later(node, &events->later);
}

uint64_t events_count(const struct node *node, enum event_type type)
{
    return node->events->counts[type];
}

/* ---- what is asked for ---- */

static enum error_code set_types(struct slice list, uint64_t *types, struct error *error)
{
    struct slice wrong;
    if (event_types_of(list, types, &wrong)) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST, "there is no type of event \"%.*s\"",
                     (int)(wrong.size < 64 ? wrong.size : 64), (const char *)wrong.data);
}

/* "leader,role", or a list of names. */
static bool read_types(struct mp_reader reader, uint64_t *types, struct error *error)
{
    struct mp_item item;
    struct slice name;
    if (mp_read(&reader, &item) && item.type == MP_STRING) return set_types(item.string, types, error) == ERROR_OK;
    bool sound = item.type == MP_ARRAY;
    if (sound && item.count > 0) *types = 0;
    for (uint32_t i = 0; sound && i < item.count; i++) {
        uint64_t one = 0;
        sound = mp_read_string(&reader, &name) && name.size > 0;
        if (sound && set_types(name, &one, error) != ERROR_OK) return false;
        *types |= one;
    }
    if (!sound) error_set(error, ERROR_BAD_REQUEST, "`types` is a list of names");
    return sound;
}

enum error_code events_read_params(struct slice params, struct events_ask *ask, struct error *error)
{
    struct mp_reader reader = mp_reader_of(params);
    struct slice map, value;
    uint32_t count = 0;
    *ask = (struct events_ask){.after = UINT64_MAX, .types = UINT64_MAX, .most = MOST};
    if (!mp_read_array(&reader, &count) || count > 2)
        return error_set(error, ERROR_BAD_REQUEST, "params are [] or [{after, life, types, wait_ms, max}]");
    if (count == 0 || !mp_skip(&reader, &map)) return ERROR_OK;
    const struct {
        const char *key;
        uint64_t *number;
        uint64_t most;
    } rows[] = {
        {"after", &ask->after, INT64_MAX},
        {"life", &ask->life, INT64_MAX},
        {"max", &ask->most, MOST},
        {"wait_ms", &ask->wait_ms, WAIT_MS_MAX},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        if (!mp_map_get(map, rows[i].key, &value)) continue;
        struct mp_reader at = mp_reader_of(value);
        if (!mp_read_u64(&at, rows[i].number))
            return error_set(error, ERROR_BAD_REQUEST, "`%s` is a whole number from 0", rows[i].key);
        if (*rows[i].number > rows[i].most) *rows[i].number = rows[i].most;
    }
    if (ask->most == 0) ask->most = 1;
    if (mp_map_get(map, "types", &value) && !read_types(mp_reader_of(value), &ask->types, error))
        return ERROR_BAD_REQUEST;
    return ERROR_OK;
}

/* "LIFE.NUMBER", as events_stream writes it. */
static bool read_last_id(struct slice id, struct events_ask *ask)
{
    const uint8_t *dot = memchr(id.data, '.', id.size);
    size_t size = dot != NULL ? (size_t)(dot - id.data) : 0;
    return dot != NULL && call_number(slice_of(id.data, size), &ask->life) &&
           call_number(slice_of(dot + 1, id.size - size - 1), &ask->after);
}

enum error_code events_read_query(struct slice query, struct slice last_id, struct events_ask *ask, struct error *error)
{
    struct buffer map = {0};
    struct slice key, value;
    uint32_t count = 0;
    *ask = (struct events_ask){.after = UINT64_MAX, .types = UINT64_MAX, .most = MOST};
    enum error_code code = uri_query_to_value(query, &map);
    if (code != ERROR_OK) error_set(error, code, "%s", URI_QUERY_MALFORMED);
    struct mp_reader reader = mp_reader_of(buffer_slice(&map));
    if (code == ERROR_OK) (void)mp_read_map(&reader, &count);
    for (; code == ERROR_OK && count > 0 && mp_read_string(&reader, &key) && mp_read_string(&reader, &value); count--) {
        if (slice_equal(key, slice_text("types")))
            code = set_types(value, &ask->types, error);
        else if (!slice_equal(key, slice_text("after")) || !call_number(value, &ask->after))
            code = error_set(error, ERROR_BAD_REQUEST, "an event stream takes ?types=A,B and ?after=NUMBER");
    }
    buffer_deinit(&map);
    if (code != ERROR_OK || last_id.size == 0 || read_last_id(last_id, ask)) return code;
    return error_set(error, ERROR_BAD_REQUEST, "Last-Event-ID is the id of an event of this stream");
}
