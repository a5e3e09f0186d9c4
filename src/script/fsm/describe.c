/*
 * What an app's source says about its commands and queries, for the people who call them. Nothing is run: functions
 * know where they are defined, and lua/moonclave/api/about.lua reads the source there.
 */
#include "script/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "script/bundle.h"
#include "script/library.h"
#include "script/values.h"

#define PARAMETER_TAKES_ARGUMENTS 2 /* f(state, command, ctx) */

struct source {
    struct fsm *fsm;
    struct slice bundle;
};

/* Appends six values for each Lua function of a table in the registry: kind, name, file, first and last line, and the
 * name of its arguments parameter. */
static void note_functions(lua_State *L, int functions, const char *kind)
{
    struct buffer *out = &fsm_of(L)->places;
    lua_rawgeti(L, LUA_REGISTRYINDEX, functions);
    int table = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, table); lua_settop(L, table + 1)) {
        lua_Debug where;
        if (lua_iscfunction(L, -1)) continue;
        const char *parameter = lua_getlocal(L, NULL, PARAMETER_TAKES_ARGUMENTS);
        lua_getinfo(L, ">S", &where);
        mp_write_text(out, kind);
        mp_write_string(out, value_text(L, table + 1));
        mp_write_text(out, where.source + 1);
        mp_write_integer(out, where.linedefined);
        mp_write_integer(out, where.lastlinedefined);
        mp_write_text(out, parameter ? parameter : "");
    }
    lua_pop(L, 1);
}

/* fsm_about cannot ask the VM, which may be running in the background then. */
void fsm_note_places(lua_State *L)
{
    note_functions(L, fsm_of(L)->command_table, "commands");
    note_functions(L, fsm_of(L)->query_table, "queries");
}

/* find("commands" or "queries", name) -> the text of the function's file, its first and last line, the name of its
 * arguments parameter; nothing if the bundle does not have the file. The upvalue is a struct source. */
static int find(lua_State *reader)
{
    const struct source *source = lua_touserdata(reader, lua_upvalueindex(1));
    struct mp_reader places = mp_reader_of(buffer_slice(&source->fsm->places));
    struct slice kind, name, file, parameter, text;
    int64_t first, last;
    while (mp_read_string(&places, &kind) && mp_read_string(&places, &name) && mp_read_string(&places, &file) &&
           mp_read_integer(&places, &first) && mp_read_integer(&places, &last) && mp_read_string(&places, &parameter)) {
        if (!slice_equal(kind, value_text(reader, 1)) || !slice_equal(name, value_text(reader, 2))) continue;
        value_push_text(reader, file);
        if (first <= 0 || !bundle_file(source->bundle, lua_tostring(reader, -1), &text)) return 0;
        value_push_text(reader, text);
        lua_pushinteger(reader, first);
        lua_pushinteger(reader, last);
        if (parameter.size == 0) return 3;
        value_push_text(reader, parameter);
        return 4;
    }
    return 0;
}

void fsm_about(struct fsm *fsm, struct slice bundle, struct buffer *out)
{
    struct source source = {fsm, bundle};
    struct heap heap = {0};
    lua_State *reader = lua_newstate(heap_allocate, &heap); /* no limit: nothing raises */
    library_open_pure(reader, true);
    library_push(reader, "moonclave/api/about.lua");
    lua_pushlightuserdata(reader, &source);
    lua_pushcclosure(reader, find, 1);
    value_push_object_function(reader);
    lua_call(reader, 2, 1);
    value_push_bytes(reader, fsm_names(fsm));
    value_push_bytes(reader, fsm_types(fsm));
    lua_call(reader, 2, 1);
    value_encode(reader, -1, out);
    lua_close(reader);
}
