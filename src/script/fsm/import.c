/*
 * Writes to the state that come from `moonclave import` instead of the app. They run as one
 * command, so they have its transaction, its limits and its retries. The writes
 * (protocol/import.h) are a string with a msgpack list of maps:
 *
 *   {path, value}     assigns the value to the key at that path, which is a list of keys
 *   {path}            assigns an undecided table (assign.c), which msgpack cannot express
 *   {path, expires}   calls expire for that key, if it exists; the map may also have a value
 *   {absent, path}    fails if that key has a value, so that the next writes replace nothing
 *   {row, table}      puts a row into an SQL table; with `absent`, only if no row has its key
 *   {range, table}    deletes the rows whose first key column is in a range, as ctx.sql.delete does
 *   {version}         fails unless the app has this version, which the next writes assume
 */
#include "script/fsm/internal.h"

#include "protocol/import.h"
#include "script/values.h"

enum { LINE = 1, PATH, VALUE, EXPIRES, TABLE, KEY }; /* the stack of import_line */

static int import_rows(lua_State *L, bool absent)
{
    bool deletes = lua_getfield(L, LINE, "range") != LUA_TNIL;
    lua_pushcfunction(L, deletes ? rows_delete : absent ? rows_add : rows_put);
    lua_getfield(L, LINE, "table");
    if (deletes)
        lua_newtable(L);
    else
        lua_getfield(L, LINE, "row");
    lua_getfield(L, LINE, "range");
    lua_call(L, 3, 0);
    return 0;
}

static int import_line(lua_State *L)
{
    if (lua_getfield(L, LINE, "version") != LUA_TNIL) {
        if (lua_tointeger(L, -1) == fsm_of(L)->version) return 0;
        return luaL_error(L, "a deploy has changed the app's version since the import began");
    }
    bool absent = lua_getfield(L, LINE, "absent") != LUA_TNIL;
    lua_pop(L, 2);
    if (lua_getfield(L, LINE, "path") == LUA_TNIL) return import_rows(L, absent);
    luaL_checktype(L, PATH, LUA_TTABLE);
    bool has_value = lua_getfield(L, LINE, "value") != LUA_TNIL,
         expires = lua_getfield(L, LINE, "expires") != LUA_TNIL;
    lua_Integer depth = luaL_len(L, PATH);
    if (!has_value) {
        lua_newtable(L);
        lua_replace(L, VALUE);
    }
    fsm_push_table(fsm_of(L), state_root(fsm_of(L)->state));
    for (lua_Integer i = 1; lua_geti(L, PATH, i), i < depth; i++) {
        lua_gettable(L, TABLE);
        lua_replace(L, TABLE);
        if (sandbox_is_handle(L, TABLE)) continue;
        return expires && !has_value
                   ? 0
                   : luaL_error(L, "the state has no table at key %I of the path", i);
    }
    if (absent) {
        if (lua_gettable(L, TABLE) == LUA_TNIL) return 0;
        return luaL_error(L, "a command has written this key since the import looked for it");
    }
    if (has_value || !expires) {
        lua_pushvalue(L, KEY);
        lua_pushvalue(L, VALUE);
        lua_settable(L, TABLE);
    }
    if (!expires) return 0;
    lua_pushcfunction(L, fsm_expire);
    lua_insert(L, TABLE);
    lua_pushvalue(L, EXPIRES);
    lua_call(L, 3, 0);
    return 0;
}

static int import_lines(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    struct slice lines;
    if (!mp_get_string(call->arguments, IMPORT_NAME, &lines))
        return luaL_error(L, "the writes are not a string");
    fsm_charge_unpacked(L, lines);
    if (!fsm_push_arguments(L, lines, true) || !lua_istable(L, 2))
        return luaL_error(L, "the lines are malformed");
    for (lua_Integer i = 1; lua_geti(L, 2, i) != LUA_TNIL; i++) {
        lua_pushcfunction(L, import_line);
        lua_insert(L, -2);
        lua_call(L, 1, 0);
    }
    mp_write_nil(call->reply);
    return 0;
}

enum error_code fsm_import(struct fsm *fsm, struct slice body, uint64_t before,
                           struct buffer *reply)
{
    if (import_read_fence(body, &(uint64_t){0})) {
        mp_write_nil(reply);
        return ERROR_OK;
    }
    struct fsm_call call = {fsm, slice_text(IMPORT_NAME), body, .run = import_lines,
                            .reply = reply};
    return fsm_call_command(&call, before);
}
