/*
 * The size of a value before it is made in Lua. No tick falls within a C function, so the two that can make a value of
 * any size out of little are judged before they begin: unpacking the arguments, and copy(t).
 */
#include "script/fsm_internal.h"

#include "base/mp.h"
#include "script/census.h"
#include "script/values.h"
#include "state/readers.h"

#include <lauxlib.h>

#define BYTES_MAX ((uint64_t)1 << 40) /* more than any limit; larger sums stay at this */
#define HEIGHTS   256                 /* more than any height */

/* Strings are left out: they take about as much as their bytes, and are charged. */
void fsm_check_unpacked(lua_State *L, struct slice bytes)
{
    const uint64_t bytes_max = budget_of(L)->memory_max;
    if (bytes.size <= bytes_max / (CENSUS_TABLE + CENSUS_FIELD)) return;
    struct mp_reader reader = mp_reader_of(bytes);
    struct mp_item item;
    for (uint64_t sum = 0; mp_read(&reader, &item);) {
        if (item.type == MP_ARRAY) sum += CENSUS_TABLE + (uint64_t)item.count * CENSUS_SLOT;
        if (item.type == MP_MAP) sum += CENSUS_TABLE + (uint64_t)item.count * CENSUS_FIELD;
        if (sum > bytes_max) budget_end(L, BUDGET_MEMORY);
    }
}

/* ---- copies ---- */

struct extent {
    uint64_t bytes;
    int height; /* levels of tables */
};

/* `known` is the stack index of a table with the extents of the tables that were met, because one table may stand in
 * very many places. It is nil until there is a table within another. */
static struct extent measure(lua_State *L, int at, int known, int depth);

static void add(struct extent *extent, struct extent inner, bool has_integer_key)
{
    extent->bytes += inner.bytes + (has_integer_key ? CENSUS_SLOT : CENSUS_FIELD);
    if (extent->bytes > BYTES_MAX) extent->bytes = BYTES_MAX;
    if (inner.height >= extent->height) extent->height = inner.height + 1;
}

static struct extent measure_table(lua_State *L, int at, int known, int depth)
{
    struct extent extent = {CENSUS_TABLE, 1};
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1))
        add(&extent, measure(L, lua_gettop(L), known, depth + 1), lua_isinteger(L, -2));
    return extent;
}

/* A part of the state without links counts as it does for state_bytes_max. */
static struct extent measure_stored(const struct state_table *table)
{
    if (state_reading) state_read_deep(table);
    return (struct extent){state_weight_deep(table), (int)state_height(table)};
}

static struct extent measure_handle(lua_State *L, int at, int known, int depth)
{
    const struct state_table *table = fsm_check_table(L, at);
    if (!fsm_check_handle(L, at)->has_links) return measure_stored(table);
    struct extent extent = {state_weight(table), 1};
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    for (state_scan(&cursor, table, NULL); state_scan_next(&cursor, &key, &value);) {
        if (value.type != STATE_TABLE) continue;
        if (!fsm_handle_of(fsm_of(L), value.table)) {
            add(&extent, measure_stored(value.table), !key.is_string);
            continue;
        }
        fsm_push_table(fsm_of(L), value.table);
        add(&extent, measure(L, lua_gettop(L), known, depth + 1), !key.is_string);
        lua_pop(L, 1);
    }
    return extent;
}

static struct extent recall(lua_State *L, int at, int known)
{
    if (lua_isnil(L, known)) {
        lua_newtable(L);
        lua_replace(L, known);
    }
    lua_rawgetp(L, known, lua_topointer(L, at));
    uint64_t packed = (uint64_t)lua_tointeger(L, -1);
    lua_pop(L, 1);
    return (struct extent){packed / HEIGHTS, (int)(packed % HEIGHTS)};
}

static struct extent measure(lua_State *L, int at, int known, int depth)
{
    if (!lua_istable(L, at) && !fsm_is_handle(L, at)) return (struct extent){0};
    luaL_checkstack(L, 8, "in a nested table");
    struct extent extent = depth > 0 ? recall(L, at, known) : (struct extent){0};
    if (extent.height == 0 && depth < VALUE_DEPTH_MAX)
        extent = (fsm_is_handle(L, at) ? measure_handle : measure_table)(L, at, known, depth);
    if (depth == VALUE_DEPTH_MAX || depth + extent.height > VALUE_DEPTH_MAX) {
        lua_settop(L, known); /* a census in the error's handler counts these slots */
        luaL_error(L, "copy: the table is nested too deep, or within itself");
    }
    if (depth > 0) {
        lua_pushinteger(L, (lua_Integer)(extent.bytes * HEIGHTS + (uint64_t)extent.height));
        lua_rawsetp(L, known, lua_topointer(L, at));
    }
    return extent;
}

/* A copy walks Lua's tables in an order that differs between nodes, and charges as it goes. If it could fail halfway,
 * nodes would have charged different steps. So this walk finds every error first, and charges nothing. */
void fsm_check_copy(lua_State *L, int at)
{
    at = lua_absindex(L, at);
    lua_pushnil(L);
    if (measure(L, at, lua_gettop(L), 0).bytes > budget_of(L)->memory_max) budget_end(L, BUDGET_MEMORY);
    lua_pop(L, 1);
}
