/*
 * The arguments that an app declares for its commands and queries:
 *
 *   fsm.arguments = { range = { from = "integer", to = "integer", owner = "string" } }
 *
 * Calls with an unknown name or a value of another type are refused, whatever interface they come from. URLs and forms
 * contain only text, so text in the form of the declared number or boolean is converted. All arguments are optional,
 * and null means missing, except for the type "any". Commands without a declaration take any arguments.
 *
 * The registry has the names and types of each command and query as msgpack, which keeps them in order: so every node
 * reports the same of several mistakes.
 */
#include "script/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "script/values.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#define TEXT_SHOWN 40 /* bytes of a wrong value in an error */

/* Replaces the value on top by the one that it stands for. false: it does not have this type. */
typedef bool fit_value(lua_State *L);

/* ---- types ---- */

static bool text_on_top(lua_State *L, struct slice *text)
{
    if (lua_type(L, -1) != LUA_TSTRING) return false;
    *text = value_text(L, -1);
    return true;
}

static bool fit_boolean(lua_State *L)
{
    struct slice text;
    if (lua_isboolean(L, -1)) return true;
    if (!text_on_top(L, &text)) return false;
    bool value = slice_equal(text, slice_text("true"));
    if (!value && !slice_equal(text, slice_text("false"))) return false;
    lua_pop(L, 1);
    lua_pushboolean(L, value);
    return true;
}

/* 10.0 is 10: some languages do not distinguish them. */
static bool fit_integer(lua_State *L)
{
    struct slice text;
    int64_t integer;
    int whole;
    if (lua_isinteger(L, -1)) return true;
    if (lua_type(L, -1) == LUA_TNUMBER)
        integer = lua_tointegerx(L, -1, &whole);
    else
        whole = text_on_top(L, &text) && slice_integer(text, &integer);
    if (!whole) return false;
    lua_pop(L, 1);
    lua_pushinteger(L, integer);
    return true;
}

/* Decimal only: Lua would also read "0x10" and " 1 ". 1e999 is not a number, as in JSON. */
static bool fit_number(lua_State *L)
{
    struct slice text;
    if (lua_type(L, -1) == LUA_TNUMBER) return true;
    if (!text_on_top(L, &text) || text.size == 0) return false;
    const char *digits = lua_tostring(L, -1);
    bool decimal = strspn(digits, "0123456789+-.eE") == text.size && isfinite(strtod(digits, NULL));
    if (!decimal || !lua_stringtonumber(L, digits)) return false;
    lua_remove(L, -2);
    return true;
}

static bool fit_string(lua_State *L)
{
    return lua_type(L, -1) == LUA_TSTRING;
}

static bool fit_table(lua_State *L)
{
    return lua_istable(L, -1);
}

static const struct type {
    const char *name, *wanted;
    fit_value *fit; /* null: any value does */
} types[] = {
    {"any", "anything", NULL},
    {"boolean", "true or false", fit_boolean},
    {"integer", "an integer", fit_integer},
    {"number", "a number", fit_number},
    {"string", "a string", fit_string},
    {"table", "a table", fit_table},
};

static const struct type *type_of(struct slice name)
{
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if (name.size == 0 || name.data[0] != types[i].name[0]) continue;
        if (slice_equal(name, slice_text(types[i].name))) return &types[i];
    }
    return NULL;
}

/* Reads the head of a map of names; an empty table was encoded as an array. */
static bool read_names(struct mp_reader *reader, uint32_t *count)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;
    *count = item.count;
    return item.type == MP_MAP || (item.type == MP_ARRAY && item.count == 0);
}

/* ---- while the app loads ---- */

/* Checks a declaration and adds it to the table on top. */
static void take_declaration(lua_State *L, struct slice name, struct slice fields)
{
    const struct fsm *fsm = fsm_of(L);
    struct mp_reader reader = mp_reader_of(fields);
    struct slice field, type;
    uint32_t count = 0;
    const char *text = value_push_text(L, name);
    if (!fsm_has_command(fsm, name) && !fsm_has_query(fsm, name))
        luaL_error(L, "fsm.lua: arguments.%s: there is no command and no query of that name", text);
    if (!read_names(&reader, &count)) luaL_error(L, "fsm.lua: arguments.%s must be a table of names and types", text);
    for (; count > 0; count--) {
        const char *name_of_field = "?";
        bool named = mp_read_string(&reader, &field);
        if (named) name_of_field = value_push_text(L, field);
        if (!named || !mp_read_string(&reader, &type) || !type_of(type)) {
            luaL_error(L,
                       "fsm.lua: arguments.%s.%s: a type is \"any\", \"boolean\", \"integer\", \"number\", "
                       "\"string\" or \"table\"",
                       text, name_of_field);
        }
        lua_pop(L, 1);
    }
    value_push_text(L, fields);
    lua_rawset(L, -3);
}

void fsm_take_arguments(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name, fields;
    uint32_t count = 0;
    fsm->arguments = 0;
    if (lua_getfield(L, module, "arguments") == LUA_TNIL) {
        lua_settop(L, module);
        return;
    }
    buffer_clear(&fsm->types);
    value_encode(L, -1, &fsm->types);
    lua_newtable(L);
    struct mp_reader reader = mp_reader_of(buffer_slice(&fsm->types));
    bool good = read_names(&reader, &count);
    for (; good && count > 0; count--) {
        good = mp_read_string(&reader, &name) && mp_skip(&reader, &fields);
        if (good) take_declaration(L, name, fields);
    }
    if (!good) luaL_error(L, "fsm.lua: `arguments` is a table of tables: { NAME = { ARGUMENT = \"integer\" } }");
    fsm->arguments = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_settop(L, module);
}

/* ---- when they come ---- */

/* Pushes the declared fields of a command or query. false: it declares none, and nothing is pushed. */
static bool push_declared(lua_State *L, int name, struct slice *fields)
{
    const struct fsm *fsm = fsm_of(L);
    if (fsm->arguments == 0) return false;
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->arguments);
    lua_pushvalue(L, name);
    lua_rawget(L, -2);
    lua_replace(L, -2);
    *fields = value_text(L, -1);
    if (fields->data) return true;
    lua_pop(L, 1);
    return false;
}

/* Describes the value on top in an error. */
static const char *push_shown(lua_State *L)
{
    if (lua_type(L, -1) != LUA_TSTRING) return lua_pushfstring(L, "a %s", luaL_typename(L, -1));
    struct slice text = value_text(L, -1), shown = {text.data, utf8_prefix_size(text, TEXT_SHOWN)};
    if (!utf8_valid(text)) return lua_pushliteral(L, "these bytes");
    return lua_pushfstring(L, "the text \"%s\"%s", value_push_text(L, shown), shown.size < text.size ? "..." : "");
}

/* Reports the first unknown name in order: Lua's tables have none. */
static const char *find_unknown(lua_State *L, const char *name, struct slice fields)
{
    int arguments = lua_gettop(L);
    struct mp_reader reader = mp_reader_of(fields);
    struct slice field, ignored;
    const char *first = NULL;
    uint32_t count;
    lua_pushnil(L);
    for (; lua_next(L, arguments); lua_pop(L, 1)) {
        const char *text = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "without a name";
        if (mp_map_get(fields, text, &ignored)) continue;
        if (!first || strcmp(text, first) < 0) first = text;
    }
    if (!read_names(&reader, &count) || count == 0)
        return lua_pushfstring(L, "%s takes no arguments, and got '%s'", name, first);
    luaL_Buffer list;
    luaL_buffinit(L, &list);
    for (uint32_t i = 0; i < count && mp_read_string(&reader, &field) && mp_skip(&reader, &ignored); i++) {
        if (i > 0) luaL_addstring(&list, i + 1 == count ? " and " : ", ");
        luaL_addlstring(&list, (const char *)field.data, field.size);
    }
    luaL_pushresult(&list);
    return lua_pushfstring(L, "%s has no argument '%s': it takes %s", name, first, lua_tostring(L, -1));
}

/* Checks and converts the arguments on top. Null: they are correct. */
static const char *fit_all(lua_State *L, const char *name, struct slice fields)
{
    int arguments = lua_gettop(L);
    struct mp_reader reader = mp_reader_of(fields);
    struct slice field, type;
    uint32_t count, known = 0, given = 0;
    if (!read_names(&reader, &count)) return NULL;
    for (lua_pushnil(L); lua_next(L, arguments); lua_pop(L, 1)) given++;
    while (known < given && mp_read_string(&reader, &field) && mp_read_string(&reader, &type)) {
        const char *text = value_push_text(L, field);
        lua_pushvalue(L, -1);
        if (lua_rawget(L, arguments) == LUA_TNIL) {
            lua_pop(L, 2);
            continue;
        }
        const struct type *wanted = type_of(type);
        if (wanted->fit && value_is_null(L, -1)) {
            given--;
            lua_pop(L, 1);
            lua_pushnil(L);
        } else if (!wanted->fit || wanted->fit(L)) {
            known++;
        } else {
            const char *shown = push_shown(L);
            return lua_pushfstring(L, "%s: the argument '%s' must be %s, not %s", name, text, wanted->wanted, shown);
        }
        lua_rawset(L, arguments);
    }
    budget_charge(L, given);
    return given == known ? NULL : find_unknown(L, name, fields);
}

const char *fsm_push_declared_arguments(lua_State *L, int name, struct slice bytes)
{
    struct slice fields;
    struct mp_reader reader = mp_reader_of(bytes);
    if (!push_declared(L, name, &fields)) return fsm_push_arguments(L, bytes) ? NULL : FSM_NO_ARGUMENTS;
    int top = lua_gettop(L);
    if (bytes.size > 0 && !value_push_data(L, &reader)) return FSM_NO_ARGUMENTS;
    if (bytes.size == 0 || lua_isnil(L, -1)) {
        lua_settop(L, top);
        lua_newtable(L);
    }
    if (!lua_istable(L, -1)) {
        return lua_pushfstring(L, "%s takes named arguments, in a table, not a %s", lua_tostring(L, name),
                               luaL_typename(L, -1));
    }
    const char *objection = fit_all(L, lua_tostring(L, name), fields);
    if (!objection) lua_remove(L, top);
    return objection;
}
