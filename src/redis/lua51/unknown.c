/*
 * Unknown numbers (lua51.unknown). A script may keep such a value, pass it on and return it.
 * Whatever would depend on the number raises an error. The value is a script's table, whose private
 * metatable has that error's message.
 */
#include "redis/lua51/lua51.h"

static const char message_key = 0; /* Its address is the key of the message. */

/* Pushes the message if the value is an unknown number. Otherwise returns false, and pushes
 * nothing. */
static bool push_message(lua_State *L, int at)
{
    if (!lua_istable(L, at) || !lua_getmetatable(L, at)) return false;
    bool is_unknown = lua_rawgetp(L, -1, &message_key) != LUA_TNIL;
    lua_replace(L, -2);
    if (!is_unknown) lua_pop(L, 1);
    return is_unknown;
}

bool lua51_is_unknown(lua_State *L, int at)
{
    bool is_unknown = push_message(L, at);
    if (is_unknown) lua_pop(L, 1);
    return is_unknown;
}

void lua51_check_known(lua_State *L, int at)
{
    if (push_message(L, at)) luaL_error(L, "%s", lua_tostring(L, -1));
}

/* Raises an error if a script uses an unknown number. The app sees an ordinary table. */
static int reject(lua_State *L)
{
    for (int at = 1; at <= lua_gettop(L) && budget_of(L)->lua51; at++)
        lua51_check_known(L, at);
    return 0;
}

/* lua51.unknown(fields, message) */
int lua51_unknown(lua_State *L)
{
    static const char *const events[] = {"__add", "__sub", "__mul", "__div", "__mod",    "__pow",
                                         "__unm", "__lt",  "__le",  "__eq",  "__concat", "__index"};
    fsm_make_plain(L, 1);
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checktype(L, 2, LUA_TSTRING);
    lua_settop(L, 2);
    lua_pushvalue(L, 1);
    lua51_import(L, 0, false);
    budget_charge(L, 64);
    lua51_push_own(L, 3);
    for (size_t i = 0; i < sizeof events / sizeof *events; i++) {
        lua_pushcfunction(L, reject);
        lua_setfield(L, 4, events[i]);
    }
    lua_pushvalue(L, 2);
    lua_rawsetp(L, 4, &message_key);
    lua_settop(L, 3);
    return 1;
}
