/*
 * Matches a request by trying all routes in order; api/load.lua has sorted the most specific ones
 * first. Apps have about a dozen routes, and trying that many costs less than creating the
 * handler's first table. internal.h has the matching rules.
 */
#include "script/api/internal.h"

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
    bool head = slice_equal(method, slice_text("HEAD"));
    const struct route *get = NULL;
    *path_known = false;
    for (size_t i = 0; i < routes->count; i++) {
        const struct route *route = &routes->list[i];
        if (!names_literally(route, literals) || !path_matches(route, path, params)) continue;
        *path_known = true;
        if (slice_equal(route->method, method)) return route;
        if (head && !get && slice_equal(route->method, slice_text("GET"))) get = route;
    }
    if (get) path_matches(get, path, params);
    return get;
}

/* ---- outlines: their bytes are vm->access, a boolean for on_event, and the patterns in their
 * order ---- */

struct outline {
    struct buffer access;
    struct mp_reader pairs; /* the pairs of names and roles, within `access` */
    bool hears_events, authenticates;
    struct routes routes;
    struct stats *stats; /* one for each route */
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

struct outline *outline_new(struct slice bytes)
{
    struct outline *outline = memory_zero(1, sizeof *outline);
    struct mp_reader reader = mp_reader_of(bytes);
    struct slice part;
    bool valid = bytes.size <= 1 << 20 && mp_skip(&reader, &part) &&
                 mp_read_boolean(&reader, &outline->hears_events);
    if (valid) buffer_append_slice(&outline->access, part);
    if (mp_map_get(buffer_slice(&outline->access), "commands", &part))
        outline->pairs = mp_reader_of(part);
    if (!mp_read_map(&outline->pairs, &(uint32_t){0})) outline->pairs = (struct mp_reader){0};
    outline->authenticates = mp_is_true(buffer_slice(&outline->access), "authenticates");
    while (valid && !mp_at_end(&reader)) {
        valid = mp_read_string(&reader, &part) && can_parse(part);
        if (valid) routes_add(&outline->routes, (const char *)part.data, LUA_NOREF);
    }
    outline->stats = memory_zero(outline->routes.count + 1, sizeof *outline->stats);
    if (valid) return outline;
    outline_free(outline);
    return NULL;
}

void outline_free(struct outline *outline)
{
    if (outline == NULL) return;
    buffer_deinit(&outline->access);
    routes_deinit(&outline->routes);
    memory_free(outline->stats);
    memory_free(outline);
}

struct stats *outline_serves(const struct outline *outline, const struct http_request *request,
                             size_t literals, bool *path_known)
{
    struct slice params[ROUTE_SEGMENTS_MAX];
    *path_known = false;
    if (outline == NULL) return NULL;
    const struct route *route = routes_match(&outline->routes, request->method, request->path,
                                             literals, params, path_known);
    return route != NULL ? &outline->stats[route - outline->routes.list] : NULL;
}

void outline_each_stats(const struct outline *outline, stats_visit *visit, void *context)
{
    for (size_t i = 0; outline != NULL && i < outline->routes.count; i++)
        visit(context, "route", slice_text(outline->routes.list[i].pattern), &outline->stats[i]);
}

/* Returns a reader of the pairs of names and roles. The empty name stands for all names
 * (api.generic). */
static struct mp_reader access_pairs(const struct outline *outline)
{
    return outline != NULL ? outline->pairs : (struct mp_reader){0};
}

static bool next_pair(struct mp_reader *pairs, struct slice *name, enum role *role)
{
    struct slice text;
    if (mp_at_end(pairs) || !mp_read_string(pairs, name) || !mp_read_string(pairs, &text))
        return false;
    if (!role_from_name(text, role))
        *role = slice_equal(text, slice_text(role_name(ROLE_USER))) ? ROLE_USER : ROLE_INTERNAL;
    return true;
}

enum role outline_access(const struct outline *outline, struct slice name, bool is_user)
{
    struct slice key;
    enum role needed = is_user ? ROLE_READ : ROLE_UNSET, listed;
    for (struct mp_reader pairs = access_pairs(outline); next_pair(&pairs, &key, &listed);) {
        if (is_user && listed == ROLE_USER && slice_equal(key, name)) return listed;
        if ((key.size == 0 || slice_equal(key, name)) && listed > needed) needed = listed;
    }
    return needed;
}

enum role outline_access_max(const struct outline *outline)
{
    struct slice name;
    enum role highest = ROLE_UNSET, listed;
    for (struct mp_reader pairs = access_pairs(outline); next_pair(&pairs, &name, &listed);) {
        if (listed > highest) highest = listed;
    }
    return highest;
}

uint32_t outline_denied(const struct outline *outline, enum role role, struct buffer *out)
{
    struct slice name;
    enum role listed;
    uint32_t count = 0;
    if (out != NULL) mp_write_map(out, outline_denied(outline, role, NULL));
    for (struct mp_reader pairs = access_pairs(outline); next_pair(&pairs, &name, &listed);) {
        if (listed <= role) continue;
        count++;
        if (out == NULL) continue;
        mp_write_string(out, name);
        mp_write_boolean(out, true);
    }
    return count;
}

bool outline_requires_key(const struct outline *outline, struct slice name)
{
    struct slice keyed, listed;
    if (outline == NULL || !mp_map_get(buffer_slice(&outline->access), "keyed", &keyed))
        return false;
    struct mp_reader pairs = mp_reader_of(keyed);
    for (mp_read_map(&pairs, &(uint32_t){0}); mp_read_string(&pairs, &listed);
         mp_skip(&pairs, NULL)) {
        if (listed.size == 0 || slice_equal(listed, name)) return true;
    }
    return false;
}

bool outline_is_public(const struct outline *outline)
{
    return outline != NULL && mp_is_true(buffer_slice(&outline->access), "public");
}

struct slice outline_cors(const struct outline *outline)
{
    struct slice cors;
    return outline != NULL && mp_map_get(buffer_slice(&outline->access), "cors", &cors)
               ? cors
               : (struct slice){0};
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
