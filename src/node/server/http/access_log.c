/*
 * The access log: one line in the node's log for each HTTP request, written when its response
 * begins or its client leaves.
 *
 * The request's bytes are gone by then, so the line's fields are collected as JSON while the
 * request is routed. Paths and query strings may contain secrets, so only names that the app or the
 * node has declared are logged.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/script/api/api.h"
#include "node/server/http/web.h"
#include "node/server/operations.h"

#include <inttypes.h>

/* These limits keep a line within LOG_FIELDS_MAX. */
#define TEXT_BYTES_MAX 128
#define INDEXES_MAX    8

struct access_line {
    bool is_due;          /* a request has arrived, and its line is not written yet */
    struct buffer fields; /* the start of a JSON object; each field ends with a comma */
    uint64_t indexes[INDEXES_MAX];
    size_t index_count;
    struct access_line *calls; /* the lines of the calls in the request, or in an earlier one */
    size_t call_count;
};

/* Appends a field with a text, which ends in "..." where it becomes too long or is not UTF-8.
 * `opening` is "NAME": in quotes. */
static void add_text(struct buffer *fields, const char *opening, struct slice text)
{
    uint8_t escaped[TEXT_BYTES_MAX + 1];
    size_t size = 0, taken = 0;
    while (taken < text.size && size < TEXT_BYTES_MAX) {
        const uint8_t byte = text.data[taken++];
        if (byte == '"' || byte == '\\') escaped[size++] = '\\';
        escaped[size++] = byte < ' ' ? '?' : byte;
    }
    const size_t escaped_size = size;
    while (!utf8_valid(slice_of(escaped, size)))
        size--;
    buffer_append_text(fields, opening);
    buffer_append_byte(fields, '"');
    buffer_append(fields, escaped, size);
    if (taken < text.size || size < escaped_size) buffer_append_text(fields, "...");
    buffer_append_text(fields, "\",");
}

void access_log_begin(struct web_connection *connection, const struct http_request *http)
{
    if (!connection->base.server->options.access_log) return;
    if (connection->access == NULL) connection->access = memory_zero(1, sizeof *connection->access);
    struct buffer *fields = &connection->access->fields;
    connection->access->is_due = true;
    buffer_clear(fields);
    buffer_append_byte(fields, '{');
    if (http == NULL) return;
    add_text(fields, "\"method\":", http->method);
    add_text(fields, "\"address\":",
             http->address.size > 0 ? http->address : address_find(&connection->base, http));
    const struct slice parent = http_traceparent(http);
    if (parent.size > 0)
        add_text(fields, "\"trace_id\":", slice_of(parent.data + TRACE_ID_AT, TRACE_ID_SIZE));
}

void access_log_route(struct web_connection *connection, const struct outline_route *route,
                      const struct operation *operation, struct slice name)
{
    if (connection->access == NULL) return;
    struct buffer *fields = &connection->access->fields;
    const struct fsm *fsm = connection->base.server->fsm;
    if (route != NULL) {
        add_text(fields, "\"route\":", slice_text(route->pattern));
    } else if (operation != NULL) {
        add_text(fields, "\"route\":", slice_text(operation->path));
        if (operation_calls_app(operation) &&
            (fsm_has_command(fsm, name) || fsm_has_query(fsm, name)))
            add_text(fields, "\"name\":", name);
    }
}

void access_log_caller(struct web_connection *connection)
{
    if (connection->access == NULL) return;
    const struct access *access = &connection->base.principal.access;
    struct slice name = slice_text(access->name);
    (void)mp_get_string(access->user, "id", &name);
    if (name.size > 0) add_text(&connection->access->fields, "\"caller\":", name);
    add_text(&connection->access->fields, "\"role\":", slice_text(role_name(access->role)));
}

void web_log_index(const struct server *server, struct web_connection *connection, const char *id,
                   uint64_t index)
{
    if (!server->options.access_log) return;
    struct access_line *line = connection != NULL ? connection->access : NULL;
    if (line != NULL && line->is_due && line->index_count < INDEXES_MAX) {
        line->indexes[line->index_count++] = index;
        return;
    }
    char fields[48];
    snprintf(fields, sizeof fields, "{\"indexes\":[%" PRIu64 "]}", index);
    log_write_fields(LOG_LEVEL_INFO, "access", id, "command", fields);
}

void access_log_write(struct web_connection *connection, int status)
{
    struct access_line *line = connection->access;
    if (line == NULL || !line->is_due) return;

    struct buffer *fields = &line->fields;
    buffer_append_text(fields, "\"status\":");
    buffer_append_integer(fields, status);
    buffer_append_text(fields, ",\"duration_us\":");
    buffer_append_integer(fields, (int64_t)(net_now_us() - connection->began_us));
    for (size_t i = 0; i < line->index_count; i++) {
        buffer_append_text(fields, i == 0 ? ",\"indexes\":[" : ",");
        buffer_append_integer(fields, (int64_t)line->indexes[i]);
    }
    buffer_append_text(fields, line->index_count > 0 ? "]}" : "}");
    buffer_append_byte(fields, 0);

    log_write_fields(LOG_LEVEL_INFO, "access", connection->id, "request",
                     (const char *)fields->data);
    line->is_due = false;
    line->index_count = 0;
}

void access_log_expect_calls(struct web_connection *connection, size_t count)
{
    struct access_line *line = connection->access;
    if (line == NULL) return;
    memory_free(line->calls);
    line->calls = memory_zero(count, sizeof *line->calls);
    line->call_count = count;
}

/* This and the next function let the call's line stand in for that of the request. */
void access_log_begin_call(struct web_connection *connection, size_t position,
                           const struct http_request *http, const struct request *call)
{
    struct access_line *whole = connection->access;
    if (whole == NULL) return;
    struct slice name = {};
    (void)call_name(call->body, &name);
    const char *method = call->kind == REQUEST_QUERY ? "query/NAME" : "command/NAME";
    connection->access = &whole->calls[position];
    access_log_begin(connection, http);
    access_log_route(connection, NULL, operation_of_method(slice_text(method), &(struct slice){}),
                     name);
    access_log_caller(connection);
    connection->access = whole;
}

void access_log_end_call(struct web_connection *connection, size_t position, int status,
                         uint64_t index)
{
    struct access_line *whole = connection->access;
    if (whole == NULL) return;
    connection->access = &whole->calls[position];
    if (index != 0) web_log_index(connection->base.server, connection, connection->id, index);
    access_log_write(connection, status);
    buffer_deinit(&connection->access->fields);
    connection->access = whole;
}

void access_log_close(struct web_connection *connection)
{
    const int no_response = 499; /* as in nginx */
    if (connection->access == NULL) return;
    for (size_t i = 0; i < connection->access->call_count; i++)
        access_log_end_call(connection, i, no_response, 0);
    access_log_write(connection, no_response);
    memory_free(connection->access->calls);
    buffer_deinit(&connection->access->fields);
    memory_free(connection->access);
    connection->access = NULL;
}
