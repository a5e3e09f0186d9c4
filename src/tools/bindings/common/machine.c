/*
 * The arguments and results of a state machine's methods. See machine.h.
 */
#include "tools/bindings/common/machine.h"

#include "replicated/request/request.h"

const struct field machine_entry_fields[] = {
    {"index", FIELD_PLAIN(struct machine_entry, index)},
    {"term", FIELD_PLAIN(struct machine_entry, term)},
    {"time", FIELD_PLAIN(struct machine_entry, time_ms)},
    {"downtime", FIELD_PLAIN(struct machine_entry, downtime_ms)},
    {"seed", FIELD_PLAIN(struct machine_entry, seed)},
    {"session", FIELD_PLAIN(struct machine_entry, session)},
    {"sequence", FIELD_PLAIN(struct machine_entry, sequence)},
    {"fence_offset", FIELD_PLAIN(struct machine_entry, fence_offset)},
    {"no_growth", FIELD_PLAIN(struct machine_entry, no_growth)},
    {"holds_work", FIELD_PLAIN(struct machine_entry, holds_work)},
    {"shortens_retention", FIELD_PLAIN(struct machine_entry, shortens_retention)},
    {"is_rollback", FIELD_PLAIN(struct machine_entry, is_rollback)},
    {"is_substitute", FIELD_PLAIN(struct machine_entry, is_substitute)},
    {"keeps_data", FIELD_PLAIN(struct machine_entry, keeps_data)},
    {"drops_dormant", FIELD_PLAIN(struct machine_entry, drops_dormant)},
    {"skips_on_deploy", FIELD_PLAIN(struct machine_entry, skips_on_deploy)},
    {"dropped_names", FIELD_PLAIN(struct machine_entry, dropped_names)},
    {0},
};

struct machine_entry check_entry(lua_State *L, int at)
{
    struct machine_entry entry = {.index = 1, .term = 1};
    if (lua_istable(L, at)) check_fields(L, at, machine_entry_fields, &entry);
    return entry;
}

struct machine_object *check_machine(lua_State *L, int at)
{
    struct machine_object *self = luaL_checkudata(L, at, MACHINE);
    luaL_argcheck(L, self->fsm != NULL, at, "the machine is closed");
    return self;
}

void read_settings(lua_State *L, int at, struct settings *settings)
{
    settings_init(settings);
    if (!lua_istable(L, at)) return;
    struct error error;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        if (settings_set(settings, lua_tostring(L, -2), check_u64(L, -1), &error) != ERROR_OK)
            luaL_error(L, "%s", error.text);
    }
}

int push_error(lua_State *L, enum error_code code, const struct error *error)
{
    lua_pushstring(L, error_name(code));
    lua_pushstring(L, code ? error->text : NULL);
    return 2;
}

int push_reply(lua_State *L, enum error_code code, struct buffer *reply)
{
    if (code == ERROR_TIMEOUT) { /* The call has no outcome, and at most a part of a reply. */
        buffer_clear(reply);
        reply_write_error(reply, code, "a row cannot be read");
    }
    struct buffer advised = {0};
    struct mp_reader reader = mp_reader_of(
        reply_with_advice(&(struct reply){code, .body = buffer_slice(reply)}, &advised));
    lua_pushstring(L, error_name(code));
    const bool is_value = value_push_data(L, &reader) && mp_at_end(&reader);
    buffer_deinit(&advised);
    if (!is_value) return luaL_error(L, "the reply is not one value");
    push_buffer(L, reply);
    return 3;
}

bool check_user(lua_State *L, int at)
{
    if (lua_isnil(L, at)) return false;
    if (!lua_istable(L, at) || lua_getfield(L, at, "id") != LUA_TSTRING)
        luaL_error(L, "a user is a table with a string id, as in { id = \"ann\" }");
    lua_pop(L, 1);
    return true;
}

struct slice check_body(lua_State *L, int at)
{
    lua_settop(L, at + 3);
    if (!check_user(L, at + 2)) lua_rotate(L, at + 2, 1); /* The caller takes the user's place. */
    if (!lua_isnil(L, at + 2) && lua_isnil(L, at + 1)) {
        lua_newtable(L);
        lua_replace(L, at + 1);
    }
    lua_createtable(L, 4, 0);
    for (int i = 0; i < 4; i++) {
        lua_pushvalue(L, at + i);
        lua_rawseti(L, -2, i + 1);
    }
    /* The list does not count towards the depth of the arguments. */
    struct buffer bytes = {0};
    value_encode_with(L, -1, &bytes, &(struct value_rules){.depth = -1});
    push_buffer(L, &bytes);
    return value_text(L, -1);
}

int push_upgrade(lua_State *L, enum error_code code, const struct error *error,
                 const struct machine_versions *versions)
{
    push_error(L, code, error);
    lua_pushinteger(L, versions->from);
    lua_pushinteger(L, versions->to);
    return 4;
}
