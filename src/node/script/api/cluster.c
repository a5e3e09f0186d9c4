/*
 * moonclave.cluster: the cluster for api.lua. command and query pass a request to the host and
 * yield; the reply resumes them (cluster_push_reply). Misuse raises a string. Failures at run time
 * raise an error value: a table with code and message. lua/moonclave/kit/meta/cluster.lua
 * documents every function for scripts.
 */
#include "node/script/api/internal.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/fsm.h"
#include "replicated/rows/select.h"
#include "replicated/vm/library.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <math.h>
#include <string.h>

/* ---- requests ---- */

static const struct verb {
    const char *name;
    enum request_kind kind;
    const char *options;
} verbs[] = {
    {"command", REQUEST_COMMAND, "timeout_ms, key, may_differ, term"},
    {"query", REQUEST_QUERY, "consistency, timeout_ms"},
    {"sql", REQUEST_QUERY, "consistency, timeout_ms"},
    {"admin", REQUEST_ADMIN, "timeout_ms"},
};

static void check_waiting(lua_State *L, const char *name)
{
    if (exchange_can_wait(L)) return;
    luaL_error(L,
               "cluster.%s waits: it can only be called while a request is handled or a task runs",
               name);
}

/* Raises an error for an unknown option, which would otherwise have no effect. In a call such as
 * command(name, request:json()), `nil, err` may arrive as the arguments and the options. That error
 * is raised as it is. */
static void check_names(lua_State *L, const struct verb *verb)
{
    luaL_checktype(L, 3, LUA_TTABLE);
    if (lua_getfield(L, 3, "code") == LUA_TSTRING && lua_isnil(L, 2)) {
        lua_pushvalue(L, 3);
        lua_error(L);
    }
    lua_pop(L, 1);
    for (lua_pushnil(L); lua_next(L, 3); lua_pop(L, 1)) {
        const char *option = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "";
        if (!slice_is_listed(slice_text(option), verb->options))
            luaL_error(L, "cluster.%s has no option %s: it has %s", verb->name,
                       luaL_tolstring(L, -2, NULL), verb->options);
    }
}

/* Raises an error for a second table of options, as lua/moonclave/worker/surplus.lua does. */
static void check_surplus(lua_State *L, const struct verb *verb)
{
    if (!lua_istable(L, 4) || lua_getfield(L, 4, "code") != LUA_TNIL) return;
    lua_pushnil(L);
    if (lua_next(L, 4))
        luaL_error(L,
                   "cluster.%s takes one table of options: merge the second table into the first",
                   verb->name);
}

static bool consistency_option(lua_State *L, struct request *request)
{
    /* in the order of enum consistency */
    static const char *const levels[] = {"linearizable", "lease", "stale"};
    if (lua_getfield(L, 3, "consistency") == LUA_TNIL) return true;
    if (lua_type(L, -1) != LUA_TSTRING) luaL_error(L, "consistency is a string");
    struct slice name = value_text(L, -1);
    for (size_t i = 0; i < sizeof levels / sizeof levels[0]; i++) {
        if (!slice_is(name, levels[i])) continue;
        request->consistency = (enum consistency)i;
        return true;
    }
    cluster_push_failure(L, ERROR_BAD_REQUEST,
                         "consistency is \"linearizable\", \"lease\" or \"stale\"");
    return false;
}

/* Returns false, and pushes nil and an error, for a wrong value that may have come from a
 * client. */
static bool read_options(lua_State *L, struct request *request)
{
    if (lua_isnil(L, 3)) return true;
    if (lua_getfield(L, 3, "timeout_ms") != LUA_TNIL) {
        double milliseconds = lua_isnumber(L, -1) ? ceil(lua_tonumber(L, -1)) : 0;
        luaL_argcheck(L, milliseconds > 0 && isfinite(milliseconds), 3,
                      "timeout_ms is a positive number");
        request->timeout_ms = milliseconds < UINT32_MAX ? (uint32_t)milliseconds : UINT32_MAX;
    }
    if (lua_getfield(L, 3, "term") != LUA_TNIL) {
        if (!lua_isinteger(L, -1) || lua_tointeger(L, -1) < 1)
            luaL_error(L, "term is an integer from 1");
        request->term = (uint64_t)lua_tointeger(L, -1);
    }
    return consistency_option(L, request);
}

/*
 * Makes the command exactly-once: under an idempotency key that the app has chosen, or under the
 * key of the HTTP request. With `key = false`, every attempt is applied. The request's body must be
 * set already.
 *
 * A key that the app chooses is owned by the app, so it means the same in all handlers and tasks.
 */
static bool read_idempotency(lua_State *L, struct request *request)
{
    struct retries *retries = &vm_of(L)->api->running->retries;
    const int type = lua_isnil(L, 3) ? LUA_TNIL : lua_getfield(L, 3, "key");
    bool never = type == LUA_TBOOLEAN && !lua_toboolean(L, -1);
    if (type != LUA_TNIL && type != LUA_TSTRING && !never)
        luaL_error(L, "key is a string, or false");

    if (retries->has_conflict) {
        const char *text = lua_pushfstring(
            L,
            "an earlier attempt has had an effect, and this attempt has met a conflict with it, so "
            "its later command '%s' was not sent. Check the outcome before you use a new key",
            lua_tostring(L, 1));
        cluster_push_failure(L, ERROR_IDEMPOTENCY_CONFLICT, text);
        return false;
    }

    struct error error;
    if (type == LUA_TSTRING && request_key(request, value_text(L, -1), 0, &error) != ERROR_OK) {
        cluster_push_failure(L, ERROR_BAD_REQUEST, error.text);
        return false;
    }
    if (type == LUA_TNIL && retries->key_size > 0) retries_number(retries, request);
    if (request->kind == REQUEST_KEYED) retries_describe(L, request);
    return true;
}

bool api_is_command(const struct request *request)
{
    return request->kind == REQUEST_COMMAND || request->kind == REQUEST_KEYED;
}

/* Continues a call with the values above the index `top`: a result, or nil and an error. A string
 * reports a bug of the calling code, and gets its position. */
static int result_or_raise(lua_State *L, int status, lua_KContext top)
{
    (void)status;
    if (lua_gettop(L) == top + 1) return 1;
    if (lua_type(L, -1) == LUA_TSTRING) return luaL_error(L, "%s", lua_tostring(L, -1));
    return lua_error(L);
}

/* Returns true if a request is an effect (see struct retries). Its options are at the index 3. */
static bool is_effect(lua_State *L, const struct request *request)
{
    if (request->kind != REQUEST_COMMAND)
        return request->kind == REQUEST_KEYED || request->kind == REQUEST_ADMIN;
    return lua_isnil(L, 3) || lua_getfield(L, 3, "key") == LUA_TNIL;
}

/* Passes the request to the host and yields. The function then returns the result, or raises. */
static int submit(lua_State *L, struct request *request, const char *name)
{
    struct api *api = vm_of(L)->api;
    check_waiting(L, name);
    bool reads = request->kind == REQUEST_QUERY || request->kind == REQUEST_LIVE;
    if (request->term == 0 && !reads) request->term = api->running->term;
    retries_await(&api->running->retries, request, is_effect(L, request));
    if (!reads && !api->running->retries.awaits_effect) api->running->has_other_effect = true;
    api->running->has_asked_cluster = true;
    const uint64_t request_id = exchange_wait(api);
    api->ports.submit(api->ports.context, request_id, request);
    return vm_wait_then(L, result_or_raise, lua_gettop(L));
}

/* Writes [name, arguments], from the stack indexes 1 and 2, to the scratch buffer, and returns
 * that. A call of the app also gets the caller of the running handler. Handlers often pass on a
 * name that a client has chosen, so only cluster.sql may name the query for ad hoc statements,
 * and no handler may name the calls for failed work or for one-off transactions. */
static struct buffer *write_call(lua_State *L, const char *verb, bool for_app)
{
    if (slice_is(value_text(L, 1), SELECT_NAME) && strcmp(verb, "sql") != 0)
        luaL_error(L, "cluster.%s cannot run an ad hoc statement: use cluster.sql", verb);
    if (fsm_names_failures(value_text(L, 1)))
        luaL_error(L, "cluster.%s cannot reach the failed work: only an operator can", verb);
    if (slice_is(value_text(L, 1), FSM_EXEC_NAME))
        luaL_error(L, "cluster.%s cannot run a one-off transaction: only an operator can", verb);

    /* A handler may put a few tables around a client's value that is just at the limit. The host
     * then rejects the call as a bad request, whereas an error here would blame the handler. */
    static const struct value_rules rules = {.depth = VALUE_DEPTH_MAX + 1 - MP_SCAN_DEPTH_MAX};
    const struct exchange *running = vm_of(L)->api->running;
    struct buffer *body = &vm_of(L)->api->scratch;
    buffer_clear(body);
    mp_write_array(body, 2);
    mp_write_string(body, value_text(L, 1));
    if (lua_isnil(L, 2))
        mp_write_array(body, 0); /* Commands index their arguments, so they get an empty table. */
    else
        value_encode_with(L, 2, body, &rules);
    if (for_app && running != NULL) call_add_caller(body, 0, &running->caller);
    return body;
}

static int call_cluster(lua_State *L);

static int all_results(lua_State *L, int status, lua_KContext context)
{
    (void)status;
    (void)context;
    return lua_gettop(L);
}

/* Passes a checked request to worker/cluster.lua, which repeats it while it is temporarily
 * rejected. Routes do not go through that function, so their errors keep their lines, and they cost
 * nothing more. */
static int call_from_action(lua_State *L)
{
    lua_settop(L, 3);
    lua_getfield(L, LUA_REGISTRYINDEX, ACTION_REQUEST);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushboolean(L, true);
    lua_pushcclosure(L, call_cluster, 2);
    lua_pushinteger(L, vm_of(L)->api->running->deadline_ms);
    lua_rotate(L, 1, 3);
    lua_callk(L, 5, LUA_MULTRET, 0, all_results);
    return lua_gettop(L);
}

/* begin_action(deadline_ms): from now on, the running exchange repeats a request that meets a
 * temporary error. */
static int begin_action(lua_State *L)
{
    vm_of(L)->api->running->deadline_ms = lua_tointeger(L, 1);
    return 0;
}

/* mark_input_declared(): the running handler's client has sent only what its route declares. */
static int mark_input_declared(lua_State *L)
{
    vm_of(L)->api->running->is_input_declared = true;
    return 0;
}

/* has_asked_cluster() -> true if the running handler has sent a request to the cluster, or has read
 * one of the node's reports about it */
static int has_asked_cluster(lua_State *L)
{
    lua_pushboolean(L, vm_of(L)->api->running->has_asked_cluster);
    return 1;
}

/* command(name, arguments [, {timeout_ms=, key=, may_differ=, term=}]) -> result
 * query(name, arguments [, {consistency=, timeout_ms=}]) -> result
 * admin(action, arguments [, {timeout_ms=}]) -> result
 *
 * The upvalues are the verb, and true if the request must be sent only once. */
static int call_cluster(lua_State *L)
{
    const struct verb *verb = lua_touserdata(L, lua_upvalueindex(1));
    struct request request = {.kind = verb->kind, .provenance.owner = OWNER_APP};
    luaL_checkstring(L, 1);
    check_surplus(L, verb);
    lua_settop(L, 3);
    check_waiting(L, verb->name);
    if (!lua_isnil(L, 3)) check_names(L, verb);
    retries_check_paths(L);
    if (!read_options(L, &request)) return lua_error(L);
    request.body = buffer_slice(write_call(L, verb->name, request.kind != REQUEST_ADMIN));
    if (request.kind == REQUEST_COMMAND && !read_idempotency(L, &request)) return lua_error(L);
    const bool is_sent_once = verb->kind == REQUEST_ADMIN || lua_toboolean(L, lua_upvalueindex(2));
    if (vm_of(L)->api->running->deadline_ms != 0 && !is_sent_once) return call_from_action(L);
    return submit(L, &request, verb->name);
}

/* ---- replies and errors ---- */

int cluster_push_reply(lua_State *L, const struct reply *reply)
{
    int top = lua_gettop(L);
    struct mp_reader reader = mp_reader_of(reply->body);
    if (reply->code == ERROR_OK && value_push_reply(L, &reader)) return 1;
    enum error_code code = reply->code ? reply->code : ERROR_INTERNAL;
    lua_pushnil(L);
    if (reply->code && value_push(L, &reader) && lua_istable(L, -1)) {
        luaL_setmetatable(L, code == ERROR_REJECTED ? REJECTION_METATABLE : ERROR_METATABLE);
    } else {
        lua_settop(L, top);
        cluster_push_failure(L, code, NULL);
    }
    return 2;
}

static bool has_metatable(lua_State *L, int index, const char *name)
{
    if (!lua_istable(L, index) || !lua_getmetatable(L, index)) return false;
    luaL_getmetatable(L, name);
    bool same = lua_rawequal(L, -1, -2);
    lua_pop(L, 2);
    return same;
}

int cluster_push_failure(lua_State *L, enum error_code code, const char *message)
{
    lua_pushnil(L);
    lua_createtable(L, 0, 2);
    lua_pushstring(L, error_name(error_for_client(code)));
    lua_setfield(L, -2, "code");
    lua_pushstring(L, message ? message : error_help(code));
    lua_setfield(L, -2, "message");
    luaL_setmetatable(L, ERROR_METATABLE);
    return 2;
}

bool cluster_is_own_error(lua_State *L, int index)
{
    const bool is_http = luaL_getmetafield(L, index, "is_http_error") != LUA_TNIL;
    if (is_http) lua_pop(L, 1); /* The field is set in lua/moonclave/worker/http.lua. */
    return is_http || has_metatable(L, index, ERROR_METATABLE);
}

/* An app's own error has the status that it names. Without one, the status is 409, unless the code
 * is the name of one of the cluster's errors that blame the request: "not_found" is 404. */
int cluster_error_status(lua_State *L, int index)
{
    int top = lua_gettop(L);
    lua_Integer status = 0;
    if (lua_istable(L, index)) {
        bool own = has_metatable(L, index, ERROR_METATABLE);
        if (!own && lua_getfield(L, index, "status") == LUA_TNUMBER) status = lua_tointeger(L, -1);
        lua_getfield(L, index, "code");
    }
    size_t size = 0;
    const char *name = lua_type(L, -1) == LUA_TSTRING ? lua_tolstring(L, -1, &size) : "";
    enum error_code code;
    bool ours = !has_metatable(L, index, REJECTION_METATABLE) &&
                error_from_name(name, size, &code) && code != ERROR_OK;
    int default_status =
        ours ? error_http_status(code) : request_rejection_status(slice_of(name, size));
    lua_settop(L, top);
    return request_is_error_status(status) ? (int)status : default_status;
}

/* http_status(err) -> the HTTP status for this error */
static int http_status(lua_State *L)
{
    lua_settop(L, 1);
    lua_pushinteger(L, cluster_error_status(L, 1));
    return 1;
}

/* ---- reports and the log ---- */

/* report(name) -> what GET /v1/NAME answers */
static int get_report(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    if (api->running != NULL && slice_is_listed(value_text(L, 1), "status, members, config"))
        api->running->has_asked_cluster = true;
    buffer_clear(&api->scratch);
    api->ports.get_report(api->ports.context, lua_tostring(L, 1), &api->scratch);
    return value_push_bytes(L, buffer_slice(&api->scratch))
               ? 1
               : luaL_error(L, "the node gave no answer");
}

/* set_operation(name, is_long_poll), for worker/routes/operations.lua */
static int set_operation(lua_State *L)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    if (ports->set_operation != NULL)
        ports->set_operation(ports->context, value_text(L, 1), lua_toboolean(L, 2));
    return 0;
}

/* Runs in protected mode: (table) -> its msgpack, or nothing unless that is a small map. */
static int pack_fields(lua_State *L)
{
    struct buffer *packed = &vm_of(L)->api->scratch;
    if (luaL_getmetafield(L, 1, "__tostring") != LUA_TNIL) return 0;
    buffer_clear(packed);
    value_encode(L, 1, packed);
    struct mp_reader reader = mp_reader_of(buffer_slice(packed));
    if (packed->size > LOG_FIELDS_MAX || !mp_read_map(&reader, &(uint32_t){0})) return 0;
    value_push_text(L, buffer_slice(packed));
    return 1;
}

/* If the value on top can be the fields of a line, pops it and copies its msgpack to `out`. Returns
 * the number of bytes, or 0. */
static size_t take_fields(lua_State *L, char out[LOG_FIELDS_MAX])
{
    if (lua_gettop(L) == 0 || !lua_istable(L, -1)) return 0;
    lua_pushcfunction(L, pack_fields);
    lua_pushvalue(L, -2);
    const size_t size = lua_pcall(L, 1, 1, 0) == LUA_OK ? lua_rawlen(L, -1) : 0;
    if (size > 0) memcpy(out, lua_tostring(L, -1), size);
    lua_pop(L, size > 0 ? 2 : 1);
    return size;
}

/* log(level, ...): writes one line to the node's log, with spaces between the values. In a JSON
 * log, a table at the end gives the line's fields. */
static int write_log(lua_State *L)
{
    static const char *const names[] = {"debug", "info", "warn", "error", NULL};
    enum log_level level = (enum log_level)luaL_checkoption(L, 1, NULL, names);
    lua_remove(L, 1);
    const struct api_ports *ports = &vm_of(L)->api->ports;
    char fields[LOG_FIELDS_MAX];
    const size_t size = ports->log_fields != NULL ? take_fields(L, fields) : 0;
    const char *text = library_log_text(L);
    if (level == LOG_LEVEL_INFO && library_take_warning(&text)) level = LOG_LEVEL_WARN;
    if (size > 0)
        ports->log_fields(ports->context, level, text, slice_of(fields, size));
    else
        api_log(L, level, text);
    return 0;
}

/* ---- what cluster.live needs of the host (lua/moonclave/worker/live.lua) ---- */

/* poll(name, arguments, {consistency=, timeout_ms=}, tag, wait_ms, immediate, interruptible) -> the
 * host's reply */
static int poll_live(lua_State *L)
{
    struct buffer *body = write_call(L, "live", true);
    live_body_end(body, value_text(L, 4), (uint64_t)lua_tointeger(L, 5));
    struct request request = {
        .kind = REQUEST_LIVE, .body = buffer_slice(body), .provenance.owner = OWNER_APP};
    request.immediate = lua_toboolean(L, 6);
    request.interruptible = lua_toboolean(L, 7);
    if (!read_options(L, &request)) return lua_error(L);
    return submit(L, &request, "live");
}

/* ---- what streams need of the node (lua/moonclave/worker/stream.lua) ---- */

/* relay_live(name, arguments, headers): lets the node answer the running handler's request with
 * this live query */
static int relay_live(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    if (api->ports.relay == NULL) return luaL_error(L, "only a node can send a stream");
    struct http_header headers[API_HEADERS_MAX];
    const struct http_response head = response_check_head(L, headers);
    struct buffer *body = write_call(L, "live", true);
    const struct request request = {
        .kind = REQUEST_QUERY, .body = buffer_slice(body), .provenance.owner = OWNER_APP};
    api->running->relayed = true;
    api->ports.relay(api->ports.context, &request, &head);
    return 0;
}

/* ---- the module ---- */

void cluster_add_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"begin_action", begin_action},
        {"mark_input_declared", mark_input_declared},
        {"has_asked_cluster", has_asked_cluster},
        {"http_status", http_status},
        {"report_error", api_report_caught},
        {"log", write_log},
        {"set_operation", set_operation},
        {"report", get_report},
        {"poll", poll_live},
        {"relay_live", relay_live},
        {"write", response_write},
        {NULL, NULL},
    };

    luaL_setfuncs(L, functions, 0);
    for (const struct verb *verb = verbs; verb < verbs + sizeof verbs / sizeof *verbs; verb++) {
        lua_pushlightuserdata(L, (void *)(uintptr_t)verb);
        lua_pushcclosure(L, call_cluster, 1);
        lua_setfield(L, -2, verb->name);
    }
}
