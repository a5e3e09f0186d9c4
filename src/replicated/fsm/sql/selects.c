/*
 * The queries of fsm.sql. The host runs their SELECTs (node/host/requests/selects.c), except those
 * that key_selects.c answers. The machine knows them by name, checks their declared arguments as
 * for any query, and keeps their statistics. The check of a SELECT runs as the Lua query of that
 * name.
 */
#include "replicated/fsm/sql/sql.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/request/request.h"
#include "replicated/vm/type_rules.h"
#include "replicated/vm/values.h"

#include <assert.h>

/* Stands in for a query of the app, and returns its checked arguments. */
static int return_arguments(lua_State *L)
{
    lua_settop(L, 2);
    return 1;
}

/* If the value on top is a table, replaces it by a shallow copy and returns true. */
static bool copy_table(lua_State *L)
{
    if (!lua_istable(L, -1)) return false;
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, -3); lua_rawset(L, -4)) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
    }
    lua_replace(L, -2);
    return true;
}

void fsm_strip_checks(lua_State *L)
{
    luaL_checkstack(L, 10, NULL);
    if (!copy_table(L)) return;
    lua_getfield(L, -1, "queries");
    if (copy_table(L)) {
        const int queries = lua_gettop(L);
        for (lua_pushnil(L); lua_next(L, queries); lua_settop(L, queries + 1)) {
            if (!copy_table(L)) continue;
            if (lua_getfield(L, -1, "check") != LUA_TNIL) lua_pushboolean(L, lua_isfunction(L, -1));
            lua_setfield(L, queries + 2, "check");
            lua_pushvalue(L, queries + 1);
            lua_pushvalue(L, queries + 2);
            lua_rawset(L, queries);
        }
    }
    lua_setfield(L, -2, "queries");
}

/* Pushes the check of a SELECT, or return_arguments if it has none. */
static void push_function(lua_State *L, int module, struct slice name)
{
    const int top = lua_gettop(L);
    luaL_checkstack(L, 4, NULL);
    lua_getfield(L, module, "sql");
    lua_getfield(L, -1, "queries");
    value_push_text(L, name);
    if (lua_gettable(L, -2) != LUA_TTABLE || lua_getfield(L, -1, "check") == LUA_TNIL)
        lua_pushcfunction(L, return_arguments);
    lua_replace(L, top + 1);
    lua_settop(L, top + 1);
}

void fsm_add_selects(lua_State *L, int module, int queries)
{
    struct slice name, sql;
    struct mp_reader reader = mp_get_pairs(fsm_sql(fsm_of(L)), "queries");
    while (mp_read_string(&reader, &name) && mp_read_string(&reader, &sql)) {
        const char *text = value_push_text(L, name);
        lua_pushvalue(L, -1);
        if (lua_rawget(L, queries) != LUA_TNIL)
            luaL_error(L, "fsm.lua: `%s` is both a query in Lua and a SELECT: rename one", text);
        lua_pop(L, 1);
        push_function(L, module, name);
        lua_rawset(L, queries);
    }
}

void fsm_mark_checks(lua_State *L)
{
    struct fsm_app *app = fsm_of(L)->app;
    struct slice queries, name, sql;
    if (!mp_map_get(fsm_sql(fsm_of(L)), "queries", &queries)) return;

    buffer_append_slice(&app->selects, queries);
    struct mp_reader reader = mp_reader_of(buffer_slice(&app->selects));
    (void)mp_read(&reader, &(struct mp_item){0});
    while (mp_read_string(&reader, &name) && mp_read_string(&reader, &sql)) {
        struct fsm_function *query = fsm_find(&app->queries, name);
        assert(query != NULL); /* fsm_add_selects has added it. */
        lua_rawgeti(L, LUA_REGISTRYINDEX, query->reference);
        query->is_select = true;
        query->sql = sql;
        query->is_check = lua_tocfunction(L, -1) != return_arguments;
        lua_pop(L, 1);

        if (query->result && (query->result->kind != TYPE_LIST))
            luaL_error(L, "%s: a SELECT returns a list of rows: write types.list { COLUMN = TYPE }",
                       value_push_text(L, query->result->place));
        /* Without types, Lua and SQLite could disagree about whether 1 and "1" are equal. */
        if (query->is_check && !query->rule)
            luaL_error(L,
                       "fsm.lua: sql.queries.%s has a check, so declare its arguments in "
                       "fsm.declare, as arguments = {} if it has none",
                       value_push_text(L, name));
    }
}

void fsm_check_parameters(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    struct buffer app = {0};
    struct slice why;
    if (fsm_sql(fsm).size == 0) return;
    struct mp_map map = mp_map_begin(&app);
    mp_write_raw(mp_put(&map, "sql"), fsm_sql(fsm));
    mp_write_raw(mp_put(&map, "declare"), fsm_declarations(fsm));
    struct error error = {0};
    if (!fsm_convert(fsm, "moonclave/sandbox/parameters.lua", NULL, &app, &why))
        error_set(&error, ERROR_SCRIPT, "%.*s", SLICE_PRINTF(why));
    buffer_deinit(&app);
    if (error.code != ERROR_OK) luaL_error(L, "%s", error.text);
}

/* Keeps the result of a Lua function for fsm_sql in `found`, and returns a reader of its pairs. A
 * failure must not reject the app, so it leaves no pairs. */
static struct mp_reader analyse(const struct fsm *fsm, const char *file, const char *function,
                                struct buffer *found)
{
    buffer_append_slice(found, fsm_sql(fsm));
    if (!fsm_convert(fsm, file, function, found, &(struct slice){0})) buffer_clear(found);
    struct mp_reader reader = mp_reader_of(buffer_slice(found));
    (void)mp_read_map(&reader, &(uint32_t){0});
    return reader;
}

void fsm_analyse_selects(struct fsm *fsm)
{
    struct fsm_app *app = fsm->app;
    struct slice name, value;
    if (fsm_sql(fsm).size == 0) return;
    struct mp_reader reader =
        analyse(fsm, "moonclave/node/dependencies.lua", "find", &app->watches);
    while (mp_read_string(&reader, &name) && mp_skip(&reader, &value))
        fsm_find(&app->queries, name)->watch = value;
    reader = analyse(fsm, "moonclave/node/key_selects.lua", NULL, &app->plans);
    while (mp_read_string(&reader, &name) && mp_skip(&reader, &value))
        fsm_find(&app->queries, name)->plan = value;
}

static bool find_select(void *context, struct slice body, struct select_query *select)
{
    const struct fsm *fsm = context;
    struct fsm_call call = {0};
    if (fsm_sql(fsm).size == 0 || !fsm_read_body(body, &call)) return false;
    *select = (struct select_query){
        .name = call.name, .arguments = call.arguments, .user = caller_user(call.caller)};
    const struct fsm_function *query = fsm_find(&fsm->app->queries, call.name);
    if (!query || !query->is_select) return slice_is(call.name, SELECT_NAME);
    select->sql = query->sql;
    select->watch = query->watch;
    select->declared = query->rule != NULL;
    select->has_check = query->is_check;
    return true;
}

static void count_select(void *context, struct slice name, const struct select_outcome *outcome)
{
    struct fsm_function *query = fsm_find(&((const struct fsm *)context)->app->queries, name);
    const bool is_rejected =
        outcome && (outcome->code == ERROR_BAD_REQUEST || outcome->code == ERROR_CURSOR_EXPIRED ||
                    outcome->code == ERROR_REJECTED);
    if (query && outcome)
        stats_end(&query->stats, outcome->took_us * 1000, outcome->code != ERROR_OK && !is_rejected,
                  is_rejected);
    else if (query)
        stats_add(&query->stats, STAT_CALLS, 1);
    if (query && outcome &&
        (outcome->code == ERROR_COMMAND_FAILED || outcome->code == ERROR_TOO_LARGE))
        stats_add(&query->stats, STAT_BUGS, 1);
}

static bool shape_select(void *context, struct slice name, struct slice rows, size_t bytes_max,
                         struct select_outcome *shaped)
{
    const struct fsm *fsm = context;
    struct fsm_function *query = fsm_find(&fsm->app->queries, name);
    if (query) query->has_succeeded = true;
    if (!query || !query->result) return false;
    struct type_shaping shaping = {
        .out = &shaped->body, .bytes_max = bytes_max, .is_from_sql = true};
    shaped->code = ERROR_OK;
    bool fits = type_rule_shape(query->result, rows, &shaping);
    if (shaping.has_decoded && fsm->settings.level < LEVEL_1_1) {
        fits = false;
        error_set(
            &shaping.error, ERROR_COMMAND_FAILED,
            "a column is text, which is read as JSON only after `moonclave upgrade finalize`");
    }
    if (fits) return true;

    struct error error;
    shaped->code =
        error_set(&error, shaping.error.code, "the result of %.*s " TYPE_WRONG_RESULT ": %.300s",
                  SLICE_PRINTF(name), shaping.error.text);
    buffer_clear(&shaped->body);
    reply_write_error(&shaped->body, shaped->code, error.text);
    return true;
}

/* Returns the statement if it is the app's, and nothing for the ad hoc statement of an operator. */
static struct slice statement_of_app(const struct select_query *select)
{
    struct slice sql;
    const bool is_from_api = select->sql.size == 0 && mp_is_true(select->arguments, "of_app") &&
                             mp_get_string(select->arguments, "sql", &sql);
    return is_from_api ? sql : select->sql;
}

/* A statement reads only tables that it names, or whose search index it names. A word that is not
 * meant as a table counts too. */
static bool is_locked_out(void *context, const struct select_query *select)
{
    const struct fsm *fsm = context;
    char word[ROWS_NAME_MAX];
    if (!locks_exist(fsm)) return false;
    const struct slice sql = statement_of_app(select);
    for (size_t at = 0; sql_next_word(sql, &at, word);) {
        if (locks_cover_rows(fsm, slice_text(word)) ||
            locks_cover_rows(fsm, sql_searched_table(word)))
            return true;
    }
    return false;
}

static int defer_select(lua_State *L)
{
    locks_defer_call(L);
    return 0;
}

void fsm_lock_out_select(struct fsm_call *call, struct slice body)
{
    struct fsm *fsm = call->fsm;
    struct select_query select;
    if (!find_select(fsm, body, &select) || !is_locked_out(fsm, &select)) return;
    call->run = defer_select;
    call->function = fsm_find(&fsm->app->queries, call->name); /* for its statistics */
}

void fsm_machine_selects(struct machine *machine)
{
    machine->find_select = find_select;
    machine->count_select = count_select;
    machine->shape_select = shape_select;
    machine->select_by_key = fsm_select_by_key;
    machine->is_locked_out = is_locked_out;
}
