/*
 * Finds the route for a request. internal.h has the matching rules.
 *
 * Routes are sorted by their segments, and then by their methods. Those that share their first
 * segments are therefore neighbours, like the branches of a tree, and a binary search for each
 * segment of a path narrows them down.
 */
#include "node/script/api/internal.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/uri.h"

#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

/* ---- matching ---- */

/* The names of parameters do not count. */
static int compare_segments(const struct segment *a, const struct segment *b)
{
    if (a->kind != b->kind) return a->kind < b->kind ? -1 : 1;
    return a->kind == SEGMENT_LITERAL ? slice_compare(a->text, b->text) : 0;
}

static int compare_routes(const struct route *a, const struct route *b)
{
    for (size_t i = 0; i <= a->segment_count; i++) {
        const int order = compare_segments(&a->segments[i], &b->segments[i]);
        if (order != 0) return order;
    }
    return slice_compare(a->method, b->method);
}

/* The routes from `first` up to `end` in a list. Their first `depth` segments are equal. */
struct branch {
    const struct route *list;
    size_t first, end, depth;
};

/* Returns the position of the first route whose next segment sorts after `segment`. With
 * `or_equal`, a route with an equal segment counts too. */
static size_t first_above(struct branch branch, const struct segment *segment, bool or_equal)
{
    while (branch.first < branch.end) {
        const size_t middle = branch.first + (branch.end - branch.first) / 2;
        const int order = compare_segments(&branch.list[middle].segments[branch.depth], segment);
        if (order > 0 || (order == 0 && or_equal))
            branch.end = middle;
        else
            branch.first = middle + 1;
    }
    return branch.first;
}

/* Returns the routes of a branch that continue with this segment. */
static struct branch follow(struct branch branch, enum segment_kind kind, struct slice text)
{
    const struct segment segment = {kind, text};
    branch.first = first_above(branch, &segment, true);
    const bool is_found =
        branch.first < branch.end &&
        compare_segments(&branch.list[branch.first].segments[branch.depth], &segment) == 0;
    branch.end = is_found ? first_above(branch, &segment, false) : branch.first;
    branch.depth++;
    return branch;
}

/* Compares the decoded piece, because "/%6bv" is "/kv" (RFC 3986, section 6.2.2.2). A broken escape
 * matches nothing, since no literal has a '%'. */
static struct branch follow_literal(struct branch branch, struct slice piece)
{
    struct buffer decoded = {0};
    if (piece.size > 0 && memchr(piece.data, '%', piece.size) != NULL &&
        uri_percent_decode(piece, false, &decoded) == ERROR_OK)
        piece = buffer_slice(&decoded);
    branch = follow(branch, SEGMENT_LITERAL, piece);
    buffer_deinit(&decoded);
    return branch;
}

struct search {
    size_t literals; /* as in api_serve */
    /* Gets each route that matches the path, the most specific first. Returns true to stop. */
    bool (*visit)(void *context, const struct route *route);
    void *context;
};

/* `path` is what follows the segments of the branch. Returns true if search->visit has stopped. */
static bool search_branch(const struct search *search, struct branch branch, struct slice path)
{
    const struct slice none = {0};
    const bool needs_literal = branch.depth < search->literals;
    if (branch.first == branch.end) return false;

    if (path.size == 0) {
        branch = follow(branch, SEGMENT_END, none);
        for (size_t i = branch.first; !needs_literal && i < branch.end; i++) {
            if (search->visit(search->context, &branch.list[i])) return true;
        }
        return false;
    }

    if (!slice_take_prefix(&path, "/")) return false;
    struct slice rest = path;
    const struct slice piece = slice_split(&rest, '/');
    rest = slice_from(path, piece.size);

    if (search_branch(search, follow_literal(branch, piece), rest)) return true;
    if (needs_literal) return false;
    if (piece.size > 0 && search_branch(search, follow(branch, SEGMENT_PARAMETER, none), rest))
        return true;
    return search_branch(search, follow(branch, SEGMENT_REST, none), none);
}

static void search_routes(const struct routes *routes, struct slice path, struct search search)
{
    search_branch(&search, (struct branch){.list = routes->list, .end = routes->count}, path);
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
    struct route route = {.pattern = memory_copy_text(pattern), .handler = handler};
    const char *at = strchr(route.pattern, ' ');
    route.method = slice_of(route.pattern, (size_t)(at - route.pattern));
    at += strspn(at, " ");

    while (*at == '/') {
        struct segment *segment = &route.segments[route.segment_count++];
        const char *start = ++at;
        at += strcspn(at, "/");
        segment->kind = *start == ':'   ? SEGMENT_PARAMETER
                        : *start == '*' ? SEGMENT_REST
                                        : SEGMENT_LITERAL;
        if (segment->kind != SEGMENT_LITERAL) start++;
        segment->text = slice_of(start, (size_t)(at - start));
    }

    routes->list =
        memory_grow(routes->list, routes->count, &routes->capacity, sizeof *routes->list);
    size_t place = routes->count++;
    for (; place > 0 && compare_routes(&routes->list[place - 1], &route) > 0; place--)
        routes->list[place] = routes->list[place - 1];
    routes->list[place] = route;
}

struct choice {
    struct slice method;
    const struct route *route;
    bool path_known;
};

static bool choose(void *context, const struct route *route)
{
    struct choice *choice = context;
    const bool has_method = slice_equal(route->method, choice->method);
    if (has_method || (choice->route == NULL && slice_is(choice->method, "HEAD") &&
                       slice_is(route->method, "GET")))
        choice->route = route;
    choice->path_known = true;
    return has_method;
}

const struct route *routes_match(const struct routes *routes, struct slice method,
                                 struct slice path, size_t literals, bool *path_known)
{
    struct choice choice = {.method = method};
    search_routes(routes, path, (struct search){literals, choose, &choice});
    *path_known = choice.path_known;
    return choice.route;
}

void route_read_params(const struct route *route, struct slice path,
                       struct slice params[ROUTE_SEGMENTS_MAX])
{
    slice_take_prefix(&path, "/");
    for (size_t i = 0; i < route->segment_count; i++) {
        const enum segment_kind kind = route->segments[i].kind;
        const struct slice piece = kind == SEGMENT_REST ? path : slice_split(&path, '/');
        if (kind != SEGMENT_LITERAL) *params++ = piece;
    }
}

/* ---- outlines: their bytes are vm->access, a boolean for on_event, and the patterns in their
 * order ---- */

#define TOKEN_HEADER_BYTES_MAX 64 /* as in lua/moonclave/worker/load.lua */

struct named_rule {
    struct slice name; /* within outline->access; must be the first field, for compare_names */
    struct outline_rule rule;
};

struct names {
    struct named_rule *all; /* sorted by name */
    size_t count, capacity;
};

struct outline {
    struct buffer access;
    struct names declared; /* the commands and queries that a rule covers */
    struct names keyed;    /* what api.require_key covers, without rules; "": all commands */
    bool hears_events, authenticates, is_public, has_tasks;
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
    return (struct outline_rule){.role = valid ? role_of(word) : ROLE_INTERNAL, .callers = callers};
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

static int compare_names(const void *a, const void *b)
{
    return slice_compare(*(const struct slice *)a, *(const struct slice *)b);
}

static void read_names(struct names *names, struct mp_reader pairs)
{
    for (struct slice name, value; mp_read_string(&pairs, &name) && mp_skip(&pairs, &value);) {
        names->all = memory_grow(names->all, names->count, &names->capacity, sizeof *names->all);
        names->all[names->count++] = (struct named_rule){name, rule_of(value)};
    }
    if (names->count > 0) qsort(names->all, names->count, sizeof *names->all, compare_names);
}

static struct named_rule *find_name(const struct names *names, struct slice name)
{
    if (names->count == 0) return NULL;
    return bsearch(&name, names->all, names->count, sizeof *names->all, compare_names);
}

static void read_rules(struct outline *outline, struct slice report)
{
    struct slice map = {0}, name, value;
    outline->authenticates = mp_is_true(report, "authenticates");
    outline->has_tasks = mp_is_true(report, "has_tasks");
    outline->authenticator.pattern = "api.authenticate";
    (void)mp_map_get(report, "errors", &outline->errors);
    (void)mp_map_get(report, "cors", &outline->cors);
    outline->is_public = mp_is_true(report, "public");
    if (mp_get_string(report, "token_header", &name))
        (void)slice_to_text(name, outline->token_header, sizeof outline->token_header);

    read_names(&outline->declared, mp_get_pairs(report, "declared"));
    read_names(&outline->keyed, mp_get_pairs(report, "keyed"));

    struct slice by_default = {0};
    (void)mp_map_get(report, "by_default", &by_default);
    struct mp_reader pairs = mp_get_pairs(report, "by_default");
    while (mp_read_string(&pairs, &name) && mp_skip(&pairs, NULL)) {
        struct named_rule *named = find_name(&outline->declared, name);
        if (named != NULL) named->rule.is_module_default = true;
    }

    const bool has_rules = mp_map_get(report, "rules", &map) && mp_map_get(map, "routes", &map);
    outline->served = memory_zero(outline->routes.count + 1, sizeof *outline->served);
    for (size_t i = 0; i < outline->routes.count; i++) {
        bool found = has_rules && mp_map_get(map, outline->routes.list[i].pattern, &value);
        outline->served[i].rule =
            found ? rule_of(value) : (struct outline_rule){.role = ROLE_INTERNAL};
        outline->served[i].rule.is_module_default =
            mp_is_true(by_default, outline->routes.list[i].pattern);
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
    memory_free(outline->declared.all);
    memory_free(outline->keyed.all);
    memory_free(outline);
}

struct outline_route *outline_serves(const struct outline *outline,
                                     const struct http_request *request, size_t literals,
                                     bool *path_known)
{
    *path_known = false;
    if (outline == NULL) return NULL;
    const struct route *route =
        routes_match(&outline->routes, request->method, request->path, literals, path_known);
    return route != NULL ? &outline->served[route - outline->routes.list] : NULL;
}

bool outline_replaces_calls(const struct outline *outline)
{
    if (outline == NULL) return false;
    const struct branch all = {.list = outline->routes.list, .end = outline->routes.count};
    const struct branch v1 = follow_literal(all, slice_text("v1"));
    const struct branch commands = follow_literal(v1, slice_text("command"));
    const struct branch queries = follow_literal(v1, slice_text("query"));
    return commands.first < commands.end || queries.first < queries.end;
}

static void add_method(struct buffer *list, struct slice method)
{
    for (struct slice rest = buffer_slice(list); rest.size > 0; slice_take_prefix(&rest, " ")) {
        if (slice_equal(slice_split(&rest, ','), method)) return;
    }
    if (list->size > 0) buffer_append_text(list, ", ");
    buffer_append_slice(list, method);
}

static bool add_methods(void *list, const struct route *route)
{
    add_method(list, route->method);
    if (slice_is(route->method, "GET")) add_method(list, slice_text("HEAD"));
    return false;
}

void outline_add_methods(const struct outline *outline, struct slice path, size_t literals,
                         struct buffer *list)
{
    if (outline != NULL)
        search_routes(&outline->routes, path, (struct search){literals, add_methods, list});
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
    const struct named_rule *found = outline != NULL ? find_name(&outline->declared, name) : NULL;
    return found != NULL ? found->rule : (struct outline_rule){.role = ROLE_UNSET};
}

bool outline_requires_key(const struct outline *outline, struct slice name)
{
    return outline != NULL && (find_name(&outline->keyed, slice_text("")) != NULL ||
                               find_name(&outline->keyed, name) != NULL);
}

bool outline_is_public(const struct outline *outline)
{
    return outline != NULL && outline->is_public;
}

const char *outline_token_header(const struct outline *outline)
{
    return outline != NULL && outline->token_header[0] != 0 ? outline->token_header : NULL;
}

struct slice outline_error(const struct outline *outline, int status, bool is_read)
{
    char key[32];
    struct slice form;
    snprintf(key, sizeof key, "%d%s", status, is_read ? " read" : "");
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

bool outline_has_tasks(const struct outline *outline)
{
    return outline != NULL && outline->has_tasks;
}

bool outline_hears_events(const struct outline *outline)
{
    return outline != NULL && outline->hears_events;
}
