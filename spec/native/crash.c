/* native.crash: a function for handlers that must crash (support/faults.lua). It uses a null pointer. With a string,
 * it damages that string and then uses a wild pointer. */
#include <lua.h>
#include <stdint.h>

static int crash(lua_State *L)
{
    char *text = (char *)(uintptr_t)lua_tostring(L, 1);
    int *volatile wild = text != NULL ? (int *)8192 : (int *)64;
    if (text != NULL) *text = '?';
    return *wild = lua_gettop(L);
}

__attribute__((visibility("default"))) int luaopen_native_crash(lua_State *L);
int luaopen_native_crash(lua_State *L)
{
    lua_pushcfunction(L, crash);
    return 1;
}
