/*
 * Modules in C for api.lua. Some, such as luv, keep the Lua thread that opened them and call
 * functions on it until the Lua state is closed. A handler's thread may be collected after its
 * request, so every module is opened on the main thread. Modules also stay loaded in the process,
 * because their own threads may run code after the Lua state is closed.
 *
 * By default luv ends the process when a callback raises an error, so the callbacks are called
 * here.
 */
#include "node/script/api/internal.h"

#include "replicated/vm/library.h"
#include "replicated/vm/values.h"

#include <dlfcn.h>
#include <lauxlib.h>

/* call_on_main(function, ...) calls the function that opens a module, and returns its result. */
static int call_on_main(lua_State *L)
{
    lua_State *main = vm_of(L)->L;
    int count = lua_gettop(L);
    if (!lua_checkstack(main, count + LUA_MINSTACK)) return luaL_error(L, "stack overflow");
    lua_xmove(L, main, count);
    int status = lua_pcall(main, count - 1, 1, 0);
    lua_xmove(main, L, 1);
    return status == LUA_OK ? 1 : lua_error(L);
}

/* luv calls every callback through this function. Returns the number of results, or a negative
 * status. */
static int call_back(lua_State *L, int arguments, int results, int flags)
{
    (void)flags;
    int first = lua_gettop(L) - arguments;
    lua_pushcfunction(L, library_traceback);
    lua_insert(L, first);
    int status = lua_pcall(L, arguments, results, first);
    if (status == LUA_OK) {
        lua_remove(L, first);
        return lua_gettop(L) - first + 1;
    }
    api_report_error(L, "luv", "", value_text(L, -1));
    api_log_failure(L, "a callback of luv");
    lua_settop(L, first - 1);
    return -status;
}

/* keep_module(path) keeps a loaded module in the process. If the module is luv, it also takes over
 * its callbacks. */
static int keep_module(lua_State *L)
{
    void *module = dlopen(luaL_checkstring(L, 1), RTLD_LAZY | RTLD_NOLOAD | RTLD_NODELETE);
    void (*set)(lua_State * L, int (*call)(lua_State * L, int arguments, int results, int flags));
    *(void **)&set = module != NULL ? dlsym(module, "luv_set_callback") : NULL;
    if (set == NULL) return 0;
    set(L, call_back);
    vm_of(L)->has_luv = true;
    return 0;
}

const luaL_Reg modules_functions[] = {
    {"call_on_main", call_on_main}, {"keep_module", keep_module}, {NULL, NULL}};

int api_poll(struct api *api, int *descriptor)
{
    struct vm *vm = api->vm;
    int wait_ms = *descriptor = -1;
    if (vm == NULL || !vm->has_luv) return wait_ms;
    lua_rawgeti(vm->L, LUA_REGISTRYINDEX, vm->run_luv);
    vm_enter(vm, api->ports.time_limit_ms);
    if (lua_pcall(vm->L, 0, 2, 0) == LUA_OK && lua_isinteger(vm->L, -1)) {
        wait_ms = (int)lua_tointeger(vm->L, -2);
        *descriptor = (int)lua_tointeger(vm->L, -1);
    }
    vm_leave(vm);
    lua_settop(vm->L, 0);
    return wait_ms;
}
