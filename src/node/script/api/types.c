/* Gives lua/moonclave/worker/types.lua the checks of type_rules.h. In each closure, the second
 * upvalue has the rules, and the first keeps their bytes alive. */
#include "node/script/api/internal.h"

#include "replicated/vm/type_rules.h"
#include "replicated/vm/values.h"
#include "node/script/api/form.h"

#include <string.h>

/* check(name, table) -> nothing, or what is wrong with the table and the list of its mistakes */
static int check(lua_State *L)
{
    luaL_checktype(L, 2, LUA_TTABLE);
    lua_settop(L, 2);
    if (!type_rule_check(L, lua_touserdata(L, lua_upvalueindex(2)), value_text(L, 1))) return 0;
    lua_insert(L, -2);
    return 2;
}

/* read_form(table) -> nothing, or the name of an ambiguous field. Applies form.h in place. */
static int read_form(lua_State *L)
{
    const struct type_rule *record = lua_touserdata(L, lua_upvalueindex(2));
    luaL_checktype(L, 1, LUA_TTABLE);
    for (uint64_t i = 0; i < record->count; i++) {
        const struct slice name = record->inner[i].name;
        lua_settop(L, 1);
        value_push_text(L, name);
        lua_pushvalue(L, 2);
        if (lua_rawget(L, 1) == LUA_TTABLE && lua_rawlen(L, 3) == 1) lua_rawgeti(L, 3, 1);
        if (lua_type(L, -1) != LUA_TSTRING) continue;

        const enum form_meaning meaning = form_meaning_of(record, name, value_text(L, -1));
        lua_settop(L, 2);
        if (meaning == FORM_AMBIGUOUS) return 1;
        if (meaning == FORM_TEXT) continue;
        meaning == FORM_TRUE ? lua_pushboolean(L, true) : lua_pushnil(L);
        lua_rawset(L, 1);
    }
    return 0;
}

/* Runs in protected mode, with the bytes of a value as a light userdata. */
static int push_copy(lua_State *L)
{
    struct mp_reader reader = mp_reader_of(buffer_slice(lua_touserdata(L, 1)));
    return value_push_data(L, &reader) ? 1 : luaL_error(L, "the result is nested too deeply");
}

/* shape(msgpack bytes) -> the declared part of that value; or nil, and what is wrong with it */
static int shape(lua_State *L)
{
    struct buffer copy = {0};
    struct type_shaping shaping = {.out = &copy, .bytes_max = SIZE_MAX};
    luaL_checktype(L, 1, LUA_TSTRING);
    if (!type_rule_shape(lua_touserdata(L, lua_upvalueindex(2)), value_text(L, 1), &shaping)) {
        buffer_deinit(&copy);
        lua_pushnil(L);
        lua_pushstring(L, shaping.error.text);
        return 2;
    }
    lua_pushcfunction(L, push_copy);
    lua_pushlightuserdata(L, &copy);
    const int status = lua_pcall(L, 1, 1, 0);
    buffer_deinit(&copy);
    return status == LUA_OK ? 1 : lua_error(L);
}

int types_checker(lua_State *L)
{
    struct mp_reader rows;
    lua_settop(L, 1);
    const uint32_t count = mp_get_array(value_text(L, 1), "rules", &rows);
    struct type_rule *rules = lua_newuserdatauv(L, count * sizeof *rules, 0);
    memset(rules, 0, count * sizeof *rules);
    type_rules_read(rules, count, rows);
    for (uint32_t i = 0; i < count; i++) {
        if (type_rule_check_default(L, &rules[i])) return lua_error(L);
    }
    const lua_CFunction functions[] = {check, shape, read_form};
    for (int i = 0; i < 3; i++) {
        lua_pushvalue(L, 1);
        lua_pushvalue(L, 2);
        lua_pushcclosure(L, functions[i], 2);
    }
    return 3;
}
