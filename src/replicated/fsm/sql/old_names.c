/*
 * A deploy changes the SQL tables before it runs fsm.migrate. A migration that uses the former name
 * of a column that is now renamed, dormant or discarded would read nil, and could overwrite good
 * values with it. It gets an error instead, which rejects the deploy.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/fsm/core/app.h"
#include "replicated/vm/values.h"

#include <assert.h>

static int raise_renamed(lua_State *L, const char *what, const char *name, struct slice new_name)
{
    return luaL_error(L, "this deploy renames %s%s to %s before migrate runs", what, name,
                      value_push_text(L, new_name));
}

static int raise_dormant(lua_State *L, const char *what, const char *name)
{
    return luaL_error(L, "this deploy makes %s%s dormant before migrate runs", what, name);
}

void rows_raise_unknown_table(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const struct sql_table *old =
        fsm->old_tables ? rows_find_table(fsm->old_tables, value_text(L, 1)) : NULL;
    const struct sql_table *table =
        old && !old->is_dormant ? rows_match_table(fsm->old_tables, old, &fsm->app->tables) : NULL;
    if (table == NULL)
        luaL_error(L, "fsm.sql.tables has no table '%s'", lua_tostring(L, 1));
    else if (table->is_dormant)
        raise_dormant(L, "the table ", lua_tostring(L, 1));
    else
        raise_renamed(L, "the table ", lua_tostring(L, 1), table->name);
}

/* Returns a table as it was before the running deploy, or null. */
static const struct sql_table *old_table(const struct fsm *fsm, const struct sql_table *table)
{
    assert(fsm->old_tables == NULL || fsm_is_deploying(fsm));
    assert(fsm->old_tables != NULL || fsm->purpose != FSM_MIGRATION);
    return fsm->old_tables ? rows_match_table(&fsm->app->tables, table, fsm->old_tables) : NULL;
}

/* Gets a row and a key that the row lacks. Its upvalue is the row's table. */
static int check_missing_column(lua_State *L)
{
    const struct sql_table *table = lua_touserdata(L, lua_upvalueindex(1)),
                           *old = old_table(fsm_of(L), table);
    if (old == NULL || lua_type(L, 2) != LUA_TSTRING) return 0;
    budget_charge(L, old->column_count);
    const struct slice name = value_text(L, 2);
    const uint32_t position = rows_find_column(old, name);
    if (position == old->column_count || rows_find_column(table, name) < table->column_count)
        return 0;
    const uint32_t match = rows_match_column(old, position, table);
    const char *what = lua_pushfstring(L, "the column %s.", value_push_text(L, table->name));
    if (match < table->dormant_count) return raise_dormant(L, what, lua_tostring(L, 2));
    if (match < table->column_count)
        return raise_renamed(L, what, lua_tostring(L, 2), table->columns[match].name);
    return luaL_error(L, "this deploy discards %s%s before migrate runs", what, lua_tostring(L, 2));
}

/* Both lists of columns are sorted. */
static bool keeps_all_names(const struct sql_table *old, const struct sql_table *table)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < table->column_count && kept < old->column_count; i++)
        kept += slice_equal(table->columns[i].name, old->columns[kept].name);
    return kept == old->column_count;
}

void rows_guard_old_columns(lua_State *L, const struct sql_table *table)
{
    const struct sql_table *old = old_table(fsm_of(L), table);
    if (old == NULL || keeps_all_names(old, table)) return;
    lua_pushlightuserdata(L, (void *)(uintptr_t)table);
    lua_pushcclosure(L, check_missing_column, 1);
    value_check_missing_keys(L, -2);
}
