/*
 * moonclave.scripts: loads api.lua and policy.lua as a node does, for `moonclave check` and
 * `deploy`. On failure, both functions return nil, the error's code and its text.
 *
 *   check_policy(bundle)                     Returns true.
 *   check_api(bundle, config, names, node)   Also calls start(config) and stop(). `config` and
 *                                            `names` are msgpack bytes, as for api_load. node(what)
 *                                            returns the bytes of "status", "members" or "config",
 *                                            or nil; node("log", text) gets a line of the log. If
 *                                            `node` raises an error, check_api raises it. Returns
 *                                            the bytes of api_outline, or "" without an API.
 */
#include "bindings/common/fields.h"
#include "bindings/modules.h"
#include "script/api/api.h"
#include "script/policy.h"

enum { BUNDLE = 1, CONFIG, NAMES, NODE, FAILURE }; /* the stack of check_api */

/* An error must not unwind through the API VM. So the first error is kept on the stack, and no
 * further calls are made. */
static void call_node(lua_State *L, const char *what, const char *text, struct buffer *out)
{
    if (lua_gettop(L) == FAILURE) return;
    lua_pushvalue(L, NODE);
    lua_pushstring(L, what);
    lua_pushstring(L, text);
    if (lua_pcall(L, 2, 1, 0) != LUA_OK) return;
    if (out != NULL && lua_isstring(L, -1)) buffer_append_slice(out, check_slice(L, -1));
    lua_pop(L, 1);
}

static void get_report(void *L, const char *what, struct buffer *out)
{
    call_node(L, what, NULL, out);
}

static void write_log(void *L, enum log_level level, const char *text)
{
    (void)level;
    call_node(L, "log", text, NULL);
}

/* No handler runs, so the ports for requests and responses are not needed. */
static int check_api(lua_State *L)
{
    const struct api_ports ports = {
        .context = L, .get_report = get_report, .log = write_log, .memory_max = 1u << 30};
    struct slice bundle = check_slice(L, BUNDLE), config = check_slice(L, CONFIG),
                 names = check_slice(L, NAMES);
    struct error error;
    lua_settop(L, NODE);
    struct api *api = api_new(&ports);
    enum error_code code = api_load(api, bundle, config, names, &error);
    struct buffer outline = {0};
    if (code == ERROR_OK && api_is_needed(bundle, names)) api_outline(api, &outline);
    api_free(api);
    if (lua_gettop(L) == FAILURE) {
        buffer_deinit(&outline);
        return lua_error(L);
    }
    return code == ERROR_OK ? push_buffer(L, &outline) : push_failure(L, &error);
}

static int check_policy(lua_State *L)
{
    struct error error;
    return policy_check(check_slice(L, 1), &error) == ERROR_OK ? push_boolean(L, true)
                                                               : push_failure(L, &error);
}

int luaopen_moonclave_scripts(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"check_api", check_api}, {"check_policy", check_policy}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
