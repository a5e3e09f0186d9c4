/*
 * Loads an app: runs fsm.lua and the modules that it requires, takes the commands, queries, version and migrate from
 * the table that it returns, freezes the globals, and makes the first state with init(config).
 */
#include "script/fsm/internal.h"

#include "base/types/batch.h"
#include "base/suggest.h"
#include "base/msgpack/mp.h"
#include "script/bundle.h"
#include "script/values.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* ---- names, kept as the bytes that fsm_names gives ---- */

static int compare_names(const void *a, const void *b)
{
    return slice_compare(*(const struct slice *)a, *(const struct slice *)b);
}

static void write_names(struct fsm *fsm, int functions)
{
    lua_State *L = fsm->L;
    uint32_t count = 0;
    lua_rawgeti(L, LUA_REGISTRYINDEX, functions);
    int table = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) count++;
    struct slice *names = lua_newuserdatauv(L, (count + 1u) * sizeof *names, 0);
    count = 0;
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) names[count++] = value_text(L, -2);
    if (count > 0) qsort(names, count, sizeof *names, compare_names);
    mp_write_array(&fsm->names, count);
    for (uint32_t i = 0; i < count; i++) mp_write_string(&fsm->names, names[i]);
    lua_settop(L, table - 1);
}

static bool has(const struct fsm *fsm, size_t list_at, struct slice name)
{
    struct mp_reader reader = mp_reader_of(fsm_names(fsm));
    uint32_t count = 0;
    reader.at += list_at;
    mp_read_array(&reader, &count);
    for (struct slice found; count > 0 && mp_read_string(&reader, &found); count--) {
        if (slice_equal(found, name)) return true;
    }
    return false;
}

bool fsm_has_command(const struct fsm *fsm, struct slice name)
{
    return has(fsm, fsm->commands_at, name);
}

bool fsm_has_query(const struct fsm *fsm, struct slice name)
{
    return has(fsm, fsm->queries_at, name);
}

struct slice fsm_types(const struct fsm *fsm)
{
    return buffer_slice(&fsm->types);
}

struct slice fsm_names(const struct fsm *fsm)
{
    return buffer_slice(&fsm->names);
}

void fsm_clear_names(struct fsm *fsm)
{
    buffer_clear(&fsm->names);
    buffer_clear(&fsm->types);
    buffer_clear(&fsm->redis);
    struct mp_map map = mp_map_begin(&fsm->names);
    fsm->commands_at = mp_put(&map, "commands")->size;
    mp_write_array(&fsm->names, 0);
    fsm->queries_at = mp_put(&map, "queries")->size;
    mp_write_array(&fsm->names, 0);
    mp_write_map(&fsm->types, 0);
}

/* ---- the table that fsm.lua returns ---- */

/* Nothing would read a mistyped field. Other fields may be the app's own. Reports the same one on every node. */
static void refuse_mistyped(lua_State *L, int module, const char *name, int type)
{
    const char *first = NULL;
    bool absent = lua_getfield(L, module, name) == LUA_TNIL;
    for (lua_pushnil(L); absent && lua_next(L, module); lua_pop(L, 1)) {
        if (lua_type(L, -1) != type || lua_type(L, -2) != LUA_TSTRING || lua_rawlen(L, -2) >= SUGGEST_NAME_MAX)
            continue;
        const char *field = lua_tostring(L, -2);
        if (suggest_distance(field, name) <= strlen(name) / 3 && (!first || strcmp(field, first) < 0)) first = field;
    }
    if (first) luaL_error(L, "fsm.lua: nothing reads `%s`: write `%s`, or make it a local", first, name);
    lua_settop(L, module);
}

/* Roles that are declared here would protect nothing. */
static void refuse_misplaced(lua_State *L, int module, const char *name, int type)
{
    if (lua_getfield(L, module, name) == type)
        luaL_error(L, "fsm.lua: nothing reads `%s`: move it to the table that api.lua returns", name);
    lua_settop(L, module);
}

static void take_version(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    if (lua_getfield(L, module, "version") != LUA_TNIL && !lua_isinteger(L, -1))
        luaL_error(L, "fsm.lua: `version` must be an integer, it is a %s", luaL_typename(L, -1));
    fsm->version = lua_tointeger(L, -1);
    int type = lua_getfield(L, module, "migrate");
    if (type != LUA_TNIL && type != LUA_TFUNCTION)
        luaL_error(L, "fsm.lua: `migrate` must be a function, it is a %s", luaL_typename(L, -1));
    fsm->migrate = type == LUA_TNIL ? 0 : luaL_ref(L, LUA_REGISTRYINDEX);
    lua_settop(L, module);
}

/* Copies the functions of module[name] into a private table: later changes by the script have no effect. */
static int take_functions(lua_State *L, int module, const char *name)
{
    lua_newtable(L);
    int taken = lua_gettop(L);
    int type = lua_getfield(L, module, name);
    if (type == LUA_TNIL) {
        lua_settop(L, taken);
        return luaL_ref(L, LUA_REGISTRYINDEX);
    }
    if (type != LUA_TTABLE)
        luaL_error(L, "fsm.lua: `%s` must be a table of functions, it is a %s", name, luaL_typename(L, -1));
    lua_pushnil(L);
    while (lua_next(L, taken + 1)) {
        if (lua_type(L, -2) != LUA_TSTRING || lua_type(L, -1) != LUA_TFUNCTION)
            luaL_error(L, "fsm.lua: `%s` must hold functions by name and nothing else", name);
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, taken);
    }
    lua_settop(L, taken);
    return luaL_ref(L, LUA_REGISTRYINDEX);
}

/* Freezes all that the app can reach. Only commands and queries are certain to run later, so only they are searched
 * for assignments that would fail then. */
static void freeze(lua_State *L, int module)
{
    const struct fsm *fsm = fsm_of(L);
    const int roots[] = {fsm->commands, fsm->queries, fsm->migrate, fsm->modules, fsm->context, LUA_RIDX_GLOBALS};
    fsm_freeze_environment(L);
    frozen_refuse_writers(L, fsm->commands);
    frozen_refuse_writers(L, fsm->queries);
    lua_newtable(L);
    lua_pushvalue(L, module);
    lua_rawseti(L, -2, 0);
    for (size_t i = 0; i < sizeof roots / sizeof *roots; i++) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, roots[i]);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    frozen_close(L);
}

static void make_first_state(lua_State *L, int module, struct slice config)
{
    struct fsm *fsm = fsm_of(L);
    int type = lua_getfield(L, module, "init");
    if (type == LUA_TNIL) return;
    if (type != LUA_TFUNCTION) luaL_error(L, "fsm.lua: `init` must be a function, it is a %s", luaL_typename(L, -1));
    if (!fsm_push_arguments(L, config)) luaL_error(L, "the config is no plain data");
    fsm_push_context(L);
    lua_call(L, 2, 1);
    if (!lua_istable(L, -1))
        luaL_error(L, "fsm.init must return a table, the first state; it returned %s", luaL_typename(L, -1));
    state_put_root(fsm->state, fsm_build(L, lua_gettop(L), 1));
}

int fsm_load_app(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    struct slice source;
    bool found = bundle_file(fsm->bundle, "fsm.lua", &source);
    assert(found); /* bundle_verify has checked */
    sandbox_run_file(L, "fsm.lua", source);
    int module = lua_gettop(L);
    bool has_commands = lua_istable(L, module) && lua_getfield(L, module, "commands") != LUA_TNIL;
    if (!has_commands) return luaL_error(L, "fsm.lua must return a table with `commands`");
    lua_settop(L, module);
    refuse_mistyped(L, module, "arguments", LUA_TTABLE);
    refuse_mistyped(L, module, "init", LUA_TFUNCTION);
    refuse_mistyped(L, module, "migrate", LUA_TFUNCTION);
    refuse_mistyped(L, module, "queries", LUA_TTABLE);
    refuse_mistyped(L, module, "redis", LUA_TTABLE);
    refuse_mistyped(L, module, "version", LUA_TNUMBER);
    refuse_misplaced(L, module, "access", LUA_TTABLE);
    refuse_misplaced(L, module, "generic", LUA_TBOOLEAN);
    take_version(L, module);
    fsm->commands = take_functions(L, module, "commands");
    fsm->queries = take_functions(L, module, "queries");
    buffer_clear(&fsm->names);
    struct mp_map map = mp_map_begin(&fsm->names);
    fsm->commands_at = mp_put(&map, "commands")->size;
    write_names(fsm, fsm->commands);
    fsm->queries_at = mp_put(&map, "queries")->size;
    write_names(fsm, fsm->queries);
    fsm_take_arguments(L, module);
    fsm_take_redis(L, module);
    freeze(L, module);
    if (call->config) make_first_state(L, module, *call->config);
    return 0;
}
