/*
 * A state machine as a Lua object, for fsm.c and for the methods that specs add (spec/native/machine.c). Arguments and
 * replies are Lua values, and go through msgpack as they do in a node.
 */
#ifndef MOONCLAVE_BINDINGS_MACHINE_H
#define MOONCLAVE_BINDINGS_MACHINE_H

#include "base/types/machine.h"
#include "bindings/fields.h"
#include "script/fsm/fsm.h"
#include "script/values.h"

#define MACHINE "moonclave.fsm.machine"

struct box {
    struct fsm *fsm;
    struct machine machine;
    struct buffer logged;
};

static const struct field machine_entry_fields[] = {
    {"index", FIELD_PLAIN(struct machine_entry, index)},
    {"term", FIELD_PLAIN(struct machine_entry, term)},
    {"time", FIELD_PLAIN(struct machine_entry, time_ms)},
    {"seed", FIELD_PLAIN(struct machine_entry, seed)},
    {"session", FIELD_PLAIN(struct machine_entry, session)},
    {"sequence", FIELD_PLAIN(struct machine_entry, sequence)},
    {"fence_offset", FIELD_PLAIN(struct machine_entry, fence_offset)},
    {0},
};

static inline struct machine_entry check_entry(lua_State *L, int at)
{
    struct machine_entry entry = {.index = 1, .term = 1};
    if (lua_istable(L, at)) check_fields(L, at, machine_entry_fields, &entry);
    return entry;
}

static inline struct box *to_box(lua_State *L, int at)
{
    return luaL_checkudata(L, at, MACHINE);
}

/* Settings as in a new cluster, changed by the table {name = value} if there is one. */
static inline void check_settings(lua_State *L, int at, struct settings *settings)
{
    settings_init(settings);
    if (!lua_istable(L, at)) return;
    struct error error;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        if (settings_set(settings, lua_tostring(L, -2), (uint64_t)luaL_checkinteger(L, -1), &error) != ERROR_OK)
            luaL_error(L, "%s", error.text);
    }
}

static inline int push_error(lua_State *L, enum error_code code, const struct error *error)
{
    lua_pushstring(L, error_name(code));
    lua_pushstring(L, code ? error->text : NULL);
    return 2;
}

/* Pushes the bytes of the value at `at`. */
static inline struct slice push_encoded(lua_State *L, int at)
{
    struct buffer bytes = {0};
    value_encode(L, at, &bytes);
    push_buffer(L, &bytes);
    return check_slice(L, -1);
}

static inline int push_reply(lua_State *L, enum error_code code, struct buffer *reply)
{
    struct mp_reader reader = mp_reader_of(buffer_slice(reply));
    lua_pushstring(L, error_name(code));
    if (!value_push_data(L, &reader) || !mp_at_end(&reader)) return luaL_error(L, "the reply is not one value");
    push_buffer(L, reply);
    return 3;
}

/* Pushes the body of a request, from the name at `at` and the arguments after it, if there are any. */
static inline struct slice check_body(lua_State *L, int at)
{
    lua_createtable(L, 2, 0);
    lua_pushvalue(L, at);
    lua_rawseti(L, -2, 1);
    if (!lua_isnoneornil(L, at + 1)) {
        lua_pushvalue(L, at + 1);
        lua_rawseti(L, -2, 2);
    }
    return push_encoded(L, lua_gettop(L));
}

static inline int push_upgrade(lua_State *L, enum error_code code, const struct error *error,
                               const struct machine_versions *versions)
{
    push_error(L, code, error);
    lua_pushinteger(L, versions->from);
    lua_pushinteger(L, versions->to);
    return 4;
}

#endif
