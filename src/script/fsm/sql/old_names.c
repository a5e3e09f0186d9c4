/*
 * A deploy changes the SQL tables before it runs fsm.migrate. A migration that uses the name of a
 * dropped or renamed column would read nil, and could overwrite good values with it. It gets an
 * error instead, which rejects the deploy. A row can also be traversed, stored or encoded without
 * naming a column, so a migration gets no row at all from a table that has just lost a column.
 * From LEVEL_0_6 on no column is lost, because it becomes dormant.
 */
#include "script/fsm/sql/rows.h"

#include "base/level.h"
#include "script/fsm/core/app.h"
#include "script/values.h"

#include <assert.h>

/* `new_name` is null if the table or column was dropped. */
static int raise_old_name(lua_State *L, const char *what, const char *name,
                          const struct slice *new_name)
{
    if (new_name != NULL)
        return luaL_error(L, "this deploy renames %s%s to %s before migrate runs", what, name,
                          value_push_text(L, *new_name));
    return luaL_error(
        L, "this deploy drops %s%s before migrate runs, since nothing has renamed_from = \"%s\"",
        what, name, name);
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
    if (fsm->settings.level >= LEVEL_0_6 && old && !old->is_dormant &&
        rows_find_table(&fsm->app->tables, old->name))
        raise_dormant(L, "the table ", lua_tostring(L, 1));
    if (old == NULL ||
        rows_find_table(&fsm->app->tables, old->name) != NULL) { /* It may be dormant. */
        luaL_error(L, "fsm.sql.tables has no table '%s'", lua_tostring(L, 1));
        return;
    }
    const struct sql_table *table = rows_match_table(fsm->old_tables, old, &fsm->app->tables);
    raise_old_name(L, "the table ", lua_tostring(L, 1), table ? &table->name : NULL);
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
    if (fsm_of(L)->settings.level >= LEVEL_0_6 && match < table->dormant_count)
        return raise_dormant(L, what, lua_tostring(L, 2));
    return raise_old_name(L, what, lua_tostring(L, 2),
                          match < table->column_count ? &table->columns[match].name : NULL);
}

/* Both lists of columns are sorted. */
static bool keeps_all_names(const struct sql_table *old, const struct sql_table *table)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < table->column_count && kept < old->column_count; i++)
        kept += slice_equal(table->columns[i].name, old->columns[kept].name);
    return kept == old->column_count;
}

static void reject_dropped_columns(lua_State *L, const struct sql_table *old,
                                   const struct sql_table *table)
{
    budget_charge(L, old->column_count);
    for (uint32_t i = 0; i < old->column_count; i++) {
        if (rows_match_column(old, i, table) < table->column_count) continue;
        if (old->columns[i].is_computed) continue; /* It had no data of its own. */
        const char *what = lua_pushfstring(L, "the column %s.", value_push_text(L, table->name));
        raise_old_name(L, what, value_push_text(L, old->columns[i].name), NULL);
    }
}

void rows_guard_old_columns(lua_State *L, const struct sql_table *table)
{
    const struct sql_table *old = old_table(fsm_of(L), table);
    if (old == NULL || keeps_all_names(old, table)) return;
    if (fsm_of(L)->purpose == FSM_MIGRATION) reject_dropped_columns(L, old, table);
    lua_pushlightuserdata(L, (void *)(uintptr_t)table);
    lua_pushcclosure(L, check_missing_column, 1);
    value_check_missing_keys(L, -2);
}
