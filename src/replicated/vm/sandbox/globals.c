/*
 * The globals of the sandbox. Of Lua's own functions, a script gets only those that are named here
 * or wrapped by the other files of this folder. Lua's libraries are opened where no script can
 * reach them.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/write_guards/overflow.h"

#include <lualib.h>

static const char *const kept_base[] = {"assert", "error",    "ipairs", "rawequal",
                                        "select", "tonumber", NULL};
static const char *const kept_math[] = {
    "abs",  "ceil", "deg", "floor", "huge",      "max",  "maxinteger", "min", "mininteger",
    "modf", "pi",   "rad", "sqrt",  "tointeger", "type", "ult",        NULL};

/* ---- Lua's own functions ---- */

/* Calls a stock function that reads `bytes` of its first argument, and charges for them and for its
 * results. Level 5 charges for the whole string. The function is an upvalue and is called in this
 * frame, so that its errors name the script's line. */
static int call_charged(lua_State *L, uint64_t bytes)
{
    numbers_prepare_text(L, 1);
    if (lua_type(L, 1) == LUA_TSTRING)
        budget_charge_bytes(L, budget_of(L)->level >= LEVEL_1_1 ? bytes : lua_rawlen(L, 1));
    int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
    budget_charge(L, (uint64_t)results);
    return results;
}

/* Returns an optional integer argument. It never raises, because the stock function does that. */
static lua_Integer integer_or(lua_State *L, int at, lua_Integer absent)
{
    return lua_isnoneornil(L, at) ? absent : lua_tointeger(L, at);
}

/* Returns the number of bytes between two positions of the first argument, inclusive. */
static uint64_t bytes_between(lua_State *L, lua_Integer first, lua_Integer last)
{
    const lua_Integer size = lua_type(L, 1) == LUA_TSTRING ? (lua_Integer)lua_rawlen(L, 1) : 0;
    if (first < 0) first += size + 1;
    if (last < 0) last += size + 1;
    if (first < 1) first = 1;
    if (last > size) last = size;
    return last >= first ? (uint64_t)(last - first) + 1 : 0;
}

/* string.byte(s, i, j) and utf8.codepoint. Raises if there are too many bytes from i to j. */
static int charged_slice(lua_State *L)
{
    if (lua_type(L, 1) == LUA_TSTRING && lua_rawlen(L, 1) > RESULTS_MAX) {
        /* On a long string, a bad position is reported before anything is charged. */
        luaL_optinteger(L, 2, 0);
        luaL_optinteger(L, 3, 0);
    }
    const lua_Integer first = integer_or(L, 2, 1);
    const uint64_t bytes = bytes_between(L, first, integer_or(L, 3, first));
    if (bytes > RESULTS_MAX) luaL_error(L, "stack overflow (string slice too long)");
    return call_charged(L, bytes);
}

/* utf8.len(s, i, j) */
static int charged_len(lua_State *L)
{
    return call_charged(L, bytes_between(L, integer_or(L, 2, 1), integer_or(L, 3, -1)));
}

/* utf8.offset(s, n, i) reads from i to its result, or to an end of the string if it has none. */
static int charged_offset(lua_State *L)
{
    const lua_Integer n = lua_tointeger(L, 2), start = integer_or(L, 3, n >= 0 ? 1 : -1);
    const bool is_string = lua_type(L, 1) == LUA_TSTRING; /* The call converts a number. */
    const int results = call_charged(L, 0);
    if (!is_string || budget_of(L)->level < LEVEL_1_1) return results;

    const lua_Integer end = lua_isnil(L, -results) ? (n > 0 ? -1 : 1) : lua_tointeger(L, -results);
    budget_charge_bytes(L, n > 0 ? bytes_between(L, start, end) : bytes_between(L, end, start));
    return results;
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

/* Lua 5.4 registers the metatable of large buffers at their first use, and then fills it. If a
 * query ran out of memory in between, every later command with such a buffer would fail on this
 * node. */
static void prepare_large_buffers(lua_State *L)
{
    luaL_Buffer buffer;
    luaL_buffinitsize(L, &buffer, 2 * LUAL_BUFFERSIZE);
    luaL_pushresult(&buffer);
    lua_pop(L, 1);
}

void sandbox_push_globals(lua_State *L)
{
    prepare_large_buffers(L);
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
    overflow_open(L, lua_gettop(L));

    luaL_getsubtable(L, globals, LUA_UTF8LIBNAME);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"char", "charpattern", NULL}, NULL);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"codes", NULL}, codes);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"codepoint", NULL}, charged_slice);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"len", NULL}, charged_len);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"offset", NULL}, charged_offset);

    luaL_getsubtable(L, globals, LUA_TABLIBNAME);
    sandbox_table_functions(L);

    luaL_getsubtable(L, globals, LUA_STRLIBNAME);
    sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){"char", NULL}, NULL);
    sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){"byte", NULL}, charged_slice);
    sandbox_string_functions(L);
    replace_string_metatable(L, lua_gettop(L));
    lua_settop(L, globals);
}
