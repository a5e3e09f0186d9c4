/*
 * What an app's source says about its commands and queries, for the people who call them. Nothing is run: functions
 * know where they are defined, and lua/moonclave/api/about.lua reads the source there.
 */
#include "script/fsm/internal.h"

#include "script/bundle.h"
#include "script/library.h"
#include "script/values.h"

#include <string.h>

#define PARAMETER_TAKES_ARGUMENTS 2 /* f(state, command, ctx) */

struct source {
    struct fsm *fsm;
    struct slice bundle;
};

/* find("commands" or "queries", name) -> the text of the function's file, its first and last line, the name of its
 * arguments parameter; nothing if the bundle does not have the file. The upvalue is a struct source. */
static int find(lua_State *reader)
{
    const struct source *source = lua_touserdata(reader, lua_upvalueindex(1));
    const struct fsm *fsm = source->fsm;
    lua_State *L = fsm->L;
    lua_Debug where = {0};
    struct slice name = value_text(reader, 2), text;
    const char *parameter = NULL;
    int top = lua_gettop(L);
    bool query = strcmp(lua_tostring(reader, 1), "queries") == 0;
    lua_rawgeti(L, LUA_REGISTRYINDEX, query ? fsm->queries : fsm->commands);
    for (lua_pushnil(L); lua_next(L, top + 1); lua_pop(L, 1)) {
        if (slice_equal(value_text(L, -2), name)) break;
    }
    if (!lua_iscfunction(L, -1)) {
        parameter = lua_getlocal(L, NULL, PARAMETER_TAKES_ARGUMENTS);
        lua_getinfo(L, ">S", &where);
    }
    lua_settop(L, top);
    if (where.linedefined <= 0 || !bundle_file(source->bundle, where.source + 1, &text)) return 0;
    value_push_text(reader, text);
    lua_pushinteger(reader, where.linedefined);
    lua_pushinteger(reader, where.lastlinedefined);
    lua_pushstring(reader, parameter);
    return 4;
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
