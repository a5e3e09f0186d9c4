/*
 * Loads an app: runs fsm.lua and the modules that it requires, takes the commands, queries,
 * version, migrate and rollback from the table that it returns, freezes the globals, and makes the
 * first state with init(config).
 *
 * Everything that the app has created is frozen before init runs (sandbox/write_guards). Modules
 * run only while the app loads, because later they would run at different times on different nodes.
 * So each module that a function names in a `require` is loaded in advance (fsm_require_ahead).
 */
#include "script/fsm/internal.h"

#include "base/memory.h"
#include "base/suggest.h"
#include "base/msgpack/mp.h"
#include "script/bundle.h"
#include "script/library.h"
#include "script/values.h"

#include <assert.h>
#include <stdlib.h>

/* ---- names ---- */

/* Shorter names come first, so that most comparisons read no bytes. */
static inline int compare_names(const void *a, const void *b)
{
    const struct slice *first = a, *second = b;
    if (first->size != second->size) return first->size < second->size ? -1 : 1;
    return slice_compare(*first, *second);
}

struct fsm_function *fsm_find(const struct fsm_functions *functions, struct slice name)
{
    if (functions->count == 0) return NULL;
    return bsearch(&name, functions->all, functions->count, sizeof *functions->all, compare_names);
}

bool fsm_has_command(const struct fsm *fsm, struct slice name)
{
    return fsm_find(&fsm->commands, name) != NULL;
}

bool fsm_has_query(const struct fsm *fsm, struct slice name)
{
    return fsm_find(&fsm->queries, name) != NULL;
}

struct slice fsm_types(const struct fsm *fsm)
{
    struct slice types;
    return mp_map_get(buffer_slice(&fsm->types), "types", &types) ? types : slice_text("\x80");
}

int64_t fsm_version(const struct fsm *fsm)
{
    return fsm->version;
}

struct slice fsm_sql(const struct fsm *fsm)
{
    return buffer_slice(&fsm->sql);
}

struct slice fsm_names(const struct fsm *fsm)
{
    return buffer_slice(&fsm->names);
}

struct slice fsm_dispatching(const struct fsm *fsm)
{
    return buffer_slice(&fsm->dispatching);
}

bool fsm_dispatches(const struct fsm *fsm, struct slice name)
{
    struct mp_reader reader = mp_reader_of(fsm_dispatching(fsm));
    struct slice listed;
    (void)mp_read_map(&reader, &(uint32_t){0});
    while (mp_read_string(&reader, &listed) && mp_skip(&reader, NULL)) {
        if (slice_equal(name, listed)) return true;
    }
    return false;
}

void fsm_each_stats(const struct fsm *fsm, stats_visit *visit, void *context)
{
    for (size_t i = 0; i < fsm->commands.count; i++)
        visit(context, "command", fsm->commands.all[i].name, &fsm->commands.all[i].stats);
    for (size_t i = 0; i < fsm->queries.count; i++)
        visit(context, "query", fsm->queries.all[i].name, &fsm->queries.all[i].stats);
}

void fsm_clear_names(struct fsm *fsm)
{
    buffer_clear(&fsm->names);
    buffer_clear(&fsm->types);
    buffer_clear(&fsm->sql);
    buffer_clear(&fsm->tables);
    buffer_clear(&fsm->dormant);
    fsm->has_stored_schema = false;
    buffer_clear(&fsm->extension);
    buffer_clear(&fsm->dispatching);
    mp_write_map(&fsm->dispatching, 0);
    buffer_clear(&fsm->places);
    buffer_clear(&fsm->arguments);
    fsm->fills = 0;
    fsm->commands.count = fsm->queries.count = 0;
    fsm->heaviest = (struct fsm_heaviest){.name = slice_text("")};
    struct mp_map map = mp_map_begin(&fsm->names);
    mp_write_array(mp_put(&map, "commands"), 0);
    mp_write_array(mp_put(&map, "queries"), 0);
}

/* ---- the table that fsm.lua returns ---- */

static const struct field {
    const char *name;
    int type;
    const char *wanted; /* null: the code that reads the field checks its type */
} fields[] = {
    {"arguments", LUA_TTABLE, NULL},
    {"commands", LUA_TTABLE, "a table of functions"},
    {"health", LUA_TFUNCTION, "a function"},
    {"init", LUA_TFUNCTION, "a function"},
    {"migrate", LUA_TFUNCTION, "a function"},
    {"on_deploy", LUA_TFUNCTION, "a function"},
    {"queries", LUA_TTABLE, "a table of functions"},
    {fsm_extension.field, LUA_TTABLE, "a table"},
    {"rollback", LUA_TTABLE, "a table of functions by version"},
    {"sql", LUA_TTABLE, "a table"},
    {"version", LUA_TNUMBER, "an integer"},
};

/* `require` for the files of the Lua library. It runs a file each time. */
static int require_library(lua_State *L)
{
    library_push(L, lua_pushfstring(L, "%s.lua", luaL_gsub(L, lua_tostring(L, 1), ".", "/")));
    lua_call(L, 0, 1);
    return 1;
}

bool fsm_convert(const struct fsm *fsm, const char *file, const char *name, struct buffer *bytes,
                 struct slice *why)
{
    struct heap heap = {0};
    struct mp_reader reader = mp_reader_of(buffer_slice(bytes));
    /* The heap has no limit, so only a mistake in the value raises an error. */
    lua_State *L = lua_newstate(heap_allocate, &heap);
    library_open_pure(L, true);
    lua_register(L, "require", require_library);
    library_push(L, file);
    value_push_object_function(L);
    lua_call(L, 1, 1);
    if (name) lua_getfield(L, -1, name);
    value_push_data(L, &reader);
    lua_pushinteger(L, (lua_Integer)fsm->settings.level);
    (void)lua_pcall(L, 2, 1, 0); /* The result or the error is on top. */
    buffer_clear(bytes);
    value_encode(L, -1, bytes);
    lua_close(L);
    reader = mp_reader_of(buffer_slice(bytes));
    return !mp_read_string(&reader, why);
}

/* Returns the field that a key names or misspells, or null. */
static const struct field *nearest_field(const char *key)
{
    if (strlen(key) >= SUGGEST_NAME_MAX) return NULL;
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        if (suggest_distance(key, fields[i].name) <= strlen(fields[i].name) / 3) return &fields[i];
    }
    return NULL;
}

/* Raises if the module has an unknown field, which would have no effect until a later release gave
 * it one. Of several it names the first in sorted order, so that all nodes agree. */
static void reject_unknown(lua_State *L, int module)
{
    const char *first = NULL;
    for (lua_pushnil(L); lua_next(L, module); lua_pop(L, 1)) {
        if (lua_type(L, -2) != LUA_TSTRING) continue;
        const char *key = lua_tostring(L, -2);
        const struct field *field = nearest_field(key);
        if (field && strcmp(key, field->name) == 0) continue;
        if (!first || strcmp(key, first) < 0) first = key;
    }
    if (!first) return;
    const struct field *meant = nearest_field(first);
    const char *advice = "make it a local";
    if (meant) advice = lua_pushfstring(L, "write `%s`, or make it a local", meant->name);
    if (slice_is_listed(slice_text(first), "access, actions, authenticate, routes, tasks"))
        advice = "move it to the table that api.lua returns";
    luaL_error(L, "fsm.lua: nothing reads `%s`: %s", first, advice);
}

/* Checks the module's fields, and pushes a private table of them. Returns its index. */
static int push_fields(lua_State *L, int module)
{
    reject_unknown(L, module);
    lua_newtable(L);
    for (const struct field *field = fields; field < fields + sizeof fields / sizeof *fields;
         field++) {
        int type = lua_getfield(L, module, field->name);
        if (type != LUA_TNIL && field->wanted &&
            (type != field->type || (type == LUA_TNUMBER && !lua_isinteger(L, -1))))
            luaL_error(L, "fsm.lua: `%s` must be %s, it is a %s", field->name, field->wanted,
                       lua_typename(L, type));
        lua_setfield(L, -2, field->name);
    }
    return lua_gettop(L);
}

/* Copies the commands or the queries into a private table, and puts their sorted names into `map`.
 * Returns the registry's reference to that table. */
static int take_functions(lua_State *L, int module, const char *name, struct mp_map *map)
{
    struct buffer *names = mp_put(map, name);
    lua_newtable(L);
    int taken = lua_gettop(L);
    bool exists = lua_getfield(L, module, name) != LUA_TNIL;
    for (lua_pushnil(L); exists && lua_next(L, taken + 1); lua_rawset(L, taken)) {
        if (lua_type(L, -2) != LUA_TSTRING || lua_type(L, -1) != LUA_TFUNCTION)
            luaL_error(L, "fsm.lua: `%s` must hold functions by name and nothing else", name);
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
    }
    if (strcmp(name, "queries") == 0) fsm_add_selects(L, module, taken);
    mp_write_array(names, (uint32_t)sandbox_push_keys(L, taken));
    for (lua_Integer i = 1; lua_rawgeti(L, -1, i) != LUA_TNIL; i++, lua_pop(L, 1))
        mp_write_string(names, value_text(L, -1));
    lua_settop(L, taken);
    return luaL_ref(L, LUA_REGISTRYINDEX);
}

/* Lists the functions of a table from take_functions, whose names are under `kind` in
 * fsm->names. */
static void list_functions(lua_State *L, int table, const char *kind,
                           struct fsm_functions *functions)
{
    struct mp_reader names;
    uint32_t count = mp_get_array(fsm_names(fsm_of(L)), kind, &names);
    functions->all = memory_resize(functions->all, count, sizeof *functions->all);
    lua_rawgeti(L, LUA_REGISTRYINDEX, table);
    for (uint32_t i = 0; i < count; i++) {
        struct slice name;
        mp_read_string(&names, &name);
        value_push_text(L, name);
        lua_rawget(L, -2);
        functions->all[i] =
            (struct fsm_function){.name = name, .reference = luaL_ref(L, LUA_REGISTRYINDEX)};
    }
    lua_pop(L, 1);
    qsort(functions->all, count, sizeof *functions->all, compare_names);
    functions->count = count;
}

/* Freezes all that the app can reach. Only commands, queries and fills are certain to run later, so
 * only they are searched for assignments that would fail then. */
static void freeze(lua_State *L, int module)
{
    const struct fsm *fsm = fsm_of(L);
    const int roots[] = {fsm->command_table, fsm->query_table,     fsm->migrate, fsm->rollback,
                         fsm->modules,       fsm->context,         fsm->health,  fsm->on_deploy,
                         LUA_RIDX_GLOBALS,   fsm->module_failures, fsm->fills};
    fsm_freeze_environment(L);
    frozen_reject_writers(L, fsm->command_table);
    frozen_reject_writers(L, fsm->query_table);
    if (fsm->fills) frozen_reject_writers(L, fsm->fills);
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
    dormant_store_first_schema(L);
    if (fsm->tables.size > 0) rows_change_schema(fsm, NULL);
    if (lua_getfield(L, module, "init") == LUA_TNIL) return;
    if (!fsm_push_arguments(L, config, false)) luaL_error(L, "the config is not plain data");
    fsm_push_context(L);
    if (fsm->on_deploy) {
        fsm_push_table(fsm, state_root(fsm->state));
        lua_call(L, 3, 0);
        fsm_resolve_links(L);
        return;
    }
    lua_call(L, 2, 1);
    if (!lua_istable(L, -1))
        luaL_error(L, "fsm.init must return a table, the first state; it returned %s",
                   luaL_typename(L, -1));
    state_put_root(fsm->state, fsm_build(L, lua_gettop(L), 1));
    fsm_check_growth(L, state_size_deep(state_root(fsm->state)));
}

int fsm_load_app(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    struct slice source;
    bool found = bundle_file(fsm->bundle, "fsm.lua", &source);
    assert(found); /* bundle_verify has checked that the file exists. */
    fsm_add_level_functions(L);
    sandbox_run_file(L, "fsm", "fsm.lua", source);
    fsm_require_ahead(L);
    int module = lua_gettop(L);
    bool has_commands = lua_istable(L, module) && lua_getfield(L, module, "commands") != LUA_TNIL;
    if (!has_commands) return luaL_error(L, "fsm.lua must return a table with `commands`");
    const int assembly = fsm_assemble(L, module), checked = push_fields(L, module);
    fsm->has_modules = lua_getfield(L, assembly, "modules") != LUA_TNIL;
    lua_pop(L, 1);
    const int hooks = fsm->has_modules ? assembly : checked; /* migrate and rollback */
    if (!fsm->on_deploy && lua_getfield(L, checked, "on_deploy") != LUA_TNIL)
        return luaL_error(
            L,
            "fsm.lua: `on_deploy` needs this beginning: local fsm = require \"moonclave.app\" {}");
    fsm_take_sql(L, checked);
    buffer_clear(&fsm->names);
    struct mp_map map = mp_map_begin(&fsm->names);
    fsm->command_table = take_functions(L, checked, "commands", &map);
    fsm->query_table = take_functions(L, checked, "queries", &map);
    if (lua_getfield(L, assembly, "modules") != LUA_TNIL)
        fsm_encode_plain(L, lua_gettop(L), mp_put(&map, "modules"));
    list_functions(L, fsm->command_table, "commands", &fsm->commands);
    list_functions(L, fsm->query_table, "queries", &fsm->queries);
    fsm_take_arguments(L, checked);
    fsm_mark_checks(L);
    fsm_check_parameters(L);
    fsm_extension.load(L, checked);
    fsm_note_places(L, assembly);
    lua_getfield(L, checked, "version");
    fsm->version = lua_tointeger(L, -1);
    fsm->migrate =
        lua_getfield(L, hooks, "migrate") == LUA_TNIL ? 0 : luaL_ref(L, LUA_REGISTRYINDEX);
    lua_getfield(L, hooks, "rollback");
    fsm->rollback = luaL_ref(L, LUA_REGISTRYINDEX);
    fsm_take_health(L, checked, assembly);
    if (fsm_keeps_failures(fsm))
        lua_getfield(L, assembly, "failures");
    else
        lua_pushnil(L);
    fsm->module_failures = luaL_ref(L, LUA_REGISTRYINDEX);
    freeze(L, module);
    if (call->config) make_first_state(L, fsm->on_deploy ? assembly : checked, *call->config);
    return 0;
}
