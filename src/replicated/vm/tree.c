/* See tree.h. */
#include "replicated/vm/tree.h"

#include <lauxlib.h>
#include <string.h>

/* ---- keys and values ---- */

int tree_compare_keys(const void *a, const void *b)
{
    return state_key_compare(*(const struct state_key *)a, *(const struct state_key *)b);
}

void tree_write_key(struct state_key key, struct buffer *out)
{
    if (key.is_string)
        mp_write_string(out, key.string);
    else
        mp_write_integer(out, key.integer);
}

struct state_key tree_read_key(struct mp_reader *path)
{
    struct mp_item item;
    mp_read(path, &item);
    return item.type == MP_STRING ? state_key_string(item.string) : state_key_integer(item.integer);
}

bool tree_push_plain(lua_State *L, struct state_value value)
{
    switch (value.type) {
    case STATE_NIL: lua_pushnil(L); break;
    case STATE_BOOLEAN: lua_pushboolean(L, value.boolean); break;
    case STATE_INTEGER: lua_pushinteger(L, value.integer); break;
    case STATE_FLOAT: lua_pushnumber(L, value.number); break;
    case STATE_STRING: value_push_text(L, value.string); break;
    case STATE_TABLE: return false;
    case STATE_NULL: value_push_null(L); break;
    }
    return true;
}

bool tree_next(const struct state_table *table, struct state_range range,
               const struct state_key *last, struct state_key *key, struct state_value *value)
{
    struct state_cursor cursor;
    if (last != NULL && range.reverse) range.to = last;
    if (last != NULL && !range.reverse) range.from = last;
    state_scan(&cursor, table, &range);
    bool found = state_scan_next(&cursor, key, value);
    return found && last != NULL && state_key_compare(*key, *last) == 0
               ? state_scan_next(&cursor, key, value)
               : found;
}

/* ---- ranges ---- */

/* Rejects unknown options, which would have no effect. Reports the first in sorted order, because
 * the order of a Lua table differs between nodes. */
static void check_options(lua_State *L, const char *function)
{
    static const char known[] = "from, to, after, prefix, limit, fields";
    const char *first = NULL;
    for (lua_pushnil(L); lua_next(L, 2); lua_pop(L, 1)) {
        const char *name = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "";
        if (slice_is_listed(slice_text(name), known) || strcmp(name, "reverse") == 0) continue;
        if (!first || strcmp(name, first) < 0) first = name;
    }
    if (!first) return;
    luaL_error(L, "%s: there is no option '%s'", function, *first ? first : "without a name");
}

#define RANGE_FIELDS_MAX 15

/* Replaces the option `fields` on top, which may be a handle, by a checked copy. */
static void take_fields(lua_State *L, const char *function)
{
    bool is_valid = lua_istable(L, -1) || lua_type(L, -1) == LUA_TUSERDATA;
    int count = 0;
    lua_newtable(L);
    while (is_valid && lua_geti(L, -2, count + 1) != LUA_TNIL) {
        is_valid = count < RANGE_FIELDS_MAX && tree_to_key(L, -1, &(struct state_key){0});
        lua_rawseti(L, -2, ++count);
    }
    if (!is_valid || count == 0)
        luaL_error(L, "%s: fields is a list of 1 to %d keys", function, RANGE_FIELDS_MAX);
    lua_pop(L, 1);
    lua_replace(L, -2);
}

void tree_take_options(lua_State *L, const char *function)
{
    static const char *const names[] = {"fields",  "from",  "to",   "prefix",
                                        "reverse", "limit", "after"};
    lua_settop(L, 2);
    if (!lua_isnil(L, 2)) luaL_checktype(L, 2, LUA_TTABLE);
    if (!lua_isnil(L, 2)) check_options(L, function);
    lua_newtable(L);
    for (size_t i = 0; i < sizeof names / sizeof *names && !lua_isnil(L, 2); i++) {
        if (lua_getfield(L, 2, names[i]) == LUA_TNIL) continue;
        if (i == 0) take_fields(L, function);
        lua_setfield(L, 3, names[i]);
    }
    lua_copy(L, 3, 2);
    lua_settop(L, 2);
}

/* Returns `key`, or null if the option is absent. */
static const struct state_key *read_key(lua_State *L, int at, const char *function,
                                        const char *name, struct state_key *key)
{
    if (lua_getfield(L, at, name) == LUA_TNIL) return NULL;
    if (!tree_to_key(L, -1, key))
        luaL_error(L, "%s: %s is a string or an integer, not a %s", function, name,
                   luaL_typename(L, -1));
    return key;
}

void tree_read_range(lua_State *L, int at, const char *function, struct tree_range *options)
{
    int top = lua_gettop(L);
    struct state_range *range = &options->range;
    struct state_key prefix;
    *options = (struct tree_range){.limit = LUA_MAXINTEGER};

    range->from = read_key(L, at, function, "from", &options->keys[0]);
    range->to = read_key(L, at, function, "to", &options->keys[1]);
    if (read_key(L, at, function, "prefix", &prefix)) {
        if (!prefix.is_string) luaL_error(L, "%s: prefix is a string", function);
        range->prefix = prefix.string;
    }

    lua_getfield(L, at, "reverse");
    range->reverse = lua_toboolean(L, -1);
    if (lua_getfield(L, at, "limit") != LUA_TNIL) {
        if (!lua_isinteger(L, -1)) luaL_error(L, "%s: limit is an integer", function);
        options->limit = lua_tointeger(L, -1);
    }

    const struct state_key *after = read_key(L, at, function, "after", &options->keys[2]);
    const struct state_key **start = range->reverse ? &range->to : &range->from;
    int order = after && *start ? state_key_compare(*after, **start) : 0;
    if (after && (range->reverse ? order <= 0 : order >= 0)) *start = options->after = after;

    lua_settop(L, top);
}
