/*
 * native.apivm: the API VM, for specs. The caller acts as the node: it provides the ports as
 * functions, and the replies. Values are msgpack bytes. An error in a port is raised once the API
 * VM has returned.
 */
#include "node/script/api/api.h"

#include "tools/bindings/common/fields.h"

#define FIXTURE "native.apivm"

struct fixture {
    struct api *api;
    lua_State *L; /* of the last call: the ports are called in it */
    int ports;    /* reference to the table of functions */
    int failure;  /* reference to the error of a port, or LUA_NOREF */
};

static struct fixture *check_fixture(lua_State *L)
{
    struct fixture *fixture = luaL_checkudata(L, 1, FIXTURE);
    luaL_argcheck(L, fixture->api != NULL, 1, "closed");
    fixture->L = L;
    return fixture;
}

/* Ends a call: raises the error of a port, or returns `results` values. */
static int leave(lua_State *L, struct fixture *fixture, int results)
{
    if (fixture->failure == LUA_NOREF) return results;
    lua_rawgeti(L, LUA_REGISTRYINDEX, fixture->failure);
    luaL_unref(L, LUA_REGISTRYINDEX, fixture->failure);
    fixture->failure = LUA_NOREF;
    return lua_error(L);
}

/* ---- the ports ---- */

static void push_port(struct fixture *fixture, const char *name)
{
    luaL_checkstack(fixture->L, 10, "ports");
    lua_rawgeti(fixture->L, LUA_REGISTRYINDEX, fixture->ports);
    lua_getfield(fixture->L, -1, name);
    lua_remove(fixture->L, -2);
}

static bool call_port(struct fixture *fixture, int arguments, int results)
{
    if (lua_pcall(fixture->L, arguments, results, 0) == LUA_OK) return true;
    if (fixture->failure == LUA_NOREF)
        fixture->failure = luaL_ref(fixture->L, LUA_REGISTRYINDEX);
    else
        lua_pop(fixture->L, 1);
    return false;
}

/* submit(request_id, {kind=, consistency=, timeout_ms=, session=, sequence=, owner=, request_hash=,
 * call_hash=, body=}) */
static void submit(void *context, uint64_t request_id, const struct request *request)
{
    static const char *const kinds[] = {"command", "query", "session", "keyed", "admin"};
    static const char *const levels[] = {"linearizable", "lease", "stale"};
    struct fixture *fixture = context;
    lua_State *L = fixture->L;
    push_port(fixture, "submit");
    lua_pushinteger(L, (lua_Integer)request_id);
    lua_newtable(L);
    set_text(L, "kind", kinds[request->kind]);
    set_text(L, "consistency", levels[request->consistency]);
    set_u64(L, "timeout_ms", request->timeout_ms);
    set_u64(L, "session", request->session);
    set_u64(L, "sequence", request->sequence);
    set_u64(L, "owner", request->provenance.owner);
    set_u64(L, "request_hash", request->provenance.request_hash);
    set_u64(L, "call_hash", request->provenance.call_hash);
    set_slice(L, "body", request->body);
    call_port(fixture, 2, 0);
}

/* respond(exchange, {status=, kind=, body=, headers={{name=, value=}}}) */
static void respond(void *context, uint64_t exchange, const struct http_response *response)
{
    static const char *const kinds[] = {"none", "bytes", "value"};
    struct fixture *fixture = context;
    lua_State *L = fixture->L;
    push_port(fixture, "respond");
    lua_pushinteger(L, (lua_Integer)exchange);
    lua_newtable(L);
    set_u64(L, "status", (uint64_t)response->status);
    set_text(L, "kind", kinds[response->kind]);
    set_slice(L, "body", response->body);
    lua_newtable(L);
    for (size_t i = 0; i < response->header_count; i++) {
        lua_newtable(L);
        set_slice(L, "name", response->headers[i].name);
        set_slice(L, "value", response->headers[i].value);
        append_item(L);
    }
    lua_setfield(L, -2, "headers");
    call_port(fixture, 2, 0);
}

static void get_report(void *context, const char *what, struct buffer *out)
{
    struct fixture *fixture = context;
    push_port(fixture, what);
    if (!call_port(fixture, 0, 1)) return;
    if (lua_isstring(fixture->L, -1)) buffer_append_slice(out, check_slice(fixture->L, -1));
    lua_pop(fixture->L, 1);
}

/* log(level, text) */
static void write_log(void *context, enum log_level level, const char *text)
{
    struct fixture *fixture = context;
    push_port(fixture, "log");
    lua_pushstring(fixture->L, log_level_name(level));
    lua_pushstring(fixture->L, text);
    call_port(fixture, 2, 0);
}

/* ---- the calls ---- */

static int new_fixture(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct fixture *fixture = lua_newuserdatauv(L, sizeof *fixture, 0);
    *fixture = (struct fixture){.L = L, .failure = LUA_NOREF};
    luaL_setmetatable(L, FIXTURE);
    lua_pushvalue(L, 1);
    fixture->ports = luaL_ref(L, LUA_REGISTRYINDEX);
    const struct api_ports ports = {.context = fixture,
                                    .submit = submit,
                                    .respond = respond,
                                    .get_report = get_report,
                                    .log = write_log,
                                    .time_limit_ms = 50,
                                    .memory_max = (size_t)1 << 30};
    fixture->api = api_new(&ports);
    return 1;
}

static int close_fixture(lua_State *L)
{
    struct fixture *fixture = luaL_checkudata(L, 1, FIXTURE);
    if (!fixture->api) return 0;
    fixture->L = L;
    api_free(fixture->api);
    fixture->api = NULL;
    luaL_unref(L, LUA_REGISTRYINDEX, fixture->ports);
    return leave(L, fixture, 0);
}

/* load(bundle, config, names) -> true; or nil, code, text */
static int load(lua_State *L)
{
    struct fixture *fixture = check_fixture(L);
    struct slice config = {0}, names = {0};
    if (!lua_isnoneornil(L, 3)) config = check_slice(L, 3);
    if (!lua_isnoneornil(L, 4)) names = check_slice(L, 4);
    struct error error;
    enum error_code code = api_load(fixture->api, check_slice(L, 2), config, names, &error);
    if (fixture->failure != LUA_NOREF) return leave(L, fixture, 0);
    if (code) return push_failure(L, &error);
    return push_boolean(L, true);
}

#define SPEC_HEADERS_MAX 16

/* serve(exchange, {method=, path=, query=, headers={{name=, value=}}, body=, address=, literals=})
 * -> has a route matched, and is the path known */
static int serve(lua_State *L)
{
    struct fixture *fixture = check_fixture(L);
    struct http_header headers[SPEC_HEADERS_MAX];
    luaL_checktype(L, 3, LUA_TTABLE);
    lua_settop(L, 3);
    struct http_request request = {
        .method = field_slice(L, 3, "method"),
        .path = field_slice(L, 3, "path"),
        .query = field_slice(L, 3, "query"),
        .body = field_slice(L, 3, "body"),
        .address = field_slice(L, 3, "address"),
        .headers = headers,
    };
    size_t literals = (size_t)field_u64(L, 3, "literals");
    lua_getfield(L, 3, "headers");
    for (lua_Integer i = 1; lua_istable(L, 4) && lua_geti(L, 4, i) == LUA_TTABLE; i++) {
        luaL_argcheck(L, i <= SPEC_HEADERS_MAX, 3, "too many headers");
        headers[request.header_count++] =
            (struct http_header){field_slice(L, 5, "name"), field_slice(L, 5, "value")};
        lua_settop(L, 4);
    }
    bool path_known;
    bool served =
        api_serve(fixture->api, (uint64_t)luaL_checkinteger(L, 2), &request, literals, &path_known);
    lua_pushboolean(L, served);
    lua_pushboolean(L, path_known);
    return leave(L, fixture, 2);
}

/* reply(request_id, code, body) */
static int reply(lua_State *L)
{
    struct fixture *fixture = check_fixture(L);
    struct slice name = check_slice(L, 3);
    struct reply answer = {.body = check_slice(L, 4)};
    luaL_argcheck(L, error_from_name((const char *)name.data, name.size, &answer.code), 3,
                  "no such code");
    api_reply(fixture->api, (uint64_t)luaL_checkinteger(L, 2), &answer);
    return leave(L, fixture, 0);
}

static int cancel(lua_State *L)
{
    struct fixture *fixture = check_fixture(L);
    api_cancel(fixture->api, (uint64_t)luaL_checkinteger(L, 2));
    return leave(L, fixture, 0);
}

__attribute__((visibility("default"))) int luaopen_native_apivm(lua_State *L);

int luaopen_native_apivm(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"load", load},           {"serve", serve},        {"reply", reply}, {"cancel", cancel},
        {"close", close_fixture}, {"__gc", close_fixture}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {{"new", new_fixture}, {NULL, NULL}};
    define_type(L, FIXTURE, methods);
    luaL_newlib(L, functions);
    return 1;
}
