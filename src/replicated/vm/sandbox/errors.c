/* Errors that name the line of the script, also when C functions have called each other. */
#include "replicated/vm/sandbox/sandbox.h"

void sandbox_push_error(lua_State *L, const char *text)
{
    lua_Debug frame;
    for (int level = 1; lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "Sl", &frame);
        if (frame.currentline < 0) continue;
        lua_pushfstring(L, "%s:%d: %s", frame.short_src, frame.currentline, text);
        return;
    }
    /* lua_pushstring is avoided, because its cache would make the steps differ between nodes. */
    lua_pushfstring(L, "%s", text);
}

int sandbox_raise(lua_State *L, const char *text)
{
    sandbox_push_error(L, text);
    return lua_error(L);
}
