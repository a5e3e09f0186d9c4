/* Shared by all protocols: the body of an error, which has the same two keys for every client;
 * idempotency keys and sessions; and the HTTP headers that scripts and the node read. */
#include "replicated/request/request.h"

#include "base/advice.h"
#include "base/msgpack/mp.h"
#include "replicated/codecs/digests.h"

#include <inttypes.h>
#include <assert.h>
#include <stdio.h>
#include <string.h>

#define ARRAY_OF_TWO 0x92
/* Clients without a token share their idempotency keys, so a key that is short enough to collide by
 * accident is rejected. */
#define ANONYMOUS_KEY_MIN 16

void call_add_caller(struct buffer *out, size_t start, const struct access *access)
{
    if (access->user.size > 0) {
        out->data[start]++;
        buffer_append_slice(out, access->user);
    }
    if (access->role == ROLE_UNSET || access->role == ROLE_USER) return;
    const struct slice role = slice_text(role_name(access->role)), name = slice_text(access->name);
    out->data[start]++;
    mp_write_string_head(out, (uint32_t)(role.size + 1 + name.size), true);
    buffer_append_slice(out, role);
    buffer_append_byte(out, '.');
    buffer_append_slice(out, name);
}

bool call_name(struct slice body, struct slice *name)
{
    struct mp_reader reader = mp_reader_of(body);
    return mp_read_array(&reader, &(uint32_t){0}) && mp_read_string(&reader, name);
}

struct slice call_split(struct slice body, struct slice *caller)
{
    *caller = (struct slice){0};
    if (body.size == 0 || body.data[0] < ARRAY_OF_TWO || body.data[0] > ARRAY_OF_TWO + 2)
        return body;
    struct mp_reader reader = mp_reader_of(slice_from(body, 1));
    if (body.data[0] > ARRAY_OF_TWO && mp_skip(&reader, NULL) && mp_skip(&reader, NULL)) {
        const struct slice rest = mp_rest(&reader);
        struct mp_item first;
        if (mp_read(&reader, &first) && (first.type == MP_MAP || first.type == MP_STRING))
            *caller = rest;
    }
    return slice_of(body.data + 1, body.size - 1 - caller->size);
}

struct slice caller_user(struct slice caller)
{
    struct mp_reader reader = mp_reader_of(caller), head = reader;
    struct slice user;
    return mp_read_map(&head, &(uint32_t){0}) && mp_skip(&reader, &user) ? user : (struct slice){0};
}

struct slice caller_role(struct slice caller, struct slice *name)
{
    struct mp_reader reader = mp_reader_of(caller);
    *name = slice_text("");
    const bool has_user = mp_get_string(caller, "id", name) && mp_skip(&reader, NULL);
    if (mp_read_string(&reader, name)) return slice_split(name, '.');
    return slice_text(role_name(has_user ? ROLE_USER : ROLE_INTERNAL));
}

uint64_t caller_owner(struct slice caller)
{
    if (caller_user(caller).size > 0) return access_user_owner(caller);
    struct access access = {0};
    struct slice name;
    const struct slice role = caller_role(caller, &name);
    if (slice_is(role, role_name(ROLE_ANYBODY))) return OWNER_ANONYMOUS;
    if (!role_from_name(role, &access.role)) return 0;
    return slice_to_text(name, access.name, sizeof access.name) ? access_owner(&access) : 0;
}

void reply_write_error(struct buffer *out, enum error_code code, const char *message)
{
    reply_write_logged(out, code, "", message);
}

void reply_write_logged(struct buffer *out, enum error_code code, const char *id,
                        const char *message)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "code", error_name(error_for_client(code)));
    if (id[0] != 0) mp_put_text(&map, "id", id);
    mp_put_text(&map, "message", message ? message : error_help(code));
}

void reply_with_message(struct slice body, struct slice message, struct buffer *out)
{
    struct slice field = {0};
    const bool has_message = mp_map_get(body, "message", &field);
    assert(has_message);
    const size_t field_at = (size_t)(field.data - body.data);
    buffer_clear(out);
    buffer_append(out, body.data, field_at);
    mp_write_string(out, message);
    buffer_append_slice(out, slice_from(body, field_at + field.size));
}

void reply_write_uncertain(struct buffer *out, struct slice body)
{
    struct buffer text = {0}, copy = {0};
    struct slice message, status;
    if (mp_get_string(body, "message", &message)) {
        buffer_append_text(&text, "the request may have taken effect before this error: ");
        buffer_append_slice(&text, message);
        reply_with_message(body, buffer_slice(&text), &copy);
        body = buffer_slice(&copy);
    }

    /* The statuses 429, 503 and 507 promise that a request has had no effect, so the client would
     * send it again. */
    if (mp_map_get(body, "status", &status)) {
        const size_t status_at = (size_t)(status.data - body.data);
        buffer_append(out, body.data, status_at);
        mp_write_integer(out, 504);
        body = slice_from(body, status_at + status.size);
    }
    buffer_append_slice(out, body);

    buffer_deinit(&text);
    buffer_deinit(&copy);
}

struct slice reply_with_advice(const struct reply *reply, struct buffer *scratch)
{
    struct slice message;
    const bool is_rejection = reply->code == ERROR_REJECTED || reply->code == ERROR_BAD_REQUEST;
    if ((reply->code != ERROR_COMMAND_FAILED && reply->code != ERROR_STATE_FULL &&
         reply->code != ERROR_NO_SUCH_COMMAND && !is_rejection) ||
        !mp_get_string(reply->body, "message", &message))
        return reply->body;
    /* Rejections are in the app's own words, except for those of values that are too deep. */
    static const char too_deep[] = "nested too deep";
    if (is_rejection && !memmem(message.data, message.size, too_deep, strlen(too_deep)))
        return reply->body;
    struct buffer advised = {0};
    advice_write(&advised, message);
    reply_with_message(reply->body, buffer_slice(&advised), scratch);
    buffer_deinit(&advised);
    return buffer_slice(scratch);
}

bool request_is_error_status(int64_t status)
{
    return status >= 400 && status <= 599;
}

int request_rejection_status(struct slice code)
{
    enum error_code ours;
    bool known = error_from_name((const char *)code.data, code.size, &ours) &&
                 error_for_client(ours) == ours;
    return error_http_status(
        known && ours != ERROR_OK && error_http_status(ours) < 500 ? ours : ERROR_REJECTED);
}

int reply_http_status(const struct reply *reply)
{
    struct slice code = {0};
    uint64_t status;
    if (reply->code != ERROR_REJECTED) return error_http_status(reply->code);
    if (mp_get_u64(reply->body, "status", &status) && request_is_error_status((int64_t)status))
        return (int)status;
    (void)mp_get_string(reply->body, "code", &code);
    return request_rejection_status(code);
}

bool request_status_denies_effect(int status)
{
    return status == 429 || status == 503 || status == 507;
}

/* ---- exactly once ---- */

/* Returns true if an app's rejection with this HTTP status means "try again". That is true of 408,
 * 429 and every status above 500. */
static bool is_retry_status(int status)
{
    return status == 408 || status == 429 || status > 500;
}

bool reply_is_final(const struct reply *reply)
{
    switch (reply->code) {
    case ERROR_OK:
    case ERROR_COMMAND_FAILED:
    case ERROR_NO_SUCH_COMMAND:
    case ERROR_BAD_REQUEST: return true;
    case ERROR_REJECTED: return !is_retry_status(reply_http_status(reply));
    default: return false;
    }
}

enum error_code request_key(struct request *request, struct slice key, uint64_t nth,
                            struct error *error)
{
    if (key.size == 0 || key.size > REQUEST_KEY_MAX)
        return error_set(error, ERROR_BAD_REQUEST, "an idempotency key has 1 to %d bytes",
                         REQUEST_KEY_MAX);
    uint8_t bytes[REQUEST_KEY_MAX + 8];
    uint64_t hash[2];
    put_u64(bytes, nth);
    memcpy(bytes + 8, key.data, key.size);
    digest_128(slice_of(bytes, key.size + 8), hash);
    request->kind = REQUEST_KEYED;
    request->session = hash[0];
    request->sequence = hash[1];
    return ERROR_OK;
}

static const char *const actions[] = {
    [SESSION_OPEN] = "open",
    [SESSION_RENEW] = "renew",
    [SESSION_CLOSE] = "close",
    [SESSION_OPEN_SPARE] = "spare",
};

void session_body_write(struct buffer *out, enum session_action action, uint64_t acknowledged)
{
    mp_write_array(out, action == SESSION_RENEW ? 2 : 1);
    mp_write_text(out, actions[action]);
    if (action == SESSION_RENEW) mp_write_u64(out, acknowledged);
}

bool session_body_read(struct slice body, enum session_action *action, uint64_t *acknowledged)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice name;
    uint32_t count;
    *acknowledged = 0;
    if (!mp_read_array(&reader, &count) || count == 0 || !mp_read_string(&reader, &name))
        return false;
    for (size_t i = 0; i < sizeof actions / sizeof *actions; i++) {
        if (!slice_is(name, actions[i])) continue;
        *action = (enum session_action)i;
        if (i != SESSION_RENEW) return count == 1 && mp_at_end(&reader);
        return count == 2 && mp_read_u64(&reader, acknowledged) && mp_at_end(&reader);
    }
    return false;
}

/* ---- headers ---- */

bool http_header_is_valid(const struct http_header *header)
{
    static const bool delimiters[0x7f] = {
        ['"'] = true, ['('] = true,  [')'] = true, [','] = true, ['/'] = true, [':'] = true,
        [';'] = true, ['<'] = true,  ['='] = true, ['>'] = true, ['?'] = true, ['@'] = true,
        ['['] = true, ['\\'] = true, [']'] = true, ['{'] = true, ['}'] = true};
    for (size_t i = 0; i < header->name.size; i++) {
        uint8_t byte = header->name.data[i];
        if (byte <= ' ' || byte >= 0x7f || delimiters[byte]) return false;
    }
    for (size_t i = 0; i < header->value.size; i++) {
        uint8_t byte = header->value.data[i];
        if ((byte < ' ' && byte != '\t') || byte == 0x7f) return false;
    }
    return header->name.size > 0;
}

enum error_code http_single_header(const struct http_request *request, const char *name,
                                   struct slice *value, struct error *error)
{
    struct slice wanted = slice_text(name);
    bool found = false;
    *value = slice_of(NULL, 0);
    for (size_t i = 0; i < request->header_count; i++) {
        if (!slice_equal(request->headers[i].name, wanted)) continue;
        if (found) return error_set(error, ERROR_BAD_REQUEST, "the header %s appears twice", name);
        found = true;
        *value = request->headers[i].value;
    }
    while (value->size > 0 && memchr(" \t", value->data[0], 2) != NULL)
        *value = slice_from(*value, 1);
    while (value->size > 0 && memchr(" \t", value->data[value->size - 1], 2) != NULL)
        value->size--;
    if (found && value->size == 0)
        return error_set(error, ERROR_BAD_REQUEST, "the header %s is empty", name);
    return ERROR_OK;
}

struct slice http_traceparent(const struct http_request *request)
{
    static const char zeros[] = "00-00000000000000000000000000000000-0000000000000000-00";
    const size_t size = sizeof zeros - 1, parent_at = TRACE_ID_AT + TRACE_ID_SIZE + 1;
    const struct slice none = {0};
    struct slice value;
    if (http_single_header(request, "traceparent", &value, NULL) != ERROR_OK || value.size < size)
        return none;

    for (size_t i = 0; i < size; i++) {
        const uint8_t byte = value.data[i];
        const bool is_hex = (byte >= '0' && byte <= '9') || (byte >= 'a' && byte <= 'f');
        if (zeros[i] == '-' ? byte != '-' : !is_hex) return none;
    }

    /* Only later versions may have more fields. */
    if (value.size > size && (memcmp(value.data, "00", 2) == 0 || value.data[size] != '-'))
        return none;

    const bool is_reserved =
        memcmp(value.data, "ff", 2) == 0 ||
        memcmp(value.data + TRACE_ID_AT, zeros + TRACE_ID_AT, TRACE_ID_SIZE) == 0 ||
        memcmp(value.data + parent_at, zeros + parent_at, 16) == 0;
    return is_reserved ? none : value;
}

enum error_code http_check_charset(struct slice content_type, struct error *error)
{
    static const char *const fine[] = {"utf-8", "utf8", "us-ascii"};
    static const char parameter[] = "charset=";
    const char *text = (const char *)content_type.data;
    size_t size = sizeof parameter - 1, at = 0;
    while (at + size <= content_type.size &&
           (text[at + size - 1] != '=' || strncasecmp(text + at, parameter, size) != 0))
        at++;
    if (at + size > content_type.size) return ERROR_OK;

    at += size;
    if (at < content_type.size && text[at] == '"') at++;
    size_t end = at;
    while (end < content_type.size && memchr("\"; \t", text[end], 4) == NULL)
        end++;

    for (size_t i = 0; i < sizeof fine / sizeof *fine; i++) {
        if (slice_is_word(slice_of(text + at, end - at), fine[i])) return ERROR_OK;
    }

    struct slice shown = utf8_for_message(slice_of(text + at, end - at), 64);
    return error_set(error, ERROR_BAD_REQUEST,
                     "JSON is read as UTF-8, and the content-type says %.*s", SLICE_PRINTF(shown));
}

enum error_code http_idempotency_key(const struct http_request *request, struct slice *key,
                                     struct error *error)
{
    enum error_code code = http_single_header(request, "idempotency-key", key, error);
    if (code != ERROR_OK || key->size == 0) return code;
    if (key->size >= 2 && key->data[0] == '"' && key->data[key->size - 1] == '"')
        *key = slice_of(key->data + 1, key->size - 2);
    if (request->access != NULL && request->access->role <= ROLE_ANYBODY &&
        key->size < ANONYMOUS_KEY_MIN)
        return error_set(error, ERROR_BAD_REQUEST,
                         "clients without a token share their idempotency keys: send a "
                         "random key of at least %d bytes, such as a UUID",
                         ANONYMOUS_KEY_MIN);
    if (key->size > 0 && key->size <= REQUEST_KEY_MAX) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST, "idempotency-key has 1 to %d bytes",
                     REQUEST_KEY_MAX);
}

/* ---- live queries ---- */

#define TAG_DIGITS 24 /* after the index and a dot */

void live_tag_write(struct buffer *out, const struct live_tag *tag)
{
    char text[LIVE_TAG_MAX];
    snprintf(text, sizeof text, "%" PRIu64 ".%016" PRIx64 "%08" PRIx32, tag->index, tag->hash,
             tag->origin);
    mp_write_text(out, text);
}

const char *live_tag_read(struct slice text, struct live_tag *tag)
{
    static const char wrong[] =
        "this is not the tag of a result: pass the last tag or event id unchanged, or none";
    uint64_t parts[2] = {0};
    int64_t index;
    *tag = (struct live_tag){0};
    if (text.size == 0) return NULL;

    if (text.size < TAG_DIGITS + 2 || text.size >= LIVE_TAG_MAX) return wrong;
    size_t dot = text.size - TAG_DIGITS - 1;
    if (text.data[dot] != '.' || !slice_integer(slice_of(text.data, dot), &index) || index < 0)
        return wrong;

    for (size_t i = 0; i < TAG_DIGITS; i++) {
        uint8_t digit = text.data[dot + 1 + i];
        if ((digit < '0' || digit > '9') && (digit < 'a' || digit > 'f')) return wrong;
        parts[i / 16] =
            parts[i / 16] << 4 | (uint64_t)(digit <= '9' ? digit - '0' : digit - 'a' + 10);
    }

    *tag = (struct live_tag){(uint64_t)index, parts[0], (uint32_t)parts[1]};
    return NULL;
}

void live_body_end(struct buffer *body, struct slice tag, uint64_t wait_ms)
{
    mp_write_string(body, tag);
    mp_write_u64(body, wait_ms);
}

const char *live_body_read(struct slice *body, struct live_tag *tag, uint64_t *wait_ms)
{
    struct mp_reader reader = mp_reader_of(*body);
    struct slice text;
    bool valid =
        mp_skip(&reader, body) && mp_read_string(&reader, &text) && mp_read_u64(&reader, wait_ms);
    return valid && *wait_ms <= LIVE_WAIT_MS_MAX ? live_tag_read(text, tag)
                                                 : "the live query is malformed";
}
