/* The data that the sandbox keeps in a VM: the marks of handles and proxies, and its tables in the
 * registry. Their keys are addresses of C variables, so that no script can reach them. */
#include "replicated/vm/sandbox/sandbox.h"

const char sandbox_handle_key;
static const char seal; /* The metatable of a proxy has this variable's address as a key. */

void sandbox_seal(lua_State *L)
{
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_pushboolean(L, true);
    lua_rawsetp(L, -2, &seal);
}

bool sandbox_sealed(lua_State *L, int at)
{
    if (!lua_getmetatable(L, at)) return false;
    bool sealed = lua_rawgetp(L, -1, &seal) != LUA_TNIL;
    lua_pop(L, 2);
    return sealed;
}

void sandbox_push_registered(lua_State *L, const void *key, bool has_weak_keys)
{
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, key) == LUA_TTABLE) return;
    lua_pop(L, 1);
    lua_newtable(L);
    if (has_weak_keys) {
        lua_pushliteral(L, "k");
        lua_setfield(L, -2, "__mode");
        lua_pushvalue(L, -1);
        lua_setmetatable(L, -2);
    }
    lua_pushvalue(L, -1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, key);
}
