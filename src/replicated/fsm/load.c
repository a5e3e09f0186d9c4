/*
 * Loads an app: runs fsm.lua and the modules that it requires, takes the commands, queries,
 * version, migrate and rollback from the table that it returns, freezes the globals, and makes the
 * first state with init(config).
 *
 * Everything that the app has created is frozen before init runs (sandbox/write_guards). Modules
 * run only while the app loads, because later they would run at different times on different nodes.
 * So each module that a function names in a `require` is loaded in advance (fsm_require_ahead).
 */
#include "replicated/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "base/suggest.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/dormant.h"
#include "replicated/fsm/features/health.h"
#include "replicated/fsm/features/tools.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/values.h"

#include <assert.h>

/* ---- the table that fsm.lua returns ---- */

static const struct field {
    const char *name;
    int type;
    const char *wanted; /* null: the code that reads the field checks its type */
} fields[] = {
    {"commands", LUA_TTABLE, "a table of functions"},
    {"declare", LUA_TTABLE, NULL},
    {"expected_errors", LUA_TTABLE, "a list of codes"},
    {"health", LUA_TFUNCTION, "a function"},
    {"init", LUA_TFUNCTION, "a function"},
    {"migrate", LUA_TFUNCTION, "a function"},
    {"on_deploy", LUA_TFUNCTION, "a function"},
    {"queries", LUA_TTABLE, "a table of functions"},
    {"reset_after_each_call", LUA_TTABLE, "a list of module names"},
    {"rollback", LUA_TTABLE, "a table of functions by version"},
    {"sql", LUA_TTABLE, "a table"},
    {"version", LUA_TNUMBER, "an integer"},
};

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
    if (strcmp(first, "access") == 0) advice = "write fsm.declare.NAME = { access = ... }";
    if (strcmp(first, "invariants") == 0)
        advice = "begin with: local fsm = require \"moonclave.fsm\" { version = 1 }";
    if (slice_is_listed(slice_text(first), "actions, authenticate, routes, tasks"))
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
 * The app keeps that table as `value`. */
static void take_functions(lua_State *L, int module, enum app_value value, const char *name,
                           struct mp_map *map)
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
    if (value == APP_QUERIES) fsm_add_selects(L, module, taken);
    mp_write_array(names, (uint32_t)sandbox_push_keys(L, taken));
    for (lua_Integer i = 1; lua_rawgeti(L, -1, i) != LUA_TNIL; i++, lua_pop(L, 1))
        mp_write_string(names, value_text(L, -1));
    lua_settop(L, taken);
    app_keep(L, value);
}

static void take_expected_errors(lua_State *L, int checked)
{
    if (lua_getfield(L, checked, "expected_errors") == LUA_TNIL) return;
    const int list = lua_gettop(L);
    const lua_Integer count = (lua_Integer)sandbox_push_keys(L, list);
    for (lua_Integer i = 1; i <= count; i++, lua_pop(L, 1)) {
        if (lua_geti(L, list, i) != LUA_TSTRING)
            luaL_error(L, "fsm.lua: `expected_errors` must be a list of codes, such as "
                          "{ \"already_paid\" }");
        if (slice_is_listed(value_text(L, -1), "bad_request, command_failed, no_such_command"))
            luaL_error(L,
                       "fsm.lua: `expected_errors` cannot have %s, which also reports bugs: "
                       "reject with a code of your own",
                       lua_tostring(L, -1));
        mp_write_string(&fsm_of(L)->app->expected_errors, value_text(L, -1));
    }
}

/* Selects the modules that `reset_after_each_call` names. Returns false if it names none. */
static bool select_reset_libraries(lua_State *L, int checked)
{
    if (lua_getfield(L, checked, "reset_after_each_call") == LUA_TNIL) return false;
    const int list = lua_gettop(L);
    const lua_Integer count = sandbox_push_keys(L, list);
    for (lua_Integer i = 1; i <= count; i++, lua_pop(L, 1)) {
        if (lua_geti(L, list, i) != LUA_TSTRING)
            luaL_error(L, "fsm.lua: `reset_after_each_call` must be a list of module names, such "
                          "as { \"lustache\" }");
        if (!origins_select(L, lua_tostring(L, -1)))
            luaL_error(
                L,
                "fsm.lua: `reset_after_each_call` names '%s', but the app has loaded no such "
                "module: write the name as in `require`, and require it at the top of fsm.lua",
                lua_tostring(L, -1));
    }
    return count > 0;
}

/* Pushes a new table, and returns its index. If lua/moonclave/modules/fsm.lua has built the app,
 * the table has init(config, ctx, state), and APP_ON_DEPLOY is set. If the app has modules, they
 * are added to it, and the table also has their description `modules`, the list `health`, the
 * function that each wrapper calls, `failures`, migrate(state, from), and `rollback`: the app's
 * functions by version, and modules(state, the next app's fsm_names). */
static int assemble(lua_State *L, int app)
{
    lua_newtable(L);
    const int assembly = lua_gettop(L);
    if (luaL_getmetafield(L, app, "__assemble") == LUA_TNIL) return assembly;
    lua_pushvalue(L, assembly);
    app_push(L, APP_CONTEXT);
    lua_pushcfunction(L, fsm_prepare_call);
    lua_pushcfunction(L, fsm_call_read_only);
    lua_pushinteger(L, (lua_Integer)fsm_of(L)->settings.level);
    lua_pushcfunction(L, fsm_module_context);
    lua_pushcfunction(L, fsm_check_result);
    lua_call(L, 7, 0);
    lua_getfield(L, assembly, "on_deploy");
    app_keep(L, APP_ON_DEPLOY);
    return assembly;
}

/* Freezes all that the app can reach. Only commands, queries and fills are certain to run later, so
 * only they are searched for assignments that would fail then. */
static void freeze(lua_State *L, int module)
{
    const int *references = fsm_of(L)->app->references;
    fsm_freeze_environment(L);
    frozen_reject_writers(L, references[APP_COMMANDS]);
    frozen_reject_writers(L, references[APP_QUERIES]);
    if (references[APP_FILLS]) frozen_reject_writers(L, references[APP_FILLS]);
    lua_newtable(L);
    lua_pushvalue(L, module);
    lua_rawseti(L, -2, -1);
    lua_pushglobaltable(L);
    lua_rawseti(L, -2, -2);
    for (enum app_value value = 0; value < APP_VALUE_COUNT; value++) {
        if (!references[value]) continue;
        app_push(L, value);
        lua_rawseti(L, -2, value);
    }
    frozen_close(L);
}

static void make_first_state(lua_State *L, int module, struct slice config)
{
    struct fsm *fsm = fsm_of(L);
    if (fsm->app->tables.size > 0) rows_change_schema(fsm, NULL);

    if (lua_getfield(L, module, "init") == LUA_TNIL) return;
    if (!fsm_push_arguments(L, config, false)) luaL_error(L, "the config is not plain data");
    app_push(L, APP_CONTEXT);

    if (app_has(fsm, APP_ON_DEPLOY)) {
        fsm_push_state(L);
        lua_call(L, 3, 0);
        fsm_resolve_links(L);
        return;
    }

    lua_call(L, 2, 1);
    if (!lua_istable(L, -1))
        luaL_error(L, "fsm.init must return a table, the first state; it returned %s",
                   luaL_typename(L, -1));
    state_put_root(fsm->state, fsm_build(L, lua_gettop(L), 1));
    fsm_warn_of_repeated_tables(L);
    fsm_check_growth(L, state_size_deep(state_root(fsm->state)));
}

static int load_app(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    struct fsm_app *app = fsm->app;
    struct slice source;
    bool found = bundle_file(call->bundle, "fsm.lua", &source);
    assert(found); /* bundle_verify has checked that the file exists. */
    app->hash = bundle_hash(call->bundle);

    sandbox_run_file(L, "fsm", "fsm.lua", source);
    fsm_require_ahead(L);
    int module = lua_gettop(L);
    bool has_commands = lua_istable(L, module) && lua_getfield(L, module, "commands") != LUA_TNIL;
    if (!has_commands) return luaL_error(L, "fsm.lua must return a table with `commands`");

    const int assembly = assemble(L, module), checked = push_fields(L, module);
    app->has_modules = lua_getfield(L, assembly, "modules") != LUA_TNIL;
    lua_pop(L, 1);
    const int hooks = app->has_modules ? assembly : checked; /* migrate and rollback */
    if (!app_has(fsm, APP_ON_DEPLOY) && lua_getfield(L, checked, "on_deploy") != LUA_TNIL)
        return luaL_error(
            L,
            "fsm.lua: `on_deploy` needs this beginning: local fsm = require \"moonclave.fsm\" {}");

    const int top = lua_gettop(L);
    take_expected_errors(L, checked);
    const bool has_reset_libraries = select_reset_libraries(L, checked);
    lua_settop(L, top);
    fsm_take_sql(L, checked);

    buffer_clear(&app->names);
    struct mp_map map = mp_map_begin(&app->names);
    take_functions(L, checked, APP_COMMANDS, "commands", &map);
    take_functions(L, checked, APP_QUERIES, "queries", &map);
    if (lua_getfield(L, assembly, "modules") != LUA_TNIL)
        fsm_encode_plain(L, lua_gettop(L), mp_put(&map, "modules"));
    fsm_take_declarations(L, checked, &map);

    app_list_functions(L, APP_COMMANDS, "commands", &app->commands);
    app_list_functions(L, APP_QUERIES, "queries", &app->queries);
    fsm_assign_rules(L);
    fsm_mark_checks(L);
    fsm_check_parameters(L);
    fsm_analyse_selects(fsm);
    fsm_note_places(L, assembly);

    lua_getfield(L, checked, "version");
    app->version = lua_tointeger(L, -1);
    if (lua_getfield(L, hooks, "migrate") != LUA_TNIL) app_keep(L, APP_MIGRATE);
    lua_getfield(L, hooks, "rollback");
    app_keep(L, APP_ROLLBACK);
    fsm_take_health(L, checked, assembly);
    lua_getfield(L, assembly, "failures");
    app_keep(L, APP_FAILURES);

    freeze(L, module);
    if (has_reset_libraries) reset_enable(L);
    if (call->config)
        make_first_state(L, app_has(fsm, APP_ON_DEPLOY) ? assembly : checked, *call->config);
    return 0;
}

/* Returns a hint for one of Lua's own errors, if it occurs while the app loads. */
static const char *load_hint(const char *message)
{
    return strstr(message, "attempt to call a nil value (field 'use')")
               ? ". For fsm.use, begin with: local fsm = require \"moonclave.fsm\" { version = 1 }"
               : "";
}

enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error)
{
    enum error_code code = write_guards_verify(error);
    if (code == ERROR_OK) code = bundle_verify(bundle, error);
    if (code) return code;

    fsm_begin_entry(fsm, entry);
    fsm->budget.required = &(struct buffer){0};
    struct fsm_call call = {.fsm = fsm, .bundle = bundle, .config = config};

    const uint64_t work_max = fsm->budget.work_max;
    /* Restoring a snapshot loads the code in the foreground, and cannot be repeated in the
     * background, so loading must not be interrupted. */
    fsm->budget.work_max = 0;
    state_begin(fsm->state);
    origins_begin(fsm->L);
    code = fsm_run(fsm, load_app, &call, FSM_LOADING);
    origins_end(fsm->L);
    fsm->budget.work_max = work_max;
    buffer_deinit(fsm->budget.required);
    fsm->budget.required = NULL;

    fsm_end_transaction(fsm, code == ERROR_OK);
    if (code) {
        char text[FSM_MESSAGE_MAX];
        fsm_add_advice(fsm_failure_text(fsm, text));
        return error_set(error, code == ERROR_COMMAND_FAILED ? ERROR_SCRIPT : code, "%s%s", text,
                         load_hint(text));
    }

    fsm->loaded = true;
    return ERROR_OK;
}

enum error_code fsm_check(struct slice bundle, struct slice config, const struct settings *settings,
                          struct error *error)
{
    struct fsm *fsm = fsm_new(settings, NULL, NULL);
    const struct machine_entry entry = {.index = 1, .term = 1};
    enum error_code code = fsm_load(fsm, &entry, bundle, &config, error);
    fsm_free(fsm);
    return code;
}
