/*
 * Modules in C for api.lua. Some, such as luv, keep the Lua thread that opened them and call functions on it until the
 * Lua state is closed. A handler's thread may be collected after its request, so every module is opened on the main
 * thread. Modules also stay loaded in the process, because their own threads may run code after the Lua state is
 * closed.
 *
 * By default luv ends the process when a callback raises an error, so the callbacks are called here.
 */
#include "script/api/internal.h"

#include "script/library.h"

#include <dlfcn.h>
#include <lauxlib.h>

/* Opens a module. The upvalue is its own function, which gets the arguments. */
static int open_on_main_thread(lua_State *L)
{
    lua_State *main = vm_of(L)->L;
    int arguments = lua_gettop(L);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    if (L == main) {
        lua_call(L, arguments, 1);
        return 1;
    }
    if (!lua_checkstack(main, arguments + LUA_MINSTACK)) return luaL_error(L, "stack overflow");
    lua_xmove(L, main, arguments + 1);
    int status = lua_pcall(main, arguments, 1, 0);
    lua_xmove(main, L, 1);
    return status == LUA_OK ? 1 : lua_error(L);
}

/* luv calls every callback through this function. Returns the number of results, or a negative status. */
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
    api_log_failure(L, "a callback of luv");
    lua_settop(L, first - 1);
    return -status;
}

static void take_callbacks(lua_State *L, void *module)
{
    void (*set)(lua_State * L, int (*call)(lua_State * L, int arguments, int results, int flags));
    *(void **)&set = module != NULL ? dlsym(module, "luv_set_callback") : NULL;
    if (set == NULL) return;
    set(L, call_back);
    vm_of(L)->has_luv = true;
}

/* The upvalue is Lua's own searcher, which returns a function and a path, or a text that says why not. */
static int search(lua_State *L)
{
    lua_settop(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 1, 2);
    if (!lua_isfunction(L, 1)) return 1;
    if (lua_type(L, 2) == LUA_TSTRING)
        take_callbacks(L, dlopen(lua_tostring(L, 2), RTLD_LAZY | RTLD_NOLOAD | RTLD_NODELETE));
    lua_pushvalue(L, 1);
    lua_pushcclosure(L, open_on_main_thread, 1);
    lua_replace(L, 1);
    return 2;
}

void modules_open(lua_State *L)
{
    int searchers = lua_gettop(L);
    lua_Integer last = (lua_Integer)lua_rawlen(L, searchers);
    for (lua_Integer i = last - 1; i <= last; i++) { /* The last two searchers find modules in C. */
        lua_rawgeti(L, searchers, i);
        lua_pushcclosure(L, search, 1);
        lua_rawseti(L, searchers, i);
    }
}

int api_turn(struct api *api, int *descriptor)
{
    struct vm *vm = api->vm;
    int wait_ms = *descriptor = -1;
    if (vm == NULL || !vm->has_luv) return wait_ms;
    lua_rawgeti(vm->L, LUA_REGISTRYINDEX, vm->turn);
    vm_enter(vm, api->ports.budget_ms);
    if (lua_pcall(vm->L, 0, 2, 0) == LUA_OK && lua_isinteger(vm->L, -1)) {
        wait_ms = (int)lua_tointeger(vm->L, -2);
        *descriptor = (int)lua_tointeger(vm->L, -1);
    }
    vm_leave(vm);
    lua_settop(vm->L, 0);
    return wait_ms;
}
