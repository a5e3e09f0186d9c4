/* The base functions of Lua 5.1, as Redis' scripts have them, and the library `table`. See
 * lua51.h. */
#include "redis/lua51/lua51.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

static struct slice optional_text(lua_State *L, int at, const char *otherwise)
{
    return lua_isnoneornil(L, at) ? slice_text(otherwise) : sandbox_check_text(L, at);
}

/* ---- errors ---- */

static int base_assert(lua_State *L)
{
    luaL_checkany(L, 1);
    if (lua_toboolean(L, 1)) return lua_gettop(L);
    return luaL_error(L, "%s", optional_text(L, 2, "assertion failed!").data);
}

static int base_error(lua_State *L)
{
    int64_t level = lua51_optional_whole(L, 2, 1);
    lua_settop(L, 1);
    if (lua_isstring(L, 1) && level > 0 && level < LUA51_DEPTH_MAX) {
        sandbox_check_text(L, 1);
        luaL_where(L, (int)level);
        lua_insert(L, 1);
        lua_concat(L, 2);
    }
    return lua_error(L);
}

/* The function is at 2, and its results replace it. */
static int call_protected(lua_State *L, int handler)
{
    int status = lua_pcall(L, lua_gettop(L) - 2, LUA_MULTRET, handler);
    /* the handler of an xpcall could not run */
    if (handler == 0) budget_forgive_overflow(budget_of(L));
    budget_rethrow(L, status);
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    /* An error costs more steps, because building its text is slow. */
    budget_charge(L, status == LUA_OK ? 8 + (uint64_t)lua_gettop(L) : 400);
    lua_pushboolean(L, status == LUA_OK);
    lua_replace(L, 1);
    return lua_gettop(L);
}

/* As in Redis, a raised { err = text } is caught as its text. */
static int base_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushnil(L);
    lua_insert(L, 1);
    int results = call_protected(L, 0);
    if (lua_toboolean(L, 1)) return results;
    lua51_reword(L);
    if (lua_istable(L, 2) && lua_getfield(L, 2, "err") != LUA_TNIL && lua_isstring(L, 3))
        lua_replace(L, 2);
    lua_settop(L, 2);
    return 2;
}

/* Calls the script's handler, the upvalue, unless the budget is spent: then hooks are off. */
static int handle(lua_State *L)
{
    if (budget_of(L)->stop != BUDGET_RUNS) return 1;
    lua51_reword(L);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 1, 1);
    return 1;
}

static int base_xpcall(lua_State *L)
{
    luaL_checkany(L, 2);
    lua_settop(L, 2);
    lua_pushcclosure(L, handle, 1);
    lua_insert(L, 1);
    return call_protected(L, 1);
}

/* ---- values ---- */

static int base_type(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushstring(L, lua51_is_unknown(L, 1) ? "number" : luaL_typename(L, 1));
    return 1;
}

/* Never shows an address, which would differ between nodes. */
static int base_tostring(lua_State *L)
{
    luaL_checkany(L, 1);
    lua51_check_known(L, 1);
    if (lua51_push_handler(L, 1, "__tostring")) {
        lua_pushvalue(L, 1);
        lua_call(L, 1, 1);
    } else if (lua_isstring(L, 1)) {
        lua_settop(L, 1);
        sandbox_check_text(L, 1);
    } else if (lua_isboolean(L, 1)) {
        lua_pushstring(L, lua_toboolean(L, 1) ? "true" : "false");
    } else {
        lua_pushstring(L, lua_islightuserdata(L, 1) ? "userdata: (nil)" : luaL_typename(L, 1));
    }
    return 1;
}

static bool to_number_in_base(lua_State *L, int64_t base, double *number)
{
    char *end;
    const char *text = (const char *)sandbox_check_text(L, 1).data;
    luaL_argcheck(L, base >= 2 && base <= 36, 2, "base out of range");
    budget_charge(L, lua_rawlen(L, 1));
    *number = (double)strtoull(text, &end, (int)base);
    /* The prefix 0b is rejected, because only some C libraries accept it. */
    if (end == text || (base == 2 && strpbrk(text, "bB"))) return false;
    while (isspace((uint8_t)*end))
        end++;
    return *end == 0;
}

static int base_tonumber(lua_State *L)
{
    double number;
    int64_t base = lua51_optional_whole(L, 2, 10);
    luaL_checkany(L, 1);
    if (base == 10 ? lua51_to_number(L, 1, &number) : to_number_in_base(L, base, &number))
        lua_pushnumber(L, number);
    else
        lua_pushnil(L);
    return 1;
}

static int base_select(lua_State *L)
{
    int top = lua_gettop(L);
    if (lua_type(L, 1) == LUA_TSTRING && *lua_tostring(L, 1) == '#')
        return lua51_push_whole(L, top - 1);
    int64_t first = lua51_check_whole(L, 1);
    first = first < 0 ? top + first : first > top ? top : first;
    luaL_argcheck(L, first >= 1, 1, "index out of range");
    return top - (int)first;
}

static int base_loadstring(lua_State *L)
{
    struct slice text = sandbox_check_text(L, 1),
                 name = optional_text(L, 2, (const char *)text.data);
    if (lua51_load(L, text, (const char *)name.data, false)) return 1;
    lua_pushnil(L);
    lua_insert(L, -2);
    return 2;
}

/* ---- tables ---- */

/* Checks the arguments of a raw function. Lua compares long strings byte by byte. */
static void check_raw(lua_State *L, int count)
{
    for (int i = 1; i <= count; i++)
        luaL_checkany(L, i);
    lua_settop(L, count);
    lua51_check_known(L, 1);
    lua51_check_known(L, 2);
    if (lua_type(L, 2) == LUA_TSTRING) budget_charge_bytes(L, lua_rawlen(L, 2));
}

static int base_rawequal(lua_State *L)
{
    check_raw(L, 2);
    lua_pushboolean(L, lua_rawequal(L, 1, 2));
    return 1;
}

/* For a read-only facade, rawget reads the table behind it. */
static int base_rawget(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    check_raw(L, 2);
    lua_pushvalue(L, 2);
    int type = lua_rawget(L, 1);
    for (; type == LUA_TNIL && lua51_push_shown(L, 1); type = lua_rawget(L, 1)) {
        lua_replace(L, 1);
        lua_copy(L, 2, 3);
    }
    lua_settop(L, 3);
    return 1;
}

static int base_rawset(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    check_raw(L, 3);
    lua51_put(L, 1);
    return 1;
}

static int base_pairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushcfunction(L, lua51_next);
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

static int ipairs_step(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t index = lua51_check_whole(L, 2) + 1;
    lua51_push_whole(L, index);
    return lua_rawgeti(L, 1, index) == LUA_TNIL ? 0 : 2;
}

static int base_ipairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushcfunction(L, ipairs_step);
    lua_pushvalue(L, 1);
    lua_pushnumber(L, 0);
    return 3;
}

static lua_Integer check_length(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    return sandbox_border(L, 1);
}

/* An index into a list is an int in Lua 5.1. */
static lua_Integer optional_index(lua_State *L, int at, lua_Integer otherwise)
{
    return (int32_t)lua51_optional_whole(L, at, otherwise);
}

static int base_unpack(lua_State *L)
{
    lua_Integer last = optional_index(L, 3, check_length(L)), first = optional_index(L, 2, 1);
    if (first > last) return 0;
    int64_t count = last - first + 1;
    if (count + lua_gettop(L) > LUA51_VALUES_MAX || !lua_checkstack(L, (int)count))
        return luaL_error(L, "too many results to unpack");
    budget_charge(L, (uint64_t)count);
    while (first <= last)
        lua_rawgeti(L, 1, first++);
    return (int)count;
}

void lua51_base(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"assert", base_assert},
        {"error", base_error},
        {"getmetatable", lua51_getmetatable},
        {"ipairs", base_ipairs},
        {"next", lua51_next},
        {"loadstring", base_loadstring},
        {"pairs", base_pairs},
        {"pcall", base_pcall},
        {"rawequal", base_rawequal},
        {"rawget", base_rawget},
        {"rawset", base_rawset},
        {"setmetatable", lua51_setmetatable},
        {"select", base_select},
        {"tonumber", base_tonumber},
        {"tostring", base_tostring},
        {"type", base_type},
        {"unpack", base_unpack},
        {"xpcall", base_xpcall},
        {NULL, NULL},
    };
    luaL_setfuncs(L, functions, 0);
    lua_pushliteral(L, "Lua 5.1");
    lua_setfield(L, -2, "_VERSION");
}

/* ---- the library `table` ---- */

static int table_concat(lua_State *L)
{
    struct slice separator = optional_text(L, 2, "");
    lua_Integer last = optional_index(L, 4, check_length(L));
    buffer_clear(&fsm_of(L)->scratch);
    for (lua_Integer i = optional_index(L, 3, 1); i <= last; i++, lua_pop(L, 1)) {
        lua_rawgeti(L, 1, i);
        if (!lua_isstring(L, -1))
            return luaL_error(L, "invalid value (%s) at index %d in table for 'concat'",
                              luaL_typename(L, -1), (int)i);
        struct slice text = sandbox_check_text(L, -1);
        lua51_write(L, text.data, text.size);
        if (i < last) lua51_write(L, separator.data, separator.size);
    }
    return lua51_push_written(L);
}

/* Calls the function at 2 with the two values on top. Returns true if it has returned something,
 * which is on top. */
static bool visit(lua_State *L)
{
    budget_charge(L, 4);
    lua_pushvalue(L, 2);
    lua_insert(L, -3);
    lua_call(L, 2, 1);
    return !lua_isnil(L, -1);
}

static int table_foreach(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_settop(L, 2);
    for (lua_Integer i = 1, count = lua51_push_keys(L, 1); i <= count; i++, lua_settop(L, 3)) {
        lua_rawgeti(L, 3, i);
        lua_pushvalue(L, 4);
        if (lua_rawget(L, 1) != LUA_TNIL && visit(L)) return 1;
    }
    return 0;
}

static int table_foreachi(lua_State *L)
{
    lua_Integer length = check_length(L);
    luaL_checktype(L, 2, LUA_TFUNCTION);
    for (lua_Integer i = 1; i <= length; i++, lua_pop(L, 1)) {
        lua51_push_whole(L, i);
        lua_rawgeti(L, 1, i);
        if (visit(L)) return 1;
    }
    return 0;
}

static int table_getn(lua_State *L)
{
    return lua51_push_whole(L, check_length(L));
}

/* Pops a value, and puts it into the table at 1. */
static void put_at(lua_State *L, lua_Integer index)
{
    lua51_push_whole(L, index);
    lua_insert(L, -2);
    lua51_put(L, 1);
}

static int table_insert(lua_State *L)
{
    lua_Integer end = check_length(L) + 1, index = end;
    if (lua_gettop(L) != 2 && lua_gettop(L) != 3)
        return luaL_error(L, "wrong number of arguments to 'insert'");
    if (lua_gettop(L) == 3) index = (int32_t)lua51_check_whole(L, 2);
    for (; end > index; end--) {
        lua_rawgeti(L, 1, end - 1);
        put_at(L, end);
    }
    put_at(L, index);
    return 0;
}

static int table_maxn(lua_State *L)
{
    double highest = 0;
    uint64_t count = 0;
    luaL_checktype(L, 1, LUA_TTABLE);
    for (lua_pushnil(L); lua_next(L, 1); lua_pop(L, 1), count++) {
        if (lua_type(L, -2) == LUA_TNUMBER && lua_tonumber(L, -2) > highest)
            highest = lua_tonumber(L, -2);
    }
    budget_charge(L, 4 * count);
    lua_pushnumber(L, highest);
    return 1;
}

static int table_remove(lua_State *L)
{
    lua_Integer length = check_length(L), index = optional_index(L, 2, length);
    if (index < 1 || index > length) return 0;
    budget_charge(L, (uint64_t)(length - index));
    if (index < length) lua51_will_change(L, 1);
    lua_rawgeti(L, 1, index);
    for (; index <= length; index++) {
        lua_rawgeti(L, 1, index + 1);
        lua_rawseti(L, 1, index);
    }
    return 1;
}

/* Sorts a plain copy with the sandbox's function, the upvalue. */
static int table_sort(lua_State *L)
{
    lua_Integer length = check_length(L);
    if (!lua_isnoneornil(L, 2)) luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_settop(L, 2);
    lua_newtable(L);
    for (lua_Integer i = 1; i <= length; i++) {
        int type = lua_rawgeti(L, 1, i);
        if (type == LUA_TNIL)
            return luaL_error(L, "attempt to compare nil with %s", luaL_typename(L, 2));
        budget_charge(L, 1 + (type == LUA_TSTRING ? lua_rawlen(L, -1) / BYTES_PER_STEP : 0));
        lua_rawseti(L, 3, i);
    }
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 3);
    lua_pushvalue(L, 2);
    lua_call(L, 2, 0);
    lua51_will_change(L, 1);
    for (lua_Integer i = 1; i <= length; i++) {
        lua_rawgeti(L, 3, i);
        lua_rawseti(L, 1, i);
    }
    return 0;
}

void lua51_table(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"concat", table_concat},     {"foreach", table_foreach},
        {"foreachi", table_foreachi}, {"getn", table_getn},
        {"insert", table_insert},     {"maxn", table_maxn},
        {"remove", table_remove},     {NULL, NULL},
    };
    luaL_setfuncs(L, functions, 0);
    lua_newtable(L);
    sandbox_table_functions(L);
    lua_getfield(L, -1, "sort");
    lua_pushcclosure(L, table_sort, 1);
    lua_setfield(L, -3, "sort");
    lua_pop(L, 1);
}
