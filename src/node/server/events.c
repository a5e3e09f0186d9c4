/* Records events in the ring and in a JSON log. See events.h. */
#include "node/server/events.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "node/server/internal.h"
#include "replicated/codecs/json.h"

#include <assert.h>

#define SERIES_MS 60000 /* a series of equal requests gets one audit event in this time */
/* The most DENIED events per second, so that rejections cannot push all other events out of the
 * ring. */
#define DENIED_MAX     10
#define ASKED_MAX      256   /* bytes of a request's name in an event */
#define FAILURES_BURST 100   /* log lines that clients without a token may cause at once */
#define FAILURE_MS     10000 /* the burst regains one line in this time */

void events_note(struct server *server, enum event_type type, struct slice data)
{
    struct events *events = &server->events;
    assert(type < EVENT_TYPES);
    struct kept_event *kept = &events->ring[++events->newest % events->ring_size];
    kept->time_ms = net_wall_ms();
    kept->type = type;
    buffer_clear(&kept->data);
    buffer_append_slice(&kept->data, data);
    server->metrics.events[type]++;
    if (log_as_json) {
        struct buffer json = {0};
        if (json_from_value(data, &json, NULL) == ERROR_OK)
            log_write_event(event_name(type), (const char *)json.data, json.size);
        buffer_deinit(&json);
    }
    events_wake(server);
}

static bool is_flood(struct events *events, uint64_t now_ms)
{
    if (now_ms - events->denied_ms >= 1000) {
        events->denied_ms = now_ms;
        events->denied = 0;
    }
    return events->denied++ >= DENIED_MAX;
}

bool server_may_log_failure(struct server *server)
{
    uint64_t now_ms = net_loop_ms(server->net);
    if (server->failures_full_ms < now_ms) server->failures_full_ms = now_ms;
    if (server->failures_full_ms >= now_ms + FAILURES_BURST * FAILURE_MS)
        return server->options.app_only || net_may_log(server->net, &server->failures, NULL);
    server->failures_full_ms += FAILURE_MS;
    return true;
}

void events_audit(struct server *server, enum event_type type, const char *identity,
                  struct slice user_id, struct slice asked, const char *address)
{
    struct buffer data = {0};
    if (type == EVENT_DENIED && is_flood(&server->events, net_loop_ms(server->net))) return;
    /* Bytes that could forge a log line or control a terminal are replaced. */
    char shown[ASKED_MAX + 1] = "";
    for (size_t i = 0; i < asked.size && i < ASKED_MAX; i++)
        shown[i] = asked.data[i] >= ' ' && asked.data[i] <= '~' ? (char)asked.data[i] : '?';
    log_redact(shown);
    if (type == EVENT_AUDIT && !log_as_json) /* a JSON log has all events */
        log_write(LOG_LEVEL_INFO, "node", "%s at %s asks for %s",
                  *identity != 0 ? identity : "a client", address, shown);
    struct mp_map map = mp_map_begin(&data);
    mp_put_text(&map, "address", address);
    mp_put_text(&map, "asked", shown);
    mp_put_text(&map, "identity", identity);
    if (user_id.size > 0)
        mp_write_string(mp_put(&map, "user"), utf8_for_message(user_id, ASKED_MAX));
    events_note(server, type, buffer_slice(&data));
    buffer_deinit(&data);
}

bool events_continues_series(struct server *server, const char *identity, struct slice asked,
                             const char *address)
{
    struct events *events = &server->events;
    const uint64_t now_ms = net_loop_ms(server->net);
    const char *port = strrchr(address, ':');
    uint64_t key = hash_bytes(address, port != NULL ? (size_t)(port - address) : strlen(address));
    key = hash_seeded(identity, strlen(identity), key);
    key = hash_seeded(asked.data, asked.size, key);

    struct series *oldest = events->series;
    for (size_t i = 0; i < sizeof events->series / sizeof *events->series; i++) {
        struct series *series = &events->series[i];
        if (series->key == key && now_ms < series->until_ms) return true;
        if (series->until_ms < oldest->until_ms) oldest = series;
    }
    *oldest = (struct series){key, now_ms + SERIES_MS};
    return false;
}

void events_exec(struct server *server, const char *identity, struct slice body,
                 const char *address)
{
    struct mp_reader call = mp_reader_of(body);
    struct slice request = {0}, reason = slice_text("");
    struct buffer data = {0}, json = {0};
    if (mp_read_array(&call, &(uint32_t){0}) && mp_skip(&call, NULL)) mp_skip(&call, &request);
    if (mp_is_true(request, "dry_run")) return;
    (void)mp_get_string(request, "reason", &reason);
    struct mp_map map = mp_map_begin(&data);
    mp_put_text(&map, "address", address);
    mp_put_text(&map, "identity", identity);
    mp_write_string(mp_put(&map, "reason"), utf8_for_message(reason, ASKED_MAX));
    if (!log_as_json && json_from_value(buffer_slice(&data), &json, NULL) == ERROR_OK)
        log_write(LOG_LEVEL_INFO, "node", "accepts a one-off transaction: %.*s",
                  SLICE_PRINTF(json));
    events_note(server, EVENT_EXEC, buffer_slice(&data));
    buffer_deinit(&data);
    buffer_deinit(&json);
}

void events_wake(struct server *server)
{
    struct events *events = &server->events;
    bool for_api = server->app.api_loading || outline_hears_events(server->app.outline);
    if (!for_api) events->api_after = events->newest;
    if (!server->closed && (for_api || !LIST_EMPTY(&events->subscribers)))
        net_defer(server->net, &events->deferred);
}
