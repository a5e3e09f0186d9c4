/* See app_errors.h. */
#include "node/server/app_errors.h"

#include "base/log.h"
#include "base/msgpack/mp.h"
#include "node/server/internal.h"

#define KIND_MAX      32
#define MESSAGE_MAX   600
#define TRACEBACK_MAX 1500

static void put_text(struct mp_map *map, const char *key, struct slice text, size_t size_max)
{
    char copy[TRACEBACK_MAX + 1];
    if (text.size == 0) return;
    text.size = utf8_prefix_size(text, size_max);
    snprintf(copy, sizeof copy, "%.*s", SLICE_PRINTF(text));
    log_redact(copy);
    mp_put_text(map, key, copy);
}

void app_errors_note(struct server *server, const struct app_error *error)
{
    if (server->ports.app_error == NULL) return;
    struct buffer out = {0};
    struct mp_map map = mp_map_begin(&out);
    mp_put_hex(&map, "app_hash", error->version.hash);
    mp_write_integer(mp_put(&map, "app_version"), error->version.number);
    if (error->index != 0) mp_put_u64(&map, "index", error->index);
    mp_put_text(&map, "kind", error->kind);
    mp_put_u64(&map, "last_ms", net_wall_ms());
    put_text(&map, "message", error->message, MESSAGE_MAX);
    put_text(&map, "name", error->name, NAME_MAX_BYTES);
    put_text(&map, "request_id", error->log_id, LOG_ID_SIZE);
    put_text(&map, "traceback", error->traceback, TRACEBACK_MAX);
    server->ports.app_error(server->ports.context, buffer_slice(&out));
    buffer_deinit(&out);
}

/* Logs an error that has no other line, in the form of a failed command's, for `moonclave dev`. */
static void log_error(const struct app_error *error)
{
    if (log_threshold != LOG_LEVEL_DEBUG) return;
    struct buffer frames = {0};
    for (struct slice rest = error->traceback; rest.size > 0;) {
        buffer_append_text(&frames, " | ");
        buffer_append_slice(&frames, slice_split(&rest, '\n'));
    }
    buffer_append_byte(&frames, 0);
    log_write(LOG_LEVEL_DEBUG, "fsm", "%s %.*s failed: %.*s%s", error->kind,
              SLICE_PRINTF(error->name), SLICE_PRINTF(error->message), frames.data);
    buffer_deinit(&frames);
}

void app_errors_note_bugs(struct server *server, uint64_t index, struct slice bugs)
{
    char text[KIND_MAX];
    struct slice kind;
    struct app_error error = {.kind = text, .version = server->app.version, .index = index};
    struct mp_reader reader = mp_reader_of(bugs);
    while (mp_read_string(&reader, &kind) && mp_read_string(&reader, &error.name) &&
           mp_read_string(&reader, &error.message) && mp_read_string(&reader, &error.traceback)) {
        snprintf(text, sizeof text, "%.*s", SLICE_PRINTF(kind));
        app_errors_note(server, &error);
        if (!slice_is(kind, "timer")) log_error(&error); /* The host logs a timer's failure. */
    }
}

/* Finds the "error" in the reply to a live query. Unlike mp_map_get, it does not read through the
 * result, which may be large and go to many clients. */
static bool find_live_error(struct slice body, struct slice *error)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice key;
    uint32_t count;
    if (!mp_read_map(&reader, &count)) return false;
    while (mp_read_string(&reader, &key) && !slice_is(key, "index") && mp_skip(&reader, error)) {
        if (slice_is(key, "error")) return true;
    }
    return false;
}

/* The error of a SELECT has no traceback, and begins with "NAME:" (node/tables/reading/reader.c).
 */
static bool is_from_select(const struct app_error *error)
{
    const struct slice name = error->name, message = error->message;
    return error->traceback.size == 0 && message.size > name.size &&
           message.data[name.size] == ':' && memcmp(message.data, name.data, name.size) == 0;
}

void app_errors_note_reply(struct server *server, enum request_kind kind, struct slice name,
                           struct slice log_id, const struct reply *reply)
{
    const bool is_query = kind == REQUEST_QUERY || kind == REQUEST_LIVE;
    if (!is_query && kind != REQUEST_COMMAND && kind != REQUEST_KEYED) return;
    if (name.size == 0 || name.data[0] == '$') return; /* Calls like $exec are not the app's. */

    struct slice body = reply->body, code;
    bool has_failed = reply->code == ERROR_COMMAND_FAILED;
    if (kind == REQUEST_LIVE && reply->code == ERROR_OK)
        has_failed = find_live_error(reply->body, &body) && mp_get_string(body, "code", &code) &&
                     slice_is(code, error_name(ERROR_COMMAND_FAILED));
    if (!has_failed && reply->code != ERROR_TOO_LARGE) return;

    struct app_error error = {
        .name = name, .log_id = log_id, .version = server->app.version, .index = reply->index};
    (void)mp_get_string(body, "message", &error.message);
    (void)mp_get_string(body, "traceback", &error.traceback);
    const bool is_select = is_query && is_from_select(&error);
    error.kind = is_select ? "select" : is_query ? "query" : "command";

    if (has_failed || is_select) app_errors_note(server, &error);
    if (is_select) log_error(&error);
}
