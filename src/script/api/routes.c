/*
 * Matches a request by trying all routes in order; worker/load.lua has sorted the most specific
 * ones first. Apps have about a dozen routes, and trying that many costs less than creating the
 * handler's first table. internal.h has the matching rules.
 */
#include "script/api/internal.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/uri.h"

#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

/* ---- matching ---- */

/* Compares the decoded segment, because "/%6bv" is "/kv" (RFC 3986, section 6.2.2.2). */
static bool literal_matches(struct slice literal, struct slice piece)
{
    if (slice_equal(literal, piece)) return true;
    if (piece.size == 0 || !memchr(piece.data, '%', piece.size)) return false;
    struct buffer decoded = {0};
    bool matches = uri_percent_decode(piece, false, &decoded) == ERROR_OK &&
                   slice_equal(literal, buffer_slice(&decoded));
    buffer_deinit(&decoded);
    return matches;
}

static bool path_matches(const struct route *route, struct slice path, struct slice *params)
{
    const uint8_t *at = path.data, *end = at + path.size;
    for (size_t i = 0; i < route->segment_count; i++) {
        const struct segment *segment = &route->segments[i];
        if (at == end || *at != '/') return false;
        at++;
        if (segment->kind == SEGMENT_REST) {
            *params = slice_of(at, (size_t)(end - at));
            return true;
        }
        const uint8_t *stop = memchr(at, '/', (size_t)(end - at));
        struct slice piece = slice_of(at, (size_t)((stop ? stop : end) - at));
        if (segment->kind == SEGMENT_LITERAL && !literal_matches(segment->text, piece))
            return false;
        if (segment->kind == SEGMENT_PARAMETER) {
            if (piece.size == 0) return false;
            *params++ = piece;
        }
        at = piece.data + piece.size;
    }
    return at == end;
}

static bool names_literally(const struct route *route, size_t segments)
{
    for (size_t i = 0; i < segments; i++) {
        if (i == route->segment_count || route->segments[i].kind != SEGMENT_LITERAL) return false;
    }
    return true;
}

/* ---- the routes of an app ---- */

void routes_deinit(struct routes *routes)
{
    for (size_t i = 0; i < routes->count; i++)
        memory_free(routes->list[i].pattern);
    memory_free(routes->list);
    *routes = (struct routes){0};
}

void routes_add(struct routes *routes, const char *pattern, int handler)
{
    routes->list =
        memory_grow(routes->list, routes->count, &routes->capacity, sizeof *routes->list);
    struct route *route = &routes->list[routes->count++];
    *route = (struct route){.pattern = memory_copy_text(pattern), .handler = handler};
    const char *at = strchr(route->pattern, ' ');
    route->method = slice_of(route->pattern, (size_t)(at - route->pattern));
    at += strspn(at, " ");
    while (*at == '/') {
        struct segment *segment = &route->segments[route->segment_count++];
        const char *start = ++at;
        at += strcspn(at, "/");
        segment->kind = *start == ':'   ? SEGMENT_PARAMETER
                        : *start == '*' ? SEGMENT_REST
                                        : SEGMENT_LITERAL;
        if (segment->kind != SEGMENT_LITERAL) start++;
        segment->text = slice_of(start, (size_t)(at - start));
    }
}

const struct route *routes_match(const struct routes *routes, struct slice method,
                                 struct slice path, size_t literals,
                                 struct slice params[ROUTE_SEGMENTS_MAX], bool *path_known)
{
    bool head = slice_is(method, "HEAD");
    const struct route *get = NULL;
    *path_known = false;
    for (size_t i = 0; i < routes->count; i++) {
        const struct route *route = &routes->list[i];
        if (!names_literally(route, literals) || !path_matches(route, path, params)) continue;
        *path_known = true;
        if (slice_equal(route->method, method)) return route;
        if (head && !get && slice_is(route->method, "GET")) get = route;
    }
    if (get) path_matches(get, path, params);
    return get;
}

/* ---- outlines: their bytes are vm->access, a boolean for on_event, and the patterns in their
 * order ---- */

#define TOKEN_HEADER_BYTES_MAX 64 /* as in lua/moonclave/worker/load.lua */

struct named_rule {
    struct slice name; /* within outline->access */
    struct outline_rule rule;
};

struct outline {
    struct buffer access;
    struct named_rule *names; /* the commands and queries that a rule covers */
    size_t name_count, name_capacity;
    bool hears_events, authenticates, is_public;
    char token_header[TOKEN_HEADER_BYTES_MAX + 1]; /* empty: none */
    struct slice errors; /* within `access`: the report of worker/routes/errors.lua */
    struct slice cors;   /* within `access`: the report of worker/cors.lua */
    struct routes routes;
    struct outline_route *served; /* one for each route */
    struct outline_route authenticator;
};

void api_outline(const struct api *api, struct buffer *out)
{
    const struct vm *vm = api->vm;
    mp_write_raw(out, buffer_slice(&vm->access));
    mp_write_boolean(out, vm->on_event != LUA_REFNIL);
    for (size_t i = 0; i < vm->routes.count; i++) {
        const char *pattern = vm->routes.list[i].pattern;
        mp_write_string(out, slice_of(pattern, strlen(pattern) + 1));
    }
}

static bool can_parse(struct slice pattern)
{
    size_t segments = 0;
    for (size_t i = 0; i < pattern.size; i++)
        segments += pattern.data[i] == '/';
    return segments <= ROUTE_SEGMENTS_MAX && memchr(pattern.data, 0, pattern.size) != NULL &&
           strchr((const char *)pattern.data, ' ') != NULL;
}

/* A rule that is missing or not valid admits nobody. */
static enum role role_of(struct slice text)
{
    enum role role;
    if (slice_is_word(text, "public")) return ROLE_ANYBODY;
    if (slice_is_word(text, "user")) return ROLE_USER;
    return role_from_name(text, &role) ? role : ROLE_INTERNAL;
}

/* Reads a word, or a map { role, callers } (lua/moonclave/worker/rule.lua). */
static struct outline_rule rule_of(struct slice value)
{
    struct mp_reader reader = mp_reader_of(value);
    struct slice word, callers = {0};
    bool valid = mp_read_string(&reader, &word) ||
                 (mp_get_string(value, "role", &word) && mp_map_get(value, "callers", &callers));
    return (struct outline_rule){valid ? role_of(word) : ROLE_INTERNAL, callers};
}

static bool name_matches(struct slice pattern, struct slice name)
{
    if (pattern.size > 0 && pattern.data[pattern.size - 1] == '*') {
        pattern.size--;
        if (name.size > pattern.size) name.size = pattern.size;
    }
    return slice_equal(pattern, name);
}

bool outline_rule_lists(struct outline_rule rule, const struct access *access)
{
    if (rule.callers.size == 0 || access->role >= ROLE_ADMIN) return true;
    struct mp_reader reader = mp_reader_of(rule.callers);
    if (!mp_read_array(&reader, &(uint32_t){0})) return false;
    for (struct slice pattern; mp_read_string(&reader, &pattern);) {
        if (name_matches(pattern, slice_text(access->name))) return true;
    }
    return false;
}

static void read_limits(struct outline_route *route, const char *pattern, struct slice report)
{
    struct slice limits;
    route->pattern = pattern;
    route->key = hash_bytes(pattern, strlen(pattern));
    route->body_bytes_max = UINT64_MAX;
    if (!mp_map_get(report, "limits", &limits) || !mp_map_get(limits, pattern, &limits)) return;
    (void)mp_get_u64(limits, "body_bytes", &route->body_bytes_max);
    (void)mp_get_u64(limits, "interval_us", &route->interval_us);
    (void)mp_get_u64(limits, "stream_ms", &route->stream_ms);
}

static void read_operations(struct outline_route *route, const char *pattern, struct slice report)
{
    struct slice routes, name, label;
    if (!mp_map_get(report, "operations", &routes)) return;
    struct mp_reader pairs = mp_get_pairs(routes, pattern);
    while (mp_read_string(&pairs, &name) && mp_read_string(&pairs, &label)) {
        route->operations = memory_grow(route->operations, route->operation_count,
                                        &route->operation_capacity, sizeof *route->operations);
        route->operations[route->operation_count++] =
            (struct outline_operation){.name = name, .label = label};
    }
}

static void read_rules(struct outline *outline, struct slice report)
{
    struct slice map = {0}, name, value;
    outline->authenticates = mp_is_true(report, "authenticates");
    outline->authenticator.pattern = "api.authenticate";
    (void)mp_map_get(report, "errors", &outline->errors);
    (void)mp_map_get(report, "cors", &outline->cors);
    outline->is_public = mp_is_true(report, "public");
    if (mp_get_string(report, "token_header", &name))
        (void)slice_to_text(name, outline->token_header, sizeof outline->token_header);
    struct mp_reader pairs = mp_get_pairs(report, "declared");
    while (mp_read_string(&pairs, &name) && mp_skip(&pairs, &value)) {
        outline->names = memory_grow(outline->names, outline->name_count, &outline->name_capacity,
                                     sizeof *outline->names);
        outline->names[outline->name_count++] = (struct named_rule){name, rule_of(value)};
    }
    const bool has_rules = mp_map_get(report, "rules", &map) && mp_map_get(map, "routes", &map);
    outline->served = memory_zero(outline->routes.count + 1, sizeof *outline->served);
    for (size_t i = 0; i < outline->routes.count; i++) {
        bool found = has_rules && mp_map_get(map, outline->routes.list[i].pattern, &value);
        outline->served[i].rule =
            found ? rule_of(value) : (struct outline_rule){.role = ROLE_INTERNAL};
        read_limits(&outline->served[i], outline->routes.list[i].pattern, report);
        read_operations(&outline->served[i], outline->routes.list[i].pattern, report);
    }
}

struct outline *outline_new(struct slice bytes)
{
    struct outline *outline = memory_zero(1, sizeof *outline);
    struct mp_reader reader = mp_reader_of(bytes);
    struct slice part;
    bool valid = bytes.size <= 1 << 20 && mp_skip(&reader, &part) &&
                 mp_read_boolean(&reader, &outline->hears_events);
    if (valid) buffer_append_slice(&outline->access, part);
    while (valid && !mp_at_end(&reader)) {
        valid = mp_read_string(&reader, &part) && can_parse(part);
        if (valid) routes_add(&outline->routes, (const char *)part.data, LUA_NOREF);
    }
    read_rules(outline, buffer_slice(&outline->access));
    if (valid) return outline;
    outline_free(outline);
    return NULL;
}

void outline_free(struct outline *outline)
{
    if (outline == NULL) return;
    buffer_deinit(&outline->access);
    for (size_t i = 0; i < outline->routes.count; i++)
        memory_free(outline->served[i].operations);
    routes_deinit(&outline->routes);
    memory_free(outline->served);
    memory_free(outline->names);
    memory_free(outline);
}

struct outline_route *outline_serves(const struct outline *outline,
                                     const struct http_request *request, size_t literals,
                                     bool *path_known)
{
    struct slice params[ROUTE_SEGMENTS_MAX];
    *path_known = false;
    if (outline == NULL) return NULL;
    const struct route *route = routes_match(&outline->routes, request->method, request->path,
                                             literals, params, path_known);
    return route != NULL ? &outline->served[route - outline->routes.list] : NULL;
}

static void add_method(struct buffer *list, struct slice method)
{
    for (struct slice rest = buffer_slice(list); rest.size > 0; slice_take_prefix(&rest, " ")) {
        if (slice_equal(slice_split(&rest, ','), method)) return;
    }
    if (list->size > 0) buffer_append_text(list, ", ");
    buffer_append_slice(list, method);
}

void outline_add_methods(const struct outline *outline, struct slice path, size_t literals,
                         struct buffer *list)
{
    struct slice params[ROUTE_SEGMENTS_MAX];
    for (size_t i = 0; outline != NULL && i < outline->routes.count; i++) {
        const struct route *route = &outline->routes.list[i];
        if (!names_literally(route, literals) || !path_matches(route, path, params)) continue;
        add_method(list, route->method);
        if (slice_is(route->method, "GET")) add_method(list, slice_text("HEAD"));
    }
}

void outline_each_stats(const struct outline *outline, stats_visit *visit, void *context)
{
    for (size_t i = 0; outline != NULL && i < outline->routes.count; i++) {
        const struct outline_route *route = &outline->served[i];
        visit(context, "route", slice_text(outline->routes.list[i].pattern), &route->stats);
        for (size_t k = 0; k < route->operation_count; k++)
            visit(context, "route", route->operations[k].label, &route->operations[k].stats);
    }
    if (outline_authenticates(outline))
        visit(context, "authenticate", slice_text(outline->authenticator.pattern),
              &outline->authenticator.stats);
}

struct outline_route *outline_authenticator(struct outline *outline)
{
    return outline_authenticates(outline) ? &outline->authenticator : NULL;
}

struct outline_rule outline_access(const struct outline *outline, struct slice name)
{
    for (size_t i = 0; outline != NULL && i < outline->name_count; i++) {
        if (slice_equal(outline->names[i].name, name)) return outline->names[i].rule;
    }
    return (struct outline_rule){.role = ROLE_UNSET};
}

bool outline_requires_key(const struct outline *outline, struct slice name)
{
    struct mp_reader pairs = mp_get_pairs(outline_report(outline), "keyed");
    for (struct slice listed; mp_read_string(&pairs, &listed); mp_skip(&pairs, NULL)) {
        if (listed.size == 0 || slice_equal(listed, name)) return true;
    }
    return false;
}

bool outline_is_public(const struct outline *outline)
{
    return outline != NULL && outline->is_public;
}

const char *outline_token_header(const struct outline *outline)
{
    return outline != NULL && outline->token_header[0] != 0 ? outline->token_header : NULL;
}

struct slice outline_error(const struct outline *outline, int status)
{
    char key[16];
    struct slice form;
    snprintf(key, sizeof key, "%d", status);
    return outline != NULL && mp_map_get(outline->errors, key, &form) ? form : (struct slice){0};
}

struct slice outline_cors(const struct outline *outline)
{
    return outline != NULL ? outline->cors : (struct slice){0};
}

struct slice outline_report(const struct outline *outline)
{
    return outline != NULL ? buffer_slice(&outline->access) : slice_text("\xc0");
}

bool outline_authenticates(const struct outline *outline)
{
    return outline != NULL && outline->authenticates;
}

bool outline_hears_events(const struct outline *outline)
{
    return outline != NULL && outline->hears_events;
}
