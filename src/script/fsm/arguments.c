/*
 * The arguments that an app declares for its commands and queries:
 *
 *   fsm.arguments = { range = { from = "integer", to = "integer", owner = "string" } }
 *
 * Calls with an unknown name or a value of another type are refused, whatever interface they come from. URLs and forms
 * contain only text, so text in the form of the declared number or boolean is converted. All arguments are optional,
 * and null means missing, except for the type "any". Commands without a declaration take any arguments.
 *
 * Of several mistakes in a call, every node reports the same: the first by name, and wrong types before unknown names.
 */
#include "script/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "script/values.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#define TEXT_SHOWN 40 /* An error shows so many bytes of a wrong value. */

/* ---- types: each conversion pushes what the value on top stands for, or returns false. `text` is that value if it is
 * a string, and empty otherwise. ---- */

static bool to_boolean(lua_State *L, struct slice text)
{
    bool value = slice_equal(text, slice_text("true"));
    if (!value && !slice_equal(text, slice_text("false"))) return false;
    lua_pushboolean(L, value);
    return true;
}

/* 10.0 counts as 10, because some languages do not distinguish them. */
static bool to_integer(lua_State *L, struct slice text)
{
    int whole = false;
    int64_t integer = lua_type(L, -1) == LUA_TNUMBER ? lua_tointegerx(L, -1, &whole) : 0;
    if (!whole && !slice_integer(text, &integer)) return false;
    lua_pushinteger(L, integer);
    return true;
}

/* Only decimal text is accepted, although Lua would also read "0x10" and " 1 ". 1e999 is refused, as in JSON. */
static bool to_number(lua_State *L, struct slice text)
{
    const char *digits = (const char *)text.data;
    return strspn(digits, "0123456789+-.eE") == text.size && isfinite(strtod(digits, NULL)) &&
           lua_stringtonumber(L, digits);
}

static const struct type {
    const char *name;
    const char *wanted; /* for errors; null: any value is accepted */
    int accepted;       /* the Lua type whose values need no conversion */
    bool (*convert)(lua_State *L, struct slice text);
} types[] = {
    {"any", NULL, LUA_TNONE, NULL},
    {"boolean", "true or false", LUA_TBOOLEAN, to_boolean},
    {"integer", "an integer", LUA_TNONE, to_integer},
    {"number", "a number", LUA_TNUMBER, to_number},
    {"string", "a string", LUA_TSTRING, NULL},
    {"table", "a table", LUA_TTABLE, NULL},
};

static const struct type *type_of(struct slice name)
{
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if (slice_equal(name, slice_text(types[i].name))) return &types[i];
    }
    return NULL;
}

/* Pushes the value on top with this type, or nil for null. Returns false if that is not possible. */
static bool convert(lua_State *L, const struct type *type)
{
    if (value_is_null(L, -1)) {
        lua_pushnil(L);
        return true;
    }
    return type->convert && type->convert(L, lua_type(L, -1) == LUA_TSTRING ? value_text(L, -1) : slice_text(""));
}

/* An element of fsm->arguments. The arguments of a function are in the order of their names. */
struct argument {
    struct slice name; /* borrowed from fsm->types */
    const struct type *type;
};

static const struct argument *argument_at(const struct fsm *fsm, size_t position)
{
    return (const struct argument *)(const void *)fsm->arguments.data + position;
}

/* Reads the head of a map of names. An empty table was encoded as an array. */
static bool read_names(struct mp_reader *reader, uint32_t *count)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;
    *count = item.count;
    return item.type == MP_MAP || (item.type == MP_ARRAY && item.count == 0);
}

/* ---- while the app loads ---- */

/* A declaration holds for the command and for the query of its name. */
static void take_declaration(lua_State *L, struct slice name, struct slice fields)
{
    struct fsm *fsm = fsm_of(L);
    struct fsm_function *functions[] = {fsm_find(&fsm->commands, name), fsm_find(&fsm->queries, name)};
    struct mp_reader reader = mp_reader_of(fields);
    struct slice field, type;
    uint32_t count = 0;
    const char *text = value_push_text(L, name);
    if (!functions[0] && !functions[1])
        luaL_error(L, "fsm.lua: arguments.%s: there is no command and no query of that name", text);
    if (!read_names(&reader, &count)) luaL_error(L, "fsm.lua: arguments.%s must be a table of names and types", text);
    for (size_t i = 0; i < 2; i++) {
        if (!functions[i]) continue;
        functions[i]->is_declared = true;
        functions[i]->first_argument = fsm->arguments.size / sizeof(struct argument);
        functions[i]->argument_count = count;
    }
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
        buffer_append(&fsm->arguments, &(struct argument){field, type_of(type)}, sizeof(struct argument));
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
}

void fsm_take_arguments(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name, fields;
    uint32_t count = 0;
    if (lua_getfield(L, module, "arguments") == LUA_TNIL) return;
    buffer_clear(&fsm->types);
    value_encode(L, -1, &fsm->types);
    struct mp_reader reader = mp_reader_of(buffer_slice(&fsm->types));
    bool good = read_names(&reader, &count);
    for (; good && count > 0; count--) {
        good = mp_read_string(&reader, &name) && mp_skip(&reader, &fields);
        if (good) take_declaration(L, name, fields);
    }
    if (!good) luaL_error(L, "fsm.lua: `arguments` is a table of tables: { NAME = { ARGUMENT = \"integer\" } }");
}

/* ---- in a call ---- */

bool fsm_push_arguments(lua_State *L, struct slice bytes, bool keep_nulls)
{
    struct mp_reader reader = mp_reader_of(bytes);
    if (bytes.size > 0) {
        if (!(keep_nulls ? value_push_data : value_push_arguments)(L, &reader) || !mp_at_end(&reader)) return false;
        if (!lua_isnil(L, -1)) return true;
        lua_pop(L, 1);
    }
    lua_newtable(L);
    return true;
}

/* Pushes a description of the value on top, for an error. */
static const char *push_shown(lua_State *L)
{
    if (lua_type(L, -1) != LUA_TSTRING) return lua_pushfstring(L, "a %s", luaL_typename(L, -1));
    struct slice text = value_text(L, -1), shown = {text.data, utf8_prefix_size(text, TEXT_SHOWN)};
    if (!utf8_valid(text)) return lua_pushliteral(L, "these bytes");
    return lua_pushfstring(L, "the text \"%s\"%s", value_push_text(L, shown), shown.size < text.size ? "..." : "");
}

/* Returns the error for an argument of the wrong type. The arguments are on top. */
static const char *explain_type(lua_State *L, const struct fsm_function *function, const struct argument *argument)
{
    const char *text = value_push_text(L, argument->name);
    lua_pushvalue(L, -1);
    lua_rawget(L, -3);
    const char *shown = push_shown(L);
    return lua_pushfstring(L, "%s: the argument '%s' must be %s, not %s", value_push_text(L, function->name), text,
                           argument->type->wanted, shown);
}

static const char *explain_unknown(lua_State *L, const struct fsm_function *function, const char *unknown)
{
    const char *name = value_push_text(L, function->name);
    const size_t count = function->argument_count;
    if (count == 0) return lua_pushfstring(L, "%s takes no arguments, and got '%s'", name, unknown);
    luaL_Buffer list;
    luaL_buffinit(L, &list);
    for (size_t i = 0; i < count; i++) {
        struct slice field = argument_at(fsm_of(L), function->first_argument + i)->name;
        if (i > 0) luaL_addstring(&list, i + 1 == count ? " and " : ", ");
        luaL_addlstring(&list, (const char *)field.data, field.size);
    }
    luaL_pushresult(&list);
    return lua_pushfstring(L, "%s has no argument '%s': it takes %s", name, unknown, lua_tostring(L, -1));
}

static const struct argument *find_argument(const struct fsm *fsm, const struct fsm_function *function,
                                            struct slice name)
{
    for (size_t i = 0; i < function->argument_count; i++) {
        const struct argument *argument = argument_at(fsm, function->first_argument + i);
        if (slice_equal(argument->name, name)) return argument;
    }
    return NULL;
}

/* Checks and converts the arguments on top. Returns what is wrong, or null. The order of the walk differs between
 * nodes, so it goes on after a mistake. */
static const char *convert_all(lua_State *L, const struct fsm_function *function)
{
    const int arguments = lua_gettop(L);
    const struct argument *wrong = NULL;
    const char *unknown = NULL;
    uint64_t given = 0;
    for (lua_pushnil(L); lua_next(L, arguments); lua_settop(L, arguments + 1), given++) {
        const bool named = lua_type(L, -2) == LUA_TSTRING;
        const struct slice name = named ? value_text(L, -2) : slice_text("without a name");
        const struct argument *argument = named ? find_argument(fsm_of(L), function, name) : NULL;
        if (!argument) {
            if (!unknown || strcmp((const char *)name.data, unknown) < 0) unknown = (const char *)name.data;
        } else if (!argument->type->wanted || lua_type(L, -1) == argument->type->accepted) {
            continue;
        } else if (convert(L, argument->type)) {
            lua_copy(L, -3, -2);
            lua_rawset(L, arguments);
        } else if (!wrong || argument < wrong) {
            wrong = argument;
        }
    }
    if (wrong) return explain_type(L, function, wrong);
    budget_charge(L, given);
    return unknown ? explain_unknown(L, function, unknown) : NULL;
}

const char *fsm_push_declared_arguments(lua_State *L, const struct fsm_function *function, struct slice bytes)
{
    if (!fsm_push_arguments(L, bytes, function->is_declared))
        return "the arguments are malformed or nested too deep, or a key is not a string or an integer";
    if (!function->is_declared) return NULL;
    if (lua_istable(L, -1)) return convert_all(L, function);
    const char *type = luaL_typename(L, -1);
    return lua_pushfstring(L, "%s takes named arguments, in a table, not a %s", value_push_text(L, function->name),
                           type);
}
