/*
 * moonclave.scripts: loads api.lua and policy.lua as a node does, for `moonclave check` and
 * `deploy`. On failure, all functions return nil, the error's code and its text.
 *
 *   check_policy(bundle)                     Returns true.
 *   run_policy(bundle, view, default)        Returns the policy's decision; they and the view are
 *                                            msgpack bytes. `default` is for policy_vm_choose.
 *                                            A failure also returns policy_vm_is_misused.
 *   check_api(bundle, config, names, node)   Also calls start(config) and stop(). `config` and
 *                                            `names` are msgpack bytes, as for api_load. node(what)
 *                                            returns the bytes of "status", "members" or "config",
 *                                            or nil; node("log", text) gets a line of the log. If
 *                                            `node` raises an error, check_api raises it. Returns
 *                                            the bytes of api_outline, or "" without an API.
 *   is_built_in(method, path)                Returns true if the node's HTTP API has this route.
 *   is_for_operators(path)                   Returns true if the test kit does not serve this path.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "node/script/api/api.h"
#include "node/script/policy.h"
#include "node/server/operations.h"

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

static int run_policy(lua_State *L)
{
    struct slice bundle = check_slice(L, 1), view = check_slice(L, 2);
    const char *chosen = luaL_optstring(L, 3, NULL);
    struct buffer decision = {0};
    struct error error;
    struct policy_vm *vm = policy_vm_new(NULL, NULL);
    policy_vm_choose(vm, chosen);
    enum error_code code = policy_vm_load(vm, bundle, &error);
    if (code == ERROR_OK) code = policy_vm_decide(vm, view, &decision, &error);
    const bool is_misused = policy_vm_is_misused(vm);
    policy_vm_free(vm);
    if (code == ERROR_OK) return push_buffer(L, &decision);
    const int count = push_failure(L, &error);
    return count + push_boolean(L, is_misused);
}

static int is_built_in(lua_State *L)
{
    const struct operation *operation = operation_of_path(check_slice(L, 2), &(struct slice){0});
    return push_boolean(L, operation_with_verb(operation, check_slice(L, 1)) != NULL);
}

static int is_for_operators(lua_State *L)
{
    const struct operation *operation = operation_of_path(check_slice(L, 1), &(struct slice){0});
    return push_boolean(L, operation != NULL && !operation_is_of_app(operation));
}

int luaopen_moonclave_scripts(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"check_api", check_api},     {"check_policy", check_policy},
        {"is_built_in", is_built_in}, {"is_for_operators", is_for_operators},
        {"run_policy", run_policy},   {NULL, NULL},
    };
    luaL_newlib(L, functions);
    return 1;
}
