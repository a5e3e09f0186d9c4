/*
 * The globals of the sandbox. Of Lua's own functions, a script gets only those that are named here
 * or wrapped by the other files of this folder. Lua's libraries are opened where no script can
 * reach them.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/numbers.h"

#include <lualib.h>

static const char *const kept_base[] = {"assert", "error",    "ipairs", "rawequal",
                                        "select", "tonumber", NULL};
static const char *const kept_math[] = {
    "abs",  "ceil", "deg", "floor", "huge",      "max",  "maxinteger", "min", "mininteger",
    "modf", "pi",   "rad", "sqrt",  "tointeger", "type", "ult",        NULL};

/* ---- Lua's own functions ---- */

/* Charges for a stock function that walks a whole string, then calls it. The function is an upvalue
 * and is called in this frame, so that its errors name the script's line. */
static int charged(lua_State *L)
{
    numbers_prepare_text(L, 1);
    if (lua_type(L, 1) == LUA_TSTRING) budget_charge_bytes(L, lua_rawlen(L, 1));
    int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
    budget_charge(L, (uint64_t)results);
    return results;
}

/* For functions like string.byte(s, i, j): raises if there are too many bytes from i to j. */
static void check_slice(lua_State *L)
{
    if (lua_type(L, 1) != LUA_TSTRING || lua_rawlen(L, 1) <= RESULTS_MAX) return;
    lua_Integer size = (lua_Integer)lua_rawlen(L, 1);
    lua_Integer first = luaL_optinteger(L, 2, 1), last = luaL_optinteger(L, 3, first);
    if (first < 0) first += size + 1;
    if (last < 0) last += size + 1;
    if (first < 1) first = 1;
    if (last > size) last = size;
    if (last >= first && last - first >= RESULTS_MAX)
        luaL_error(L, "stack overflow (string slice too long)");
}

static int charged_slice(lua_State *L)
{
    check_slice(L);
    return charged(L);
}

void sandbox_keep(lua_State *L, const char *library, const char *const *names,
                  lua_CFunction wrapper)
{
    lua_getfield(L, LUA_REGISTRYINDEX, LUA_LOADED_TABLE);
    lua_getfield(L, -1, library);
    lua_remove(L, -2);
    for (; *names; names++) {
        lua_getfield(L, -1, *names);
        if (wrapper) lua_pushcclosure(L, wrapper, 1);
        lua_setfield(L, -3, *names);
    }
    lua_pop(L, 1);
}

/* Checks the first argument, then calls the stock function. In Lua's math.fmod, the C compiler
 * chooses which of two bad arguments the error names. */
static int first_checked(lua_State *L)
{
    luaL_checknumber(L, 1);
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* utf8.codes rejects a stray continuation byte, as Lua does from 5.4.5 on. The upvalues are the
 * stock functions. */
static int codes_next(lua_State *L)
{
    const uint8_t *text = sandbox_check_text(L, 1).data;
    if (lua_tointeger(L, 2) < 0 || lua_tocfunction(L, lua_upvalueindex(1))(L) == 0) return 0;
    const uint8_t *first = text + lua_tointeger(L, -2) - 1;
    int size = 1;
    while (*first >= 0xC0 && (*first << size & 0x80))
        size++;
    return (first[size] & 0xC0) == 0x80 ? luaL_error(L, "invalid UTF-8 code") : 2;
}

static int codes(lua_State *L)
{
    luaL_argcheck(L, (*sandbox_check_text(L, 1).data & 0xC0) != 0x80, 1, "invalid UTF-8 code");
    lua_tocfunction(L, lua_upvalueindex(1))(L);
    lua_pushvalue(L, -3);
    lua_pushcclosure(L, codes_next, 1);
    lua_replace(L, -4);
    return 3;
}

/* ---- the globals ---- */

/* Makes the methods of strings come from the sandbox's library, not from Lua's. Arithmetic on
 * strings still works. */
static void replace_string_metatable(lua_State *L, int string_library)
{
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    lua_pushvalue(L, string_library);
    lua_setfield(L, -2, "__index");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_pop(L, 2);
}

void sandbox_push_globals(lua_State *L)
{
    library_open_pure(L, false);
    write_guards_open(L);
    lua_newtable(L);
    int globals = lua_gettop(L);
    sandbox_keep(L, LUA_GNAME, kept_base, NULL);
    sandbox_base_functions(L);
    lua_pushliteral(L, LUA_VERSION);
    lua_setfield(L, globals, "_VERSION");

    luaL_getsubtable(L, globals, LUA_MATHLIBNAME);
    sandbox_keep(L, LUA_MATHLIBNAME, kept_math, NULL);
    sandbox_keep(L, LUA_MATHLIBNAME, (const char *const[]){"fmod", NULL}, first_checked);
    numbers_functions(L);

    luaL_getsubtable(L, globals, LUA_UTF8LIBNAME);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"char", "charpattern", NULL}, NULL);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"codes", NULL}, codes);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"codepoint", NULL}, charged_slice);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"len", "offset", NULL}, charged);

    luaL_getsubtable(L, globals, LUA_TABLIBNAME);
    sandbox_table_functions(L);

    luaL_getsubtable(L, globals, LUA_STRLIBNAME);
    sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){"char", NULL}, NULL);
    sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){"byte", NULL}, charged_slice);
    sandbox_string_functions(L);
    replace_string_metatable(L, lua_gettop(L));
    lua_settop(L, globals);
}
