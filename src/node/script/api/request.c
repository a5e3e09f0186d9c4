/*
 * The request that a handler gets, and the response that it returns.
 *
 * A thread runs `handle`, which calls the script's handler and checks the results while errors
 * still count as the handler's own. So a body that is not plain data, or an invalid header, is
 * reported like any other mistake, with a traceback.
 */
#include "node/script/api/internal.h"

#include "base/msgpack/mp.h"
#include "base/uri.h"
#include "replicated/codecs/json.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>

/* ---- what a handler returns ---- */

static void add_header(lua_State *L, int flat, int name, int value)
{
    static const char *const own[] = {"connection", "transfer-encoding"};
    if (!lua_isstring(L, value))
        luaL_error(L, "the header %s must be a string, not a %s", lua_tostring(L, name),
                   luaL_typename(L, value));
    lua_Integer count = (lua_Integer)lua_rawlen(L, flat);
    if (count >= API_HEADERS_MAX * 2) luaL_error(L, "more than %d headers", API_HEADERS_MAX);

    lua_pushvalue(L, name);
    lua_rawseti(L, flat, count + 1);
    lua_pushvalue(L, value);
    struct http_header header = {.name = value_text(L, name), .value = value_text(L, -1)};

    if (!http_header_is_valid(&header))
        luaL_error(L,
                   "the header %s cannot be sent: its name is invalid, or its value has a line end "
                   "or another "
                   "control character",
                   lua_tostring(L, name));
    for (size_t i = 0; i < sizeof own / sizeof own[0]; i++) {
        if (slice_is_word(header.name, own[i]))
            luaL_error(L, "the header %s is set by the node: leave it out", own[i]);
    }

    lua_rawseti(L, flat, count + 2);
}

/* Turns {name = value or {value, ...}} at 3 into {name, value, name, value ...}. */
static void flatten_headers(lua_State *L)
{
    if (lua_isnil(L, 3)) return;
    if (!lua_istable(L, 3))
        luaL_error(L, "a handler's headers must be a table, not a %s", luaL_typename(L, 3));
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, 3); lua_settop(L, 5)) {
        if (lua_type(L, 5) != LUA_TSTRING)
            luaL_error(L, "a header's name must be a string, not a %s", luaL_typename(L, 5));
        if (lua_istable(L, 6)) {
            for (lua_Integer i = 1; lua_geti(L, 6, i) != LUA_TNIL; i++, lua_settop(L, 6))
                add_header(L, 4, 5, 7);
        } else {
            add_header(L, 4, 5, 6);
        }
    }
    lua_settop(L, 4);
    lua_replace(L, 3);
}

/* Checks the results: status, body, headers. A body that is not a string is encoded to the scratch
 * buffer. */
static int handled(lua_State *L, int status, lua_KContext context)
{
    (void)status;
    (void)context;
    struct buffer *scratch = &vm_of(L)->api->scratch;
    for (int i = lua_gettop(L); i > 3; i--) {
        if (!lua_isnil(L, i))
            return luaL_error(L, "a handler returns status, body, headers, and not %d values", i);
    }
    lua_settop(L, 3);

    if (lua_type(L, 2) == LUA_TFUNCTION) {
        lua_getfield(L, LUA_REGISTRYINDEX, STREAM);
        lua_insert(L, 1);
        lua_pushboolean(L, vm_of(L)->api->running->is_head);
        lua_callk(L, 4, 3, 0, handled);
    }

    lua_Integer http_status = lua_isinteger(L, 1) ? lua_tointeger(L, 1) : 0;
    if (http_status < 200 || http_status > 599) {
        return luaL_error(L,
                          "a handler returns status, body, headers: its status is a number from "
                          "200 to 599, not %s",
                          lua_istable(L, 1) ? "a table" : luaL_tolstring(L, 1, NULL));
    }

    /* `return 200, request:json()` and `return 200, moonclave.try(...)` put an error where the
     * headers belong. */
    if (!lua_toboolean(L, 2) && value_is_rejection(L, 3)) return lua_error(L);

    buffer_clear(scratch);
    if (!lua_isnil(L, 2) && lua_type(L, 2) != LUA_TSTRING) value_encode(L, 2, scratch);
    flatten_headers(L);
    return 3;
}

static int handle(lua_State *L)
{
    lua_callk(L, 1, LUA_MULTRET, 0, handled);
    return handled(L, LUA_OK, 0);
}

/* Runs in protected mode: (error, buffer) -> status. Writes {"error": the table, with a message} to
 * the buffer. */
static int encode_rejection(lua_State *L)
{
    struct buffer *body = lua_touserdata(L, 2);
    bool coded = lua_getfield(L, 1, "code") == LUA_TSTRING;
    value_push_rejection(L, 1, coded ? lua_tostring(L, 3) : error_name(ERROR_REJECTED));
    struct mp_map map = mp_map_begin(body);
    value_encode(L, -1, mp_put(&map, "error"));
    lua_pushinteger(L, cluster_error_status(L, 1));
    return 1;
}

bool rejection_read(struct vm *vm, lua_State *from, struct buffer *body,
                    struct http_response *response)
{
    lua_State *L = vm->L;
    if (!value_is_rejection(from, -1)) return false;
    lua_pushcfunction(L, encode_rejection);
    lua_pushvalue(from, -1);
    lua_xmove(from, L, 1);
    lua_pushlightuserdata(L, body);
    bool rejection = lua_pcall(L, 2, 1, 0) == LUA_OK;
    *response = (struct http_response){
        .status = (int)lua_tointeger(L, -1), .kind = HTTP_BODY_VALUE, .body = buffer_slice(body)};
    lua_pop(L, 1);
    return rejection;
}

void failure_push(lua_State *L, const struct http_response *failure, bool is_ours)
{
    struct mp_reader body = mp_reader_of(failure->body);
    lua_pushcfunction(L, handle);
    lua_rawgeti(L, LUA_REGISTRYINDEX, vm_of(L)->format_error.list->handler);
    if (!value_push_data(L, &body)) lua_newtable(L);
    lua_pushinteger(L, failure->status);
    lua_setfield(L, -2, "status");
    lua_pushboolean(L, is_ours);
    lua_setfield(L, -2, "is_ours");
    lua_pushboolean(L, failure->is_read);
    lua_setfield(L, -2, "is_read");
}

static struct slice string_at(lua_State *L, int table, lua_Integer i)
{
    lua_rawgeti(L, table, i);
    struct slice text = value_text(L, -1);
    lua_pop(L, 1); /* The table keeps the string alive. */
    return text;
}

/* Reads the list that flatten_headers has made, and returns the number of headers. */
static size_t read_headers(lua_State *L, struct http_header headers[API_HEADERS_MAX])
{
    size_t count = lua_istable(L, 3) ? (size_t)lua_rawlen(L, 3) / 2 : 0;
    for (size_t i = 0; i < count; i++) {
        headers[i].name = string_at(L, 3, (lua_Integer)(2 * i + 1));
        headers[i].value = string_at(L, 3, (lua_Integer)(2 * i + 2));
    }
    return count;
}

struct http_response response_check_head(lua_State *L, struct http_header headers[API_HEADERS_MAX])
{
    lua_settop(L, 3);
    flatten_headers(L);
    const struct exchange *running = vm_of(L)->api->running;
    return (struct http_response){.status = 200,
                                  .headers = headers,
                                  .header_count = read_headers(L, headers),
                                  .may_have_effect = running->retries.effect_count > 0,
                                  .is_read = exchange_is_read(running)};
}

void response_read(lua_State *L, const struct buffer *body,
                   struct http_header headers[API_HEADERS_MAX], struct http_response *response)
{
    *response = (struct http_response){.status = (int)lua_tointeger(L, 1), .headers = headers};
    if (lua_type(L, 2) == LUA_TSTRING) {
        response->kind = HTTP_BODY_BYTES;
        response->body = value_text(L, 2);
    } else if (!lua_isnil(L, 2)) {
        response->kind = HTTP_BODY_VALUE;
        response->body = buffer_slice(body);
    }
    response->header_count = read_headers(L, headers);
}

int response_write(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    if (api->ports.write == NULL) return luaL_error(L, "only a node can send a stream");
    if (!exchange_can_wait(L) ||
        (!lua_isnoneornil(L, 5) && (uint64_t)lua_tointeger(L, 5) != api->running->id))
        return luaL_error(L, "only the function that a handler has returned can call its `send` or "
                             "`write`, while it runs");

    luaL_checktype(L, 2, LUA_TSTRING);
    const bool is_events = lua_toboolean(L, 4);
    lua_settop(L, 3);
    flatten_headers(L);
    struct http_header headers[API_HEADERS_MAX];
    struct http_response piece;
    response_read(L, &api->scratch, headers, &piece);

    piece.may_have_effect = api->running->retries.effect_count > 0;
    api->running->may_format = false;
    api->ports.write(api->ports.context, exchange_wait(api), &piece, is_events);
    return vm_wait(L);
}

/* ---- the request as a handler sees it ---- */

/* (request, [default]) -> value; or nil, err */
static int parse_body(lua_State *L, json_converter *convert)
{
    struct api *api = vm_of(L)->api;
    luaL_checktype(L, 1, LUA_TTABLE);
    const bool has_default = !lua_isnoneornil(L, 2);
    if (lua_getfield(L, 1, "body") != LUA_TSTRING)
        return luaL_error(L, "request.body is not a string");
    struct slice body = value_text(L, -1);
    if (body.size == 0 && has_default) {
        lua_pushvalue(L, 2);
        return 1;
    }

    struct error error = {.text = "null. Send another value, such as {}"};
    struct slice type = {0};
    if (lua_getfield(L, 1, "headers") == LUA_TTABLE &&
        lua_getfield(L, -1, "content-type") == LUA_TSTRING)
        type = value_text(L, -1);

    buffer_clear(&api->scratch);
    enum error_code code = http_check_charset(type, &error);
    if (code == ERROR_OK) code = convert(body, &api->scratch, &error);
    struct mp_reader reader = mp_reader_of(buffer_slice(&api->scratch));
    if (code == ERROR_OK && value_push_data(L, &reader) && !lua_isnil(L, -1)) return 1;

    const char *text =
        lua_pushfstring(L, "the body is not the JSON that was expected: %s", error.text);
    return cluster_push_failure(L, ERROR_BAD_REQUEST, text);
}

int request_json(lua_State *L)
{
    return parse_body(L, json_to_plain_data);
}

int request_declared_json(lua_State *L)
{
    return parse_body(L, json_to_arguments);
}

static void set_string(lua_State *L, const char *name, struct slice value)
{
    value_push_text(L, value);
    lua_setfield(L, -2, name);
}

static enum error_code push_params(lua_State *L, const struct route *route,
                                   const struct slice *params, struct error *error)
{
    struct buffer *decoded = &vm_of(L)->api->scratch;
    lua_newtable(L);
    for (size_t i = 0; i < route->segment_count; i++) {
        const struct segment *segment = &route->segments[i];
        if (segment->kind == SEGMENT_LITERAL) continue;
        buffer_clear(decoded);
        if (uri_percent_decode(*params++, false, decoded))
            return error_set(error, ERROR_BAD_REQUEST, "the path %s", URI_BROKEN_ESCAPE);
        value_push_text(L, segment->text);
        value_push_text(L, buffer_slice(decoded));
        lua_rawset(L, -3);
    }
    return ERROR_OK;
}

static enum error_code push_query(lua_State *L, struct slice query, struct error *error)
{
    if (query.size == 0) {
        lua_newtable(L);
        return ERROR_OK;
    }
    struct buffer *decoded = &vm_of(L)->api->scratch;
    buffer_clear(decoded);
    if (uri_query_to_value(query, decoded, error)) return ERROR_BAD_REQUEST;
    if (value_push_bytes(L, buffer_slice(decoded))) return ERROR_OK;
    return error_set(error, ERROR_INTERNAL, "the query string cannot be read");
}

/* Joins the values of equal names: RFC 9110, section 5.3, and for cookies RFC 9113, section
 * 8.2.3. */
static void push_headers(lua_State *L, const struct http_request *request)
{
    lua_createtable(L, 0, (int)request->header_count);
    for (size_t i = 0; i < request->header_count; i++) {
        const struct http_header *header = &request->headers[i];
        value_push_text(L, header->name);
        lua_pushvalue(L, -1);
        int before = lua_rawget(L, -3) == LUA_TNIL ? 0 : 2;
        if (before)
            lua_pushstring(L, slice_is_word(header->name, "cookie") ? "; " : ", ");
        else
            lua_pop(L, 1);
        value_push_text(L, header->value);
        lua_concat(L, before + 1);
        lua_rawset(L, -3);
    }
}

enum error_code request_push(lua_State *L, const struct route *route,
                             const struct http_request *request, const struct slice *params,
                             struct error *error)
{
    lua_pushcfunction(L, handle);
    lua_rawgeti(L, LUA_REGISTRYINDEX, route->handler);

    lua_createtable(L, 0, 11);
    /* The metatable provides an empty query_string. */
    if (request->query.size > 0) set_string(L, "query_string", request->query);
    if (request->id.size > 0) set_string(L, "id", request->id);
    set_string(L, "method", request->method);
    set_string(L, "path", request->path);
    set_string(L, "body", request->body);
    set_string(L, "address", request->address);

    static const struct access anonymous = {.role = ROLE_ANYBODY};
    const struct access *access = request->access != NULL ? request->access : &anonymous;
    struct slice name = slice_text(access->name);
    (void)mp_get_string(access->user, "id", &name);
    lua_createtable(L, 0, 2);
    set_string(L, "name", name);
    set_string(L, "role", slice_text(role_name(access->role)));
    lua_setfield(L, -2, "caller");
    struct mp_reader user = mp_reader_of(access->user);
    if (!mp_at_end(&user) && value_push_arguments(L, &user)) lua_setfield(L, -2, "user");

    enum error_code code = push_params(L, route, params, error);
    if (code) return code;
    lua_setfield(L, -2, "params");
    code = push_query(L, request->query, error);
    if (code) return code;
    lua_setfield(L, -2, "query");

    push_headers(L, request);
    lua_setfield(L, -2, "headers");
    luaL_setmetatable(L, REQUEST_METATABLE);
    return ERROR_OK;
}
