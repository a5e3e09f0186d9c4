/*
 * The globals of a state machine: those of the sandbox, and the functions that need the app or its
 * state. Using one of Lua's functions that the sandbox lacks raises an error, whose advice
 * (base/advice.c) names the alternative.
 *
 * The environment is an empty proxy table over the real globals. Reads go through. Writes go
 * through while the app loads, and raise afterwards. Each library is a proxy too, and its functions
 * cannot be replaced.
 */
#include "replicated/fsm/internal.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/library.h"
#include "replicated/vm/pure.h"
#include "replicated/vm/ranges.h"

#include <string.h>

static const char *const libraries[] = {"moonclave", "string",  "table", "math",      "utf8", "os",
                                        "io",        "package", "debug", "coroutine", NULL};

/* The functions of Lua that the sandbox lacks. */
static const struct omission {
    const char *library; /* null for a global */
    const char *names;   /* null: every missing function of the library */
} omissions[] = {
    {"os", NULL},
    {"io", NULL},
    {"package", NULL},
    {"debug", NULL},
    {"coroutine", NULL},
    {"string", "dump"},
    {"math", "randomseed, log10, pow"},
    {NULL, "warn, dofile, loadfile, collectgarbage"},
};

/* ---- functions ---- */

static int base_log(lua_State *L)
{
    fsm_log(fsm_of(L), library_log_text(L));
    return 0;
}

/* Implements math.random with the entry's seed. */
static int math_random(lua_State *L)
{
    struct random *random = fsm_generator(L);
    int count = lua_gettop(L);
    if (count == 0) {
        lua_pushnumber(L, random_unit(random));
        return 1;
    }
    if (count > 2) return luaL_error(L, "wrong number of arguments");
    lua_Integer low = count == 2 ? luaL_checkinteger(L, 1) : 1, high = luaL_checkinteger(L, count);
    bool any = count == 1 && high == 0;
    luaL_argcheck(L, any || low <= high, count, "interval is empty");
    uint64_t span = (uint64_t)high - (uint64_t)low + 1; /* A span of 0 means all integers. */
    uint64_t drawn = span ? random_below(random, span) : random_next(random);
    lua_pushinteger(L, (lua_Integer)(any ? drawn : (uint64_t)low + drawn));
    return 1;
}

/* moonclave.object(t) and moonclave.array(t). */
static int tag_table(lua_State *L, enum value_tag tag)
{
    if (sandbox_is_handle(L, 1)) return luaL_error(L, "this table is in the state already");
    if (value_tag_of(L, 1) != tag) frozen_check_raw(L, 1);
    return value_tag_argument(L, tag);
}

static int tag_object(lua_State *L)
{
    return tag_table(L, VALUE_OBJECT);
}

static int tag_array(lua_State *L)
{
    return tag_table(L, VALUE_ARRAY);
}

static struct buffer *scratch_of(lua_State *L)
{
    return &fsm_of(L)->scratch;
}

/* Modules run once, while the app loads: later they would run at different times on different
 * nodes. */
static int base_require(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    bool loads = fsm->mode == FSM_LOADING && !frozen_is_closed(L);
    return sandbox_require(L, fsm->call->bundle, fsm->app->references[APP_LOADED_MODULES],
                           loads ? NULL : "was not loaded with the app");
}

/* A module that is missing or fails here is an error only for a command that requires it. */
void fsm_require_ahead(lua_State *L)
{
    const struct buffer *names = budget_of(L)->required;
    for (size_t at = 0; at < names->size;
         at += strlen((const char *)names->data + at) + 1, lua_pop(L, 1)) {
        lua_pushcfunction(L, base_require);
        lua_pushfstring(L, "%s", (const char *)names->data + at);
        budget_rethrow(L, lua_pcall(L, 1, 1, 0));
    }
}

/* Returns true while a module of the app is being loaded. This searches the stack, because a
 * counter would be wrong after pcall(require, ...). */
static bool in_module(lua_State *L)
{
    lua_Debug frame;
    bool found = false;
    int level = 0;
    if (fsm_of(L)->mode != FSM_LOADING) return false;
    for (; !found && lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "f", &frame);
        found = lua_tocfunction(L, -1) == base_require;
        lua_pop(L, 1);
    }
    budget_charge(L, (uint64_t)level);
    return found;
}

/* ---- missing and read-only names ---- */

static int reject_file_use(lua_State *L)
{
    return luaL_error(L, "io.stdout is not available in a state machine");
}

/* Adds a placeholder for io.stdout to the library at 1, and returns it. Libraries such as Penlight
 * recognize files by its metatable, so with nil they would take every plain table for a file. */
static int add_stdout(lua_State *L)
{
    lua_newtable(L);
    lua_createtable(L, 0, 2);
    lua_pushcfunction(L, reject_file_use);
    lua_setfield(L, -2, "__index");
    lua_pushliteral(L, "FILE*");
    lua_setfield(L, -2, "__metatable");
    lua_setmetatable(L, -2);
    lua_pushvalue(L, -1);
    lua_setfield(L, 1, "stdout");
    return 1;
}

/* The __index of a library, whose name is the upvalue, or of the globals. It raises for a function
 * in `omissions`. A module that is being loaded gets nil instead, so that it can test for the
 * function: "unpack or table.unpack". */
static int explain_missing(lua_State *L)
{
    const bool is_probe = in_module(L);
    const char *library = lua_tostring(L, lua_upvalueindex(1));
    if (lua_type(L, 2) != LUA_TSTRING) return 0;
    const char *name = lua_tostring(L, 2);

    if (is_probe) {
        const bool is_stdout = library && strcmp(library, "io") == 0 && strcmp(name, "stdout") == 0;
        return is_stdout ? add_stdout(L) : 0;
    }

    for (size_t i = 0; i < sizeof omissions / sizeof *omissions; i++) {
        const struct omission *row = &omissions[i];
        if ((row->library == NULL) != (library == NULL)) continue;
        if (library && strcmp(row->library, library) != 0) continue;
        if (row->names && !slice_is_listed(slice_text(name), row->names)) continue;
        return luaL_error(L, "%s%s%s is not available in a state machine", library ? library : "",
                          library ? "." : "", name);
    }
    return 0;
}

/* The __newindex of a library, which is the upvalue. A module that is being loaded may add fields
 * that the library lacks. */
static int change_library(lua_State *L)
{
    lua_settop(L, 3);
    lua_pushvalue(L, 2);
    bool there = lua_rawget(L, lua_upvalueindex(1)) != LUA_TNIL;
    if (there || !in_module(L))
        return violation_error(L, "the libraries of a state machine cannot be changed");
    lua_pop(L, 1);
    lua_rawset(L, lua_upvalueindex(1));
    return 0;
}

static int reject_global(lua_State *L)
{
    const char *name = lua_type(L, 2) == LUA_TSTRING ? lua_tostring(L, 2) : luaL_typename(L, 2);
    return violation_error(L, "the global '%s' cannot be set", name);
}

/* ---- the environment ---- */

/* Pushes a proxy for the table on top, which is the library of this name, or the globals for
 * null. */
static void push_proxy(lua_State *L, const char *library)
{
    lua_createtable(L, 0, 1);
    lua_pushstring(L, library);
    lua_pushcclosure(L, explain_missing, 1);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);

    lua_newtable(L);
    lua_createtable(L, 0, 3);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_pushvalue(L, -3);
    if (library) lua_pushcclosure(L, change_library, 1);
    lua_setfield(L, -2, "__newindex");
    sandbox_seal(L);
    lua_setmetatable(L, -2);
}

/* Adds the functions that only a state machine has to the globals on top. */
static void add_globals(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"copy", fsm_copy}, {"expire", fsm_expire}, {"expires", fsm_expires},
        {"log", base_log},  {"print", base_log},    {"require", base_require},
        {NULL, NULL},
    };
    static const luaL_Reg tags[] = {{"object", tag_object}, {"array", tag_array}, {NULL, NULL}};
    int globals = lua_gettop(L);
    luaL_setfuncs(L, functions, 0);
    ranges_functions(L, &fsm_ranges);
    value_push_null(L);
    lua_setfield(L, globals, "null");

    luaL_getsubtable(L, globals, "moonclave");
    luaL_setfuncs(L, tags, 0);
    luaL_setfuncs(L, fsm_control_functions, 0);
    value_push_null(L);
    lua_setfield(L, -2, "null");

    luaL_getsubtable(L, globals, "math");
    lua_pushcfunction(L, math_random);
    lua_setfield(L, -2, "random");

    luaL_getsubtable(L, globals, "debug");
    luaL_setfuncs(L, fsm_debug_functions, 0);

    luaL_getsubtable(L, globals, "package");
    lua_pushliteral(L, "/\n;\n?\n!\n-\n"); /* Libraries read the syntax of paths here. */
    lua_setfield(L, -2, "config");
    lua_settop(L, globals);
}

/* log.lua keeps the pcall that it finds, and must be able to print a table whose keys have no
 * order. */
static void open_log(lua_State *L, int globals)
{
    lua_getfield(L, globals, "pcall");
    lua_pushcfunction(L, sandbox_forgiving_pcall);
    lua_setfield(L, globals, "pcall");
    library_open_log(L);
    lua_setfield(L, globals, "pcall");
}

void fsm_open_environment(lua_State *L)
{
    static const struct pure_host host = {
        .scratch = scratch_of, .encode = fsm_encode_charged, .is_replicated = true};

    value_name_null(L);
    sandbox_push_globals(L);
    add_globals(L);
    int globals = lua_gettop(L);
    lua_pushvalue(L, globals);
    lua_rawseti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS); /* The proxy replaces them below. */

    lua_newtable(L);
    pure_modules(L, &host);
    lua_getfield(L, -1, "os");
    lua_setfield(L, globals, "os");

    for (const char *const *name = libraries; *name; name++, lua_settop(L, globals + 1)) {
        luaL_getsubtable(L, globals, *name);
        push_proxy(L, *name);
        lua_pushvalue(L, -1);
        lua_setfield(L, globals, *name);
        /* As in Lua, the libraries are modules that have been loaded. */
        lua_setfield(L, globals + 1, *name);
    }
    app_keep(L, APP_LOADED_MODULES);

    push_proxy(L, NULL);
    lua_pushvalue(L, -1);
    lua_setfield(L, globals, "_G");
    lua_rawseti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    open_log(L, globals);

    /* The program's own Lua files use this copy, because an app may replace a global such as
     * next. */
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, globals); lua_rawset(L, -4)) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
    }
    lua_setfield(L, LUA_REGISTRYINDEX, ORIGINAL_GLOBALS);
    lua_pop(L, 1);
}

void fsm_freeze_environment(lua_State *L)
{
    lua_pushglobaltable(L);
    lua_getmetatable(L, -1);
    lua_pushcfunction(L, reject_global);
    lua_setfield(L, -2, "__newindex");
    lua_pop(L, 2);
}
