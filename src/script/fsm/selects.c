/*
 * The queries of fsm.sql, and ad hoc statements. The machine never reads the SQL tables. It checks
 * the arguments as for any query, and answers with the SELECT that the host is to run
 * (host/sql/select.h).
 */
#include "script/fsm/internal.h"

#include "host/sql/select.h"
#include "script/values.h"

/* Pushes a SELECT. The statement and its arguments are at these stack indexes. */
static void push_select(lua_State *L, int sql, int arguments)
{
    struct fsm *fsm = fsm_of(L);
    struct slice id;
    fsm->selects = true;
    /* This also matches in comments and strings. Users then merely do not share a live query. */
    bool has_user = strstr(lua_tostring(L, sql), ":user") != NULL;
    if (has_user) fsm->seen |= MACHINE_USER;
    lua_newtable(L);
    lua_pushvalue(L, sql);
    lua_setfield(L, -2, "sql");
    lua_pushvalue(L, arguments);
    lua_setfield(L, -2, "arguments");
    if (!has_user || !mp_map_get(fsm->user, "id", &id)) return;
    value_push_bytes(L, id);
    lua_setfield(L, -2, "user");
}

/* Is called like a query of the app; only a batch passes a fourth argument. The upvalues are its
 * name and statement. */
static int select_named(lua_State *L)
{
    if (lua_gettop(L) > 3)
        return luaL_error(L, "this port cannot run a SELECT: use HTTP or msgpack-RPC");
    push_select(L, lua_upvalueindex(2), 2);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_setfield(L, -2, "name");
    lua_pushboolean(L, fsm_find(&fsm_of(L)->queries, value_text(L, lua_upvalueindex(1)))->rule !=
                           NULL);
    lua_setfield(L, -2, "declared");
    return 1;
}

void fsm_add_selects(lua_State *L, int queries)
{
    struct slice all, name, sql;
    if (!mp_map_get(fsm_sql(fsm_of(L)), "queries", &all)) return;
    struct mp_reader reader = mp_reader_of(all);
    (void)mp_read(&reader, &(struct mp_item){0});
    while (mp_read_string(&reader, &name) && mp_read_string(&reader, &sql)) {
        value_push_text(L, name);
        lua_pushvalue(L, -1);
        value_push_text(L, sql);
        lua_pushcclosure(L, select_named, 2);
        lua_rawset(L, queries);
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
    mp_write_raw(mp_put(&map, "types"), fsm_types(fsm));
    struct error error = {0};
    if (!fsm_convert("moonclave/parameters.lua", NULL, &app, &why))
        error_set(&error, ERROR_SCRIPT, "%.*s", (int)why.size, (const char *)why.data);
    buffer_deinit(&app);
    if (error.code != ERROR_OK) luaL_error(L, "%s", error.text);
}

const char *fsm_select_ad_hoc(lua_State *L, const struct fsm_call *call)
{
    static const char usage[] =
        "send {\"sql\": a SELECT}, with \"arguments\" for its parameters, and \"columns\": true "
        "for rows as lists";
    if (fsm_sql(call->fsm).size == 0)
        return "the app has no SQL tables: `moonclave help guide/sql` says how to declare them";
    fsm_check_unpacked(L, call->arguments);
    if (!fsm_push_arguments(L, call->arguments, true) || !lua_istable(L, -1)) return usage;
    const int asked = lua_gettop(L);
    const int sql = lua_getfield(L, asked, "sql"), arguments = lua_getfield(L, asked, "arguments");
    const int known =
        1 + (arguments == LUA_TTABLE) + (lua_getfield(L, asked, "columns") == LUA_TBOOLEAN);
    if (sql != LUA_TSTRING || value_count_keys(L, asked) != known) return usage;
    push_select(L, asked + 1, asked + 2);
    lua_pushvalue(L, asked + 3);
    lua_setfield(L, -2, "columns");
    fsm_encode_plain(L, lua_gettop(L), call->reply);
    return NULL;
}

static bool machine_selects(void *context)
{
    return ((const struct fsm *)context)->selects;
}

static bool machine_is_select(void *context, struct slice name)
{
    struct slice queries, sql;
    char text[256];
    return mp_map_get(fsm_sql(context), "queries", &queries) &&
           slice_to_text(name, text, sizeof text) &&
           (strcmp(text, SELECT_NAME) == 0 || mp_map_get(queries, text, &sql));
}

/* The call itself was counted when the query returned its SELECT. */
static void machine_count_select(void *context, struct slice name, uint64_t took_us,
                                 enum error_code code)
{
    struct fsm_function *query = fsm_find(&((const struct fsm *)context)->queries, name);
    if (!query) return;
    stats_add(&query->stats, STAT_TIME_NS, took_us * 1000);
    if (code != ERROR_OK)
        stats_add(&query->stats, code == ERROR_BAD_REQUEST ? STAT_REFUSALS : STAT_ERRORS, 1);
    if (took_us * 1000 > query->stats.of[STAT_LONGEST_NS])
        query->stats.of[STAT_LONGEST_NS] = took_us * 1000;
}

void fsm_machine_selects(struct machine *machine)
{
    machine->selects = machine_selects;
    machine->is_select = machine_is_select;
    machine->count_select = machine_count_select;
}
