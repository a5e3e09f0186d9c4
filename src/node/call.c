/* See call.h. */
#include "node/call.h"

#include "base/mp.h"
#include "base/uri.h"

#include <stdio.h>
#include <stdlib.h>

#define SECONDS_MAX 86400.0
#define EMPTY_ARRAY 0x90

bool call_number(struct slice digits, uint64_t *number)
{
    *number = 0;
    if (digits.size == 0 || digits.size > 19) return false;
    for (size_t i = 0; i < digits.size; i++) {
        if (digits.data[i] < '0' || digits.data[i] > '9') return false;
        *number = *number * 10 + (uint64_t)(digits.data[i] - '0');
    }
    return *number <= INT64_MAX;
}

/* ---- in either protocol ---- */

static enum error_code set_consistency(struct request *request, struct slice name, struct error *error)
{
    static const char *const names[] = {
        [CONSISTENCY_LINEARIZABLE] = "linearizable",
        [CONSISTENCY_LEASE] = "lease",
        [CONSISTENCY_STALE] = "stale",
    };
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (!slice_equal(name, slice_text(names[i]))) continue;
        request->consistency = (enum consistency)i;
        return ERROR_OK;
    }
    return error_set(error, ERROR_BAD_REQUEST, "consistency is linearizable, lease or stale");
}

static enum error_code set_timeout(struct request *request, double seconds, struct error *error)
{
    if (!(seconds > 0 && seconds <= SECONDS_MAX))
        return error_set(error, ERROR_BAD_REQUEST, "timeout is a number of seconds, more than 0 and at most a day");
    request->timeout_ms = seconds < 0.001 ? 1 : (uint32_t)(seconds * 1000);
    return ERROR_OK;
}

/* Session and sequence are set, or 0 if not given. */
static enum error_code set_once(struct request *request, bool keyed, struct slice key, struct error *error)
{
    if ((request->session != 0) != (request->sequence != 0))
        return error_set(error, ERROR_BAD_REQUEST, "session and sequence must be given together");
    if (request->session != 0 && keyed)
        return error_set(error, ERROR_BAD_REQUEST, "a command is in a session or under a key, not both");
    return keyed ? request_key(request, key, 0, error) : ERROR_OK;
}

/* ---- HTTP ---- */

static double seconds_of(struct slice value)
{
    char text[32], *end;
    snprintf(text, sizeof text, "%.*s", (int)(value.size < 31 ? value.size : 31), (const char *)value.data);
    double seconds = strtod(text, &end);
    return *text == 0 || *end != 0 ? -1 : seconds;
}

enum error_code call_read_query(struct slice query, struct request *request, struct buffer *arguments,
                                struct error *error)
{
    struct buffer all = {0};
    struct mp_map kept = {0};
    struct slice key, value;
    uint32_t count = 0;
    enum error_code code = uri_query_to_value(query, &all);
    if (code != ERROR_OK) error_set(error, code, "%s", URI_QUERY_MALFORMED);
    struct mp_reader reader = mp_reader_of(buffer_slice(&all));
    if (code == ERROR_OK) (void)mp_read_map(&reader, &count);
    for (; code == ERROR_OK && count > 0 && mp_read_string(&reader, &key) && mp_read_string(&reader, &value); count--) {
        if (slice_equal(key, slice_text("consistency"))) {
            code = set_consistency(request, value, error);
        } else if (slice_equal(key, slice_text("timeout"))) {
            code = set_timeout(request, seconds_of(value), error);
        } else if (arguments != NULL) {
            if (kept.count == 0) kept = mp_map_begin(arguments);
            mp_write_string(mp_put_pair(&kept), key);
            mp_write_string(arguments, value);
        } else {
            struct slice shown = utf8_shown(key, 64);
            code = error_set(error, ERROR_BAD_REQUEST,
                             "there is no parameter \"%.*s\" here: there are consistency and timeout",
                             (int)shown.size, (const char *)shown.data);
        }
    }
    buffer_deinit(&all);
    return code;
}

static enum error_code read_header(const struct http_request *http, const char *name,
                                   uint64_t *number, struct error *error)
{
    struct slice value;
    enum error_code code = http_single_header(http, name, &value, error);
    *number = 0;
    if (code != ERROR_OK || value.size == 0 || (call_number(value, number) && *number > 0)) return code;
    return error_set(error, ERROR_BAD_REQUEST, "%s is a whole number from 1 to 2^63 - 1", name);
}

enum error_code call_read_headers(const struct http_request *http, struct request *request, struct error *error)
{
    struct slice key = {0};
    enum error_code code = read_header(http, "moonclave-session", &request->session, error);
    if (code == ERROR_OK) code = read_header(http, "moonclave-sequence", &request->sequence, error);
    if (code == ERROR_OK) code = http_idempotency_key(http, &key, error);
    return code == ERROR_OK ? set_once(request, key.size > 0, key, error) : code;
}

/* ---- msgpack-RPC ---- */

static enum error_code check_options(struct slice options, struct error *error)
{
    static const char known[] = "consistency, timeout, session, sequence, key";
    struct mp_reader reader = mp_reader_of(options);
    struct slice name, value;
    uint32_t count;
    if (!mp_read_map(&reader, &count)) return error_set(error, ERROR_BAD_REQUEST, "options are a map");
    for (; count > 0 && mp_read_string(&reader, &name) && mp_skip(&reader, &value); count--) {
        if (slice_is_listed(name, known)) continue;
        struct slice shown = utf8_shown(name, 64);
        return error_set(error, ERROR_BAD_REQUEST, "there is no option \"%.*s\": there are %s", (int)shown.size,
                         (const char *)shown.data, known);
    }
    return ERROR_OK;
}

/* False: the option is given, but is not such a number. */
static bool read_number(struct slice options, const char *name, uint64_t *number)
{
    struct slice value;
    if (!mp_map_get(options, name, &value)) return true;
    return mp_get_u64(options, name, number) && *number > 0 && *number <= INT64_MAX;
}

static enum error_code read_once(struct slice options, struct request *request, struct error *error)
{
    struct slice value, key = {0};
    if (!read_number(options, "session", &request->session) || !read_number(options, "sequence", &request->sequence))
        return error_set(error, ERROR_BAD_REQUEST, "session and sequence are whole numbers from 1 to 2^63 - 1");
    bool keyed = mp_map_get(options, "key", &value);
    if (keyed && !mp_get_string(options, "key", &key))
        return error_set(error, ERROR_BAD_REQUEST, "key is a string");
    return set_once(request, keyed, key, error);
}

static enum error_code read_options(struct slice options, struct request *request, struct error *error)
{
    struct slice value, name = {0};
    struct mp_item item;
    if (options.data[0] == EMPTY_ARRAY || options.data[0] == 0xc0) return ERROR_OK; /* none, in any form */
    enum error_code code = check_options(options, error);
    if (code == ERROR_OK && mp_map_get(options, "consistency", &value)) {
        (void)mp_get_string(options, "consistency", &name);
        code = set_consistency(request, name, error);
    }
    if (code == ERROR_OK && mp_map_get(options, "timeout", &value)) {
        struct mp_reader reader = mp_reader_of(value);
        bool read = mp_read(&reader, &item);
        code = set_timeout(request, read && item.type == MP_INTEGER ? (double)item.integer
                                    : read && item.type == MP_FLOAT ? item.number : -1, error);
    }
    return code == ERROR_OK && request->kind == REQUEST_COMMAND ? read_once(options, request, error) : code;
}

enum error_code call_read_params(struct slice params, struct slice *arguments, struct request *request,
                                 struct error *error)
{
    static const uint8_t empty_array = EMPTY_ARRAY;
    struct mp_reader reader = mp_reader_of(params);
    uint32_t count;
    struct slice options;
    *arguments = slice_of(&empty_array, 1);
    if (!mp_read_array(&reader, &count) || count > 2 || (count > 0 && !mp_skip(&reader, arguments)) ||
        (count > 1 && !mp_skip(&reader, &options)))
        return error_set(error, ERROR_BAD_REQUEST, "params are [arguments] or [arguments, options]");
    return count > 1 ? read_options(options, request, error) : ERROR_OK;
}
