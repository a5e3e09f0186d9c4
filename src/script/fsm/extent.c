/*
 * The size of a value before it is made in Lua. No tick falls within a C function, so the two that can make a value of
 * any size out of little are judged before they begin: unpacking the arguments, and copy(t). Also the price of
 * a value that is refused.
 */
#include "script/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "script/sandbox/write_guards/census.h"
#include "script/values.h"
#include "state/readers.h"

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

/* ---- refused values ---- */

struct survey {
    lua_State *L;
    uint64_t steps, steps_max;
    const void *path[VALUE_DEPTH_MAX]; /* the tables around the present one */
    bool has_cycle;
};

static void survey_value(struct survey *survey, int at, int depth);

static void survey_stored(struct survey *survey, const struct state_table *table)
{
    if (state_reading) state_read_deep(table);
    survey->steps += state_weight_deep(table) / BYTES_PER_STEP;
}

/* A link is followed through the handle of its target. */
static void survey_handle(struct survey *survey, int at, int depth)
{
    lua_State *L = survey->L;
    const struct state_table *table = fsm_check_table(L, at);
    if (!fsm_check_handle(L, at)->has_links) {
        survey_stored(survey, table);
        return;
    }
    survey->steps += state_weight(table) / BYTES_PER_STEP;
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, table, NULL);
    while (survey->steps <= survey->steps_max && state_scan_next(&cursor, &key, &value)) {
        survey->steps += FSM_ITEM_STEPS;
        if (value.type != STATE_TABLE) continue;
        if (!fsm_handle_of(fsm_of(L), value.table)) {
            survey_stored(survey, value.table);
            continue;
        }
        fsm_push_table(fsm_of(L), value.table);
        survey_value(survey, lua_gettop(L), depth + 1);
        lua_pop(L, 1);
    }
}

static void survey_table(struct survey *survey, int at, int depth)
{
    lua_State *L = survey->L;
    int top = lua_gettop(L);
    for (lua_pushnil(L); survey->steps <= survey->steps_max && lua_next(L, at); lua_pop(L, 1)) {
        survey->steps += FSM_ITEM_STEPS + (lua_type(L, -2) == LUA_TSTRING ? lua_rawlen(L, -2) / BYTES_PER_STEP : 0);
        survey_value(survey, top + 2, depth + 1);
    }
    lua_settop(L, top);
}

static void survey_value(struct survey *survey, int at, int depth)
{
    lua_State *L = survey->L;
    if (lua_type(L, at) == LUA_TSTRING) survey->steps += lua_rawlen(L, at) / BYTES_PER_STEP;
    if (depth == VALUE_DEPTH_MAX || !(lua_istable(L, at) || sandbox_is_handle(L, at))) return;
    survey->path[depth] = lua_topointer(L, at);
    for (int i = 0; i < depth; i++) {
        if (survey->path[i] != survey->path[depth]) continue;
        survey->has_cycle = true;
        return;
    }
    luaL_checkstack(L, 8, "in a nested table");
    (sandbox_is_handle(L, at) ? survey_handle : survey_table)(survey, at, depth);
}

/* A walk that fails stops at a place that differs between nodes. So the price is that of the whole value, which is a
 * sum and does not depend on the order. A walk may go round a cycle once for each level. */
void fsm_charge_refused(lua_State *L, int at)
{
    struct budget *budget = budget_of(L);
    struct survey survey = {.L = L, .steps_max = budget->steps_left > 0 ? (uint64_t)budget->steps_left : 0};
    survey_value(&survey, at, 0);
    if (budget_take(budget, survey.steps * (survey.has_cycle ? VALUE_DEPTH_MAX : 1))) return;
    budget_take(budget, survey.steps_max);
    budget_interrupt(budget);
}

/* ---- copies ---- */

struct extent {
    uint64_t bytes;
    int height; /* levels of tables */
};

/* `known` is the stack index of a table with the extents of the tables that were met, because one table may stand in
 * very many places. It is nil until there is a table within another. The whole value is just below it. */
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
    if (!lua_istable(L, at) && !sandbox_is_handle(L, at)) return (struct extent){0};
    luaL_checkstack(L, 8, "in a nested table");
    struct extent extent = depth > 0 ? recall(L, at, known) : (struct extent){0};
    if (extent.height == 0 && depth < VALUE_DEPTH_MAX)
        extent = (sandbox_is_handle(L, at) ? measure_handle : measure_table)(L, at, known, depth);
    if (depth == VALUE_DEPTH_MAX || depth + extent.height > VALUE_DEPTH_MAX) {
        lua_settop(L, known); /* a census in the error's handler counts these slots */
        fsm_charge_refused(L, known - 1);
        luaL_error(L, "copy: the table is nested too deep, or within itself");
    }
    if (depth > 0) {
        lua_pushinteger(L, (lua_Integer)(extent.bytes * HEIGHTS + (uint64_t)extent.height));
        lua_rawsetp(L, known, lua_topointer(L, at));
    }
    return extent;
}

/* A copy walks Lua's tables in an order that differs between nodes, and charges as it goes. If it could fail halfway,
 * nodes would have charged different steps. So this walk finds every error first, and charges only if it does. */
void fsm_check_copy(lua_State *L, int at)
{
    lua_pushvalue(L, at);
    lua_pushnil(L);
    int known = lua_gettop(L);
    if (measure(L, known - 1, known, 0).bytes > budget_of(L)->memory_max) budget_end(L, BUDGET_MEMORY);
    lua_pop(L, 2);
}
