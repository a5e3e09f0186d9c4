/* native.crash: a function for handlers that must crash (support/apps/faulty_handlers.lua). It uses
 * a null pointer. */
#include <lua.h>

static int crash(lua_State *L)
{
    int *volatile field = (int *)64; /* of a struct at the null address */
    return *field = lua_gettop(L);
}

__attribute__((visibility("default"))) int luaopen_native_crash(lua_State *L);
int luaopen_native_crash(lua_State *L)
{
    lua_pushcfunction(L, crash);
    return 1;
}
