/* See options.h. */
#include "node/server/options.h"

#include "base/msgpack/mp.h"
#include "base/uri.h"
#include "node/server/internal.h"
#include "replicated/codecs/json.h"

#include <stdlib.h>

#define SECONDS_MAX 86400.0
#define WAIT_S      30.0 /* of a live query over msgpack-RPC, by default */
#define EMPTY_ARRAY 0x90
#define NIL         0xc0

bool options_number(struct slice digits, uint64_t *number)
{
    return slice_integer(digits, (int64_t *)number) && *number <= INT64_MAX;
}

enum error_code options_check_names(struct slice map, const char *known, struct error *error)
{
    struct mp_reader reader = mp_reader_of(map);
    struct slice name;
    if (!mp_read_map(&reader, &(uint32_t){0})) return ERROR_OK;
    while (mp_read_string(&reader, &name) && mp_skip(&reader, NULL)) {
        if (slice_is_listed(name, known)) continue;
        name = utf8_for_message(name, 64);
        return error_set(error, ERROR_BAD_REQUEST, "there is no option \"%.*s\": there are %s",
                         SLICE_PRINTF(name), known);
    }
    return ERROR_OK;
}

/* ---- in either protocol ---- */

static double parse_number(struct slice digits) /* -1: the text is not a number */
{
    char text[32], *end;
    if (digits.size == 0 || !slice_to_text(digits, text, sizeof text)) return -1;
    double number = strtod(text, &end);
    return *end == 0 ? number : -1;
}

/* Returns -1 if the value is not a number. The numbers of a URL are strings. */
static double number_of(struct slice value, bool in_url)
{
    struct mp_reader reader = mp_reader_of(value);
    struct mp_item item;
    if (!mp_read(&reader, &item)) return -1;
    if (item.type == MP_STRING && in_url) return parse_number(item.string);
    return item.type == MP_INTEGER ? (double)item.integer
           : item.type == MP_FLOAT ? item.number
                                   : -1;
}

static enum error_code set_consistency(struct request *request, struct slice name,
                                       struct error *error)
{
    if (!slice_is_listed(name, "linearizable, lease, stale"))
        return error_set(error, ERROR_BAD_REQUEST, "consistency is linearizable, lease or stale");
    request->consistency = slice_is(name, "lease")   ? CONSISTENCY_LEASE
                           : slice_is(name, "stale") ? CONSISTENCY_STALE
                                                     : CONSISTENCY_LINEARIZABLE;
    return ERROR_OK;
}

/* Reads the options that every request has: `consistency` and `timeout`. */
static enum error_code read_common(struct slice options, bool in_url, struct request *request,
                                   struct error *error)
{
    struct slice value, name = {0};
    (void)mp_get_string(options, "consistency", &name);
    if (mp_map_get(options, "consistency", &value) &&
        set_consistency(request, name, error) != ERROR_OK)
        return ERROR_BAD_REQUEST;
    if (!mp_map_get(options, "timeout", &value)) return ERROR_OK;
    double seconds = number_of(value, in_url);
    if (!(seconds > 0 && seconds <= SECONDS_MAX))
        return error_set(error, ERROR_BAD_REQUEST,
                         "timeout is a number of seconds, more than 0 and at most a day");
    request->timeout_ms = seconds < 0.001 ? 1 : (uint32_t)(seconds * 1000);
    return ERROR_OK;
}

enum error_code options_set_live(struct live_options *live, struct slice after, double seconds,
                                 struct error *error)
{
    const char *wrong = live_tag_read(after, &(struct live_tag){0});
    if (!(seconds >= 0 && seconds * 1000 <= LIVE_WAIT_MS_MAX))
        wrong = "wait is from 0 to 600 seconds; in a URL it has a unit, as in 500ms, 30s or 5m";
    if (wrong != NULL) return error_set(error, ERROR_BAD_REQUEST, "%s", wrong);
    live->asked = true;
    live->wait_ms = (uint32_t)(seconds * 1000);
    if (after.size > 0) memcpy(live->after, after.data, after.size);
    return ERROR_OK;
}

/* The client libraries report a command in a session under the key "$session.ID.SEQUENCE", with
 * which any client may retry it. Returns false for other keys. */
static bool read_session_key(struct slice key, struct request *request)
{
    return slice_take_prefix(&key, "$session.") &&
           options_number(slice_split(&key, '.'), &request->session) && request->session > 0 &&
           options_number(key, &request->sequence);
}

/* Checks the options for exactly-once execution. The request's session and sequence are set, or 0
 * if not given. */
static enum error_code set_once(struct request *request, bool keyed, struct slice key,
                                struct error *error)
{
    if ((request->session != 0) != (request->sequence != 0))
        return error_set(error, ERROR_BAD_REQUEST, "session and sequence must be given together");
    if (request->session != 0 && keyed)
        return error_set(error, ERROR_BAD_REQUEST,
                         "a command is in a session or under a key, not both");
    return keyed && !read_session_key(key, request) ? request_key(request, key, 0, error)
                                                    : ERROR_OK;
}

/* ---- HTTP ---- */

/* Removes the listed keys from a map. If none is left, the buffer becomes empty. */
static void remove_arguments(struct buffer *arguments, const char *names)
{
    struct buffer all = *arguments;
    struct mp_reader reader = mp_reader_of(buffer_slice(&all));
    struct mp_map kept = {0};
    struct slice key, value;
    *arguments = (struct buffer){0};
    (void)mp_read_map(&reader, &(uint32_t){0});
    while (mp_read_string(&reader, &key) && mp_skip(&reader, &value)) {
        if (slice_is_listed(key, names)) continue;
        if (kept.count == 0) kept = mp_map_begin(arguments);
        mp_write_string(mp_put_pair(&kept), key);
        mp_write_raw(arguments, value);
    }
    buffer_deinit(&all);
}

enum error_code options_read_query(struct slice query, struct request *request,
                                   struct buffer *arguments, struct error *error)
{
    struct buffer own = {0}, *all = arguments != NULL ? arguments : &own;
    if (query.size == 0) return ERROR_OK;
    enum error_code code = uri_query_to_value(query, all, error);
    if (request == NULL) return code;
    if (code == ERROR_OK) code = read_common(buffer_slice(all), true, request, error);
    if (code == ERROR_OK)
        code = options_check_names(buffer_slice(&own), "consistency, timeout", error);
    if (code == ERROR_OK) remove_arguments(all, "consistency, timeout");
    buffer_deinit(&own);
    return code;
}

static enum error_code read_header(const struct http_request *http, const char *name,
                                   uint64_t *number, struct error *error)
{
    struct slice value;
    enum error_code code = http_single_header(http, name, &value, error);
    *number = 0;
    if (code != ERROR_OK || value.size == 0 || (options_number(value, number) && *number > 0))
        return code;
    return error_set(error, ERROR_BAD_REQUEST, "%s is a whole number from 1 to 2^63 - 1", name);
}

enum error_code options_read_headers(const struct http_request *http, struct request *request,
                                     struct error *error)
{
    struct slice key = {0};
    enum error_code code = read_header(http, "moonclave-session", &request->session, error);
    if (code == ERROR_OK) code = read_header(http, "moonclave-sequence", &request->sequence, error);
    if (code == ERROR_OK) code = http_idempotency_key(http, &key, error);
    return code == ERROR_OK ? set_once(request, key.size > 0, key, error) : code;
}

enum error_code options_check_key(const struct outline *outline, const struct request *request,
                                  struct error *error)
{
    struct slice name;
    if (request->kind != REQUEST_COMMAND || request->session != 0 ||
        !call_name(request->body, &name) || !outline_requires_key(outline, name))
        return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "this command needs the header Idempotency-Key: send a new random text, such "
                     "as a UUID, and the "
                     "same one in each retry");
}

enum error_code options_read_calls(const struct http_request *http, struct calls_options *shared,
                                   struct error *error)
{
    struct request *request = &shared->request;
    enum error_code code = options_read_query(http->query, request, NULL, error);
    if (code == ERROR_OK) code = read_header(http, "moonclave-session", &request->session, error);
    if (code == ERROR_OK) code = read_header(http, "moonclave-sequence", &request->sequence, error);
    if (code == ERROR_OK) code = http_idempotency_key(http, &shared->key, error);
    if (code != ERROR_OK || request->sequence == 0) return code;
    return error_set(error, ERROR_BAD_REQUEST, "put each command's sequence number into its line");
}

/* The line's array has a head of one byte, and begins with the kind. Replacing both by another head
 * leaves [name, arguments]. */
enum error_code options_read_call(struct slice line, size_t position,
                                  const struct calls_options *shared, struct request *request,
                                  struct buffer *body, struct error *error)
{
    struct error why;
    *request = shared->request;
    buffer_clear(body);
    if (json_to_call(line, body, &why) != ERROR_OK)
        return error_set(error, why.code, "the call, read as JSON: %.400s", why.text);

    struct mp_reader reader = mp_reader_of(buffer_slice(body));
    struct slice kind = {}, name;
    struct mp_item last = {.type = MP_NIL};
    uint32_t count;
    bool is_valid = mp_read_array(&reader, &count) && count <= 4 && mp_read_string(&reader, &kind);
    struct slice call = mp_rest(&reader);
    is_valid = is_valid && mp_read_string(&reader, &name) && mp_skip(&reader, NULL);
    call.size -= mp_rest(&reader).size;
    if (is_valid && count == 4) (void)mp_read(&reader, &last);

    const bool is_query = slice_is(kind, "query"), is_text = last.type == MP_STRING;
    const bool is_numbered = !is_query && last.type == MP_INTEGER && last.integer > 0;
    if (!is_valid || !(is_query || slice_is(kind, "command")) ||
        !(last.type == MP_NIL || is_text || is_numbered))
        return error_set(
            error, ERROR_BAD_REQUEST,
            "a call is [\"command\", NAME, ARGUMENTS] or [\"query\", NAME, ARGUMENTS]. "
            "A command may add its key or sequence number, and a query its consistency");
    if (name.size > NAME_MAX_BYTES)
        return error_set(error, ERROR_BAD_REQUEST, "the name of the call has more than %d bytes",
                         NAME_MAX_BYTES);

    request->kind = is_query ? REQUEST_QUERY : REQUEST_COMMAND;
    if (is_numbered) request->sequence = (uint64_t)last.integer;
    if (is_query || is_text) request->session = 0;

    enum error_code code = ERROR_OK;
    if (is_query && is_text)
        code = set_consistency(request, last.string, error);
    else if (!is_query && (is_text || is_numbered || shared->key.size == 0))
        code = set_once(request, is_text, last.string, error);
    else if (!is_query)
        code = request_key(request, shared->key, position, error);

    memmove(body->data + 1, call.data, call.size);
    body->data[0] = EMPTY_ARRAY + 2;
    body->size = 1 + call.size;
    request->body = buffer_slice(body);
    return code;
}

static double duration_of(struct slice text) /* in seconds; negative: not a number with a unit */
{
    size_t size = text.size;
    while (size > 0 && text.data[size - 1] > '9')
        size--;
    struct slice unit = slice_from(text, size);
    if (unit.size == 0 || !slice_is_listed(unit, "ms, s, m")) return -1;
    return parse_number(slice_of(text.data, size)) * (unit.size == 2        ? 0.001
                                                      : unit.data[0] == 'm' ? 60
                                                                            : 1);
}

enum error_code options_take_live(const struct http_request *http, struct buffer *arguments,
                                  struct live_options *live, struct error *error)
{
    struct slice all = buffer_slice(arguments), value, after = {0};
    enum error_code code = ERROR_OK;
    if (all.size == 0) return code;
    if (mp_get_string(all, "live", &value) && value.size == 0) {
        live->streams = !slice_is(http->method, "HEAD");
        code = http_single_header(http, "last-event-id", &after, error);
        if (code == ERROR_OK) code = options_set_live(live, after, 0, error);
        remove_arguments(arguments, "live");
    } else if (mp_get_string(all, "wait", &value)) {
        bool tagged = mp_get_string(all, "after", &after) && after.size > 0 &&
                      live_tag_read(after, &(struct live_tag){0}) == NULL;
        if (!tagged && duration_of(value) < 0) return code;
        code = options_set_live(live, after, duration_of(value), error);
        remove_arguments(arguments, "wait, after");
    }
    return code;
}

/* ---- msgpack-RPC ---- */

/* Returns false if the option is given, but is not a number from 1 to INT64_MAX. */
static bool read_number(struct slice options, const char *name, uint64_t *number)
{
    struct slice value;
    if (!mp_map_get(options, name, &value)) return true;
    return mp_get_u64(options, name, number) && *number > 0 && *number <= INT64_MAX;
}

static enum error_code read_once(struct slice options, struct request *request, struct error *error)
{
    struct slice value, key = {0};
    if (!read_number(options, "session", &request->session) ||
        !read_number(options, "sequence", &request->sequence))
        return error_set(error, ERROR_BAD_REQUEST,
                         "session and sequence are whole numbers from 1 to 2^63 - 1");
    bool keyed = mp_map_get(options, "key", &value);
    if (keyed && !mp_get_string(options, "key", &key))
        return error_set(error, ERROR_BAD_REQUEST, "key is a string");
    return set_once(request, keyed, key, error);
}

static enum error_code read_live(struct slice options, struct live_options *live,
                                 struct error *error)
{
    struct slice value, after = {0};
    if (mp_map_get(options, "after", &value) && value.data[0] != NIL &&
        !mp_get_string(options, "after", &after))
        return error_set(error, ERROR_BAD_REQUEST, "after is the tag of the last answer, a string");
    return options_set_live(
        live, after, mp_map_get(options, "wait", &value) ? number_of(value, false) : WAIT_S, error);
}

enum error_code options_read_params(struct slice params, struct slice *arguments,
                                    struct request *request, struct live_options *live,
                                    struct error *error)
{
    static const uint8_t empty_array = EMPTY_ARRAY;
    struct mp_reader reader = mp_reader_of(params);
    uint32_t count;
    struct slice options;
    *arguments = slice_of(&empty_array, 1);
    if (!mp_read_array(&reader, &count) || count > 2 ||
        (count > 0 && !mp_skip(&reader, arguments)) || (count > 1 && !mp_skip(&reader, &options)))
        return error_set(error, ERROR_BAD_REQUEST,
                         "params are [arguments] or [arguments, options]");
    if (count < 2) return ERROR_OK;

    reader = mp_reader_of(options);
    if (options.data[0] != EMPTY_ARRAY && options.data[0] != NIL && !mp_read_map(&reader, &count))
        return error_set(error, ERROR_BAD_REQUEST, "options are a map");

    const char *known = "consistency, timeout, session, sequence, key, user";
    if (request->kind == REQUEST_LIVE) known = "consistency, timeout, after, wait, user";
    if (request->kind == REQUEST_ADMIN) known = "consistency, timeout";
    (void)mp_map_get(options, "user", &request->as_user);
    if (options_check_names(options, known, error) != ERROR_OK ||
        read_common(options, false, request, error) != ERROR_OK)
        return error->code;

    if (request->kind == REQUEST_LIVE) return read_live(options, live, error);
    return request->kind == REQUEST_COMMAND ? read_once(options, request, error) : ERROR_OK;
}
