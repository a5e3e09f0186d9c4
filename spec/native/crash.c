/* native.crash: a function with a wild pointer, for handlers that must crash (support/faults.lua). */
#include <lua.h>

static int crash(lua_State *L)
{
    int *volatile wild = (int *)64;
    return *wild = lua_gettop(L);
}

__attribute__((visibility("default"))) int luaopen_native_crash(lua_State *L);
int luaopen_native_crash(lua_State *L)
{
    lua_pushcfunction(L, crash);
    return 1;
}
