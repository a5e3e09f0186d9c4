/* Passes the lines that VMs run to two functions in the test kit's own Lua state. */
#include "replicated/vm/lines.h"

#include "replicated/vm/values.h"

#include <lauxlib.h>

int lines_hook_mask = LUA_MASKCOUNT;

static lua_State *watcher;   /* The thread in which the two functions run, or null. */
static int on_load, on_line; /* References in the watcher's registry. */

int lines_watch(lua_State *L)
{
    if (lua_isnone(L, 1)) {
        lines_hook_mask = LUA_MASKCOUNT;
        return 0;
    }
    lua_settop(L, 2);
    on_line = luaL_ref(L, LUA_REGISTRYINDEX);
    on_load = luaL_ref(L, LUA_REGISTRYINDEX);
    watcher = lua_newthread(L);
    lua_sethook(watcher, NULL, 0, 0); /* The thread has inherited the coverage tool's hook. */
    lua_rawsetp(L, LUA_REGISTRYINDEX, &watcher);
    lines_hook_mask |= LUA_MASKLINE;
    return 0;
}

/* The registry identifies a VM, because all its threads share it. */
static void push_function_and_vm(int function, lua_State *L)
{
    lua_rawgeti(watcher, LUA_REGISTRYINDEX, function);
    lua_pushlightuserdata(watcher, (void *)(uintptr_t)lua_topointer(L, LUA_REGISTRYINDEX));
}

void lines_report_load(lua_State *L, struct slice bundle)
{
    if (!watcher) return;
    push_function_and_vm(on_load, L);
    value_push_text(watcher, bundle);
    lua_call(watcher, 2, 0);
}

void lines_report(lua_State *L, lua_Debug *where)
{
    lua_getinfo(L, "S", where);
    push_function_and_vm(on_line, L);
    lua_pushstring(watcher, where->source);
    lua_pushinteger(watcher, where->currentline);
    lua_call(watcher, 3, 0);
}
