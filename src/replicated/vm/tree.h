/*
 * Keys, values and ranges of the state tree in Lua. The state machine (fsm/handles/state.c) and the
 * specs share these functions, and each has its own kind of handle to a table.
 */
#ifndef MOONCLAVE_REPLICATED_VM_TREE_H
#define MOONCLAVE_REPLICATED_VM_TREE_H

#include "base/msgpack/mp.h"
#include "replicated/state/state.h"
#include "replicated/vm/values.h"

#include <lua.h>

/* Converts a Lua value to a key, whose string is borrowed. Returns false if the value cannot be a
 * key of the state. */
static inline bool tree_to_key(lua_State *L, int at, struct state_key *key)
{
    int type = lua_type(L, at), is_key = type == LUA_TSTRING;
    if (type == LUA_TSTRING) *key = state_key_string(value_text(L, at));
    if (type == LUA_TNUMBER) *key = state_key_integer(lua_tointegerx(L, at, &is_key));
    return is_key;
}

/* Converts a Lua value, whose string is borrowed. A table, or a value that cannot be stored, gives
 * a null STATE_TABLE. */
static inline struct state_value tree_value(lua_State *L, int at)
{
    switch (lua_type(L, at)) {
    case LUA_TNIL: return state_nil();
    case LUA_TLIGHTUSERDATA: return state_null();
    case LUA_TBOOLEAN: return state_boolean(lua_toboolean(L, at));
    case LUA_TNUMBER:
        return lua_isinteger(L, at) ? state_integer(lua_tointeger(L, at))
                                    : state_float(lua_tonumber(L, at));
    case LUA_TSTRING: return state_string(value_text(L, at));
    default: return state_of_table(NULL);
    }
}

static inline void tree_push_key(lua_State *L, struct state_key key)
{
    if (key.is_string)
        value_push_text(L, key.string);
    else
        lua_pushinteger(L, key.integer);
}

int tree_compare_keys(const void *a, const void *b); /* Compares two struct state_key, for qsort. */
void tree_write_key(struct state_key key, struct buffer *out); /* Appends the key as msgpack. */
/* Reads a key that tree_write_key has written. */
struct state_key tree_read_key(struct mp_reader *path);
/* Pushes a value that is not a table, and returns true. For a table, pushes nothing and returns
 * false. */
bool tree_push_plain(lua_State *L, struct state_value value);
/* Gets the first key of the range after `last`, which may be null, and its value. Returns false if
 * there is none. */
bool tree_next(const struct state_table *table, struct state_range range,
               const struct state_key *last, struct state_key *key, struct state_value *value);

/* Replaces the options at 2, or nil, by a private copy, which keeps their strings alive. Errors
 * name `function`. */
void tree_take_options(lua_State *L, const char *function);

/* The options of a range. The struct has pointers to its own keys, and borrows strings from that
 * copy. */
struct tree_range {
    struct state_range range;
    /* range.from or range.to if that key itself is left out, or null. */
    const struct state_key *after;
    lua_Integer limit;
    struct state_key keys[3];
};
/* Reads the options at `at` into the struct. Raises an error if they are invalid. */
void tree_read_range(lua_State *L, int at, const char *function, struct tree_range *options);

#endif
