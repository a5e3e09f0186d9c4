/*
 * Extracts the documentation of an app's commands and queries from its source. No code of the app
 * is run: Lua knows where each function is defined, and lua/moonclave/worker/about.lua reads the
 * source at that position.
 */
#include "replicated/fsm/features/tools.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/core/app.h"
#include "replicated/vm/library.h"
#include "replicated/vm/values.h"

#define PARAMETER_TAKES_ARGUMENTS 2 /* f(state, command, ctx) */

/* Appends six values for each Lua function of one of the app's tables: kind, name, file, first and
 * last line, and the name of its arguments parameter. */
static void note_functions(lua_State *L, enum app_value functions, const char *kind, int wrapped)
{
    struct buffer *out = &fsm_of(L)->app->places;
    app_push(L, functions);
    int table = lua_gettop(L);

    for (lua_pushnil(L); lua_next(L, table); lua_settop(L, table + 1)) {
        lua_Debug where;
        lua_pushvalue(L, -1);
        if (lua_rawget(L, wrapped) != LUA_TFUNCTION) lua_pop(L, 1);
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

/* The positions are recorded in advance, because the VM may be running in the background when
 * fsm_about needs them. */
void fsm_note_places(lua_State *L, int wrapped)
{
    note_functions(L, APP_COMMANDS, "commands", wrapped);
    note_functions(L, APP_QUERIES, "queries", wrapped);
}

/* find("commands" or "queries", name) -> the path of the function's file, its first and last line,
 * the name of its arguments parameter; nothing if the function is not known. The upvalue is the
 * struct fsm. */
static int find(lua_State *reader)
{
    const struct fsm *fsm = lua_touserdata(reader, lua_upvalueindex(1));
    struct mp_reader places = mp_reader_of(buffer_slice(&fsm->app->places));
    struct slice kind, name, file, parameter;
    int64_t first, last;

    while (mp_read_string(&places, &kind) && mp_read_string(&places, &name) &&
           mp_read_string(&places, &file) && mp_read_integer(&places, &first) &&
           mp_read_integer(&places, &last) && mp_read_string(&places, &parameter)) {
        if (!slice_equal(kind, value_text(reader, 1)) || !slice_equal(name, value_text(reader, 2)))
            continue;
        if (first <= 0) return 0;

        value_push_text(reader, file);
        lua_pushinteger(reader, first);
        lua_pushinteger(reader, last);
        if (parameter.size == 0) return 3;
        value_push_text(reader, parameter);
        return 4;
    }
    return 0;
}

void fsm_about(struct fsm *fsm, struct slice bundle, struct slice api, struct buffer *out)
{
    struct slice files = {0};
    struct heap heap = {0};
    /* The heap has no limit, so no call raises an error. */
    lua_State *reader = lua_newstate(heap_allocate, &heap);
    library_open_pure(reader, true);

    library_push(reader, "moonclave/worker/about.lua");
    lua_pushlightuserdata(reader, fsm);
    lua_pushcclosure(reader, find, 1);
    value_push_object_function(reader);
    (void)mp_map_get(bundle, "files", &files);
    value_push_bytes(reader, files);
    lua_call(reader, 3, 1);

    value_push_bytes(reader, fsm_names(fsm));
    struct mp_reader declare = mp_reader_of(fsm_declarations(fsm));
    value_push_data(reader, &declare);
    value_push_bytes(reader, fsm_sql(fsm));
    value_push_bytes(reader, api);
    lua_pushinteger(reader, fsm->app->version);
    value_push_bytes(reader, buffer_slice(&fsm->app->watches));
    lua_call(reader, 6, 1);

    value_encode(reader, -1, out);
    lua_close(reader);
}
