/*
 * Measures values before they are made in Lua. No tick falls within a C function, and two of them
 * can make a huge value from a small one: unpacking the arguments, and copy(t). So these are
 * checked before they begin. This file also computes the steps that a refused value costs.
 */
#include "script/fsm/internal.h"

#include "base/msgpack/mp.h"
#include "script/sandbox/write_guards/census.h"
#include "script/values.h"
#include "state/readers.h"

#define BYTES_MAX ((uint64_t)1 << 40) /* This is above every limit. Larger sums are cut to it. */
#define HEIGHTS   256                 /* This is above the height of every value. */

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

/* Is the table a link, or may it have links in it? */
static bool leads_to_links(lua_State *L, const struct state_table *table)
{
    const struct fsm_handle *handle = fsm_handle_of(fsm_of(L), table);
    return handle && (handle->target || handle->has_links);
}

/* ---- refused values ---- */

struct price {
    lua_State *L;
    uint64_t steps, steps_max;
    const void *path[VALUE_DEPTH_MAX]; /* The tables that contain the current one. */
    bool has_cycle;
};

static void price_value(struct price *price, int at, int depth);

static void price_stored(struct price *price, const struct state_table *table)
{
    if (state_reading) state_read_deep(table);
    price->steps += state_weight_deep(table) / BYTES_PER_STEP;
}

/* A link is followed through the handle of its target. */
static void price_handle(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    const struct state_table *table = fsm_check_table(L, at);
    if (!fsm_check_handle(L, at)->has_links) {
        price_stored(price, table);
        return;
    }
    price->steps += state_weight(table) / BYTES_PER_STEP;
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, table, NULL);
    while (price->steps <= price->steps_max && state_scan_next(&cursor, &key, &value)) {
        price->steps += FSM_ITEM_STEPS;
        if (value.type != STATE_TABLE) continue;
        if (!leads_to_links(L, value.table)) {
            price_stored(price, value.table);
            continue;
        }
        fsm_push_table(fsm_of(L), value.table);
        price_value(price, lua_gettop(L), depth + 1);
        lua_pop(L, 1);
    }
}

uint64_t fsm_class_steps(lua_State *L, int at)
{
    const int type = luaL_getmetafield(L, at, "__index");
    const uint64_t fields = type == LUA_TTABLE ? (uint64_t)value_count_keys(L, lua_gettop(L)) : 0;
    if (type != LUA_TNIL) lua_pop(L, 1);
    return fields * FSM_ITEM_STEPS;
}

static void price_table(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    int top = lua_gettop(L);
    price->steps += fsm_class_steps(L, at);
    for (lua_pushnil(L); price->steps <= price->steps_max && lua_next(L, at); lua_pop(L, 1)) {
        price->steps += FSM_ITEM_STEPS +
                        (lua_type(L, -2) == LUA_TSTRING ? lua_rawlen(L, -2) / BYTES_PER_STEP : 0);
        price_value(price, top + 2, depth + 1);
    }
    lua_settop(L, top);
}

static void price_value(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    if (lua_type(L, at) == LUA_TSTRING) price->steps += lua_rawlen(L, at) / BYTES_PER_STEP;
    if (depth == VALUE_DEPTH_MAX || !(lua_istable(L, at) || sandbox_is_handle(L, at))) return;
    price->path[depth] = lua_topointer(L, at);
    for (int i = 0; i < depth; i++) {
        if (price->path[i] != price->path[depth]) continue;
        price->has_cycle = true;
        return;
    }
    luaL_checkstack(L, 8, "in a nested table");
    (sandbox_is_handle(L, at) ? price_handle : price_table)(price, at, depth);
}

/* A walk that fails stops at a key that differs between nodes. So the price is that of the whole
 * value, which is a sum and does not depend on the order. A walk may go round a cycle once for each
 * level. */
void fsm_charge_refused(lua_State *L, int at)
{
    struct budget *budget = budget_of(L);
    struct price price = {.L = L, .steps_max = budget_steps_available(budget)};
    price_value(&price, at, 0);
    budget_expect(L, price.steps);
    if (budget_take(budget, price.steps * (price.has_cycle ? VALUE_DEPTH_MAX : 1))) return;
    if (budget->steps_left > 0) budget_take(budget, (uint64_t)budget->steps_left);
    budget_interrupt(budget);
}

/* Runs in protected mode. Its arguments are a value and the buffer that gets its bytes. */
static int encode_protected(lua_State *L)
{
    fsm_encode_plain(L, 1, lua_touserdata(L, 2));
    return 0;
}

void fsm_encode_charged(lua_State *L, int at, struct buffer *out)
{
    lua_pushcfunction(L, encode_protected);
    lua_pushvalue(L, at);
    lua_pushlightuserdata(L, out);
    int status = lua_pcall(L, 2, 0, 0);
    budget_rethrow(L, status);
    if (status == LUA_OK) return;
    fsm_charge_refused(L, at);
    sandbox_raise(L, lua_tostring(L, -1));
}

/* ---- copies ---- */

struct extent {
    uint64_t bytes;
    int height; /* levels of tables */
};

/* `known` is the stack index of a cache of extents by table, because one table may occur very often
 * in a value. The cache is nil until a nested table is met. The whole value is just below it on the
 * stack. */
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

/* A part of the state without links counts by its weight. */
static struct extent measure_stored(const struct state_table *table)
{
    if (state_reading) state_read_deep(table);
    return (struct extent){state_weight_deep(table), (int)state_height(table)};
}

static struct extent measure_handle(lua_State *L, int at, int known, int depth)
{
    const struct state_table *table = fsm_check_table(L, at);
    fsm_expect_table(L, table);
    if (!fsm_check_handle(L, at)->has_links) return measure_stored(table);
    struct extent extent = {state_weight(table), 1};
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    for (state_scan(&cursor, table, NULL); state_scan_next(&cursor, &key, &value);) {
        if (value.type != STATE_TABLE) continue;
        if (!leads_to_links(L, value.table)) {
            add(&extent, measure_stored(value.table), !key.is_string);
            continue;
        }
        fsm_push_table(fsm_of(L), value.table);
        add(&extent, measure(L, lua_gettop(L), known, depth + 1), !key.is_string);
        lua_pop(L, 1);
    }
    return extent;
}

/* Lua may collect a handle during the walk and use its address again. Its table stays, because no
 * sweep happens. */
static const void *identity_of(lua_State *L, int at)
{
    return sandbox_is_handle(L, at) ? fsm_table_of(L, at) : lua_topointer(L, at);
}

static struct extent recall(lua_State *L, int at, int known)
{
    if (lua_isnil(L, known)) {
        lua_newtable(L);
        lua_replace(L, known);
    }
    lua_rawgetp(L, known, identity_of(L, at));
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
        lua_settop(L, known); /* A census in the error's handler would count these slots. */
        fsm_charge_refused(L, known - 1);
        luaL_error(L, "copy: the table is nested too deep, or within itself");
    }
    if (depth > 0) {
        lua_pushinteger(L, (lua_Integer)(extent.bytes * HEIGHTS + (uint64_t)extent.height));
        lua_rawsetp(L, known, identity_of(L, at));
    }
    return extent;
}

/* A copy walks Lua's tables in an order that differs between nodes, and charges as it goes. If it
 * could fail halfway, nodes would have charged different steps. So this walk finds every error
 * first, and charges only if it does. */
void fsm_check_copy(lua_State *L, int at)
{
    lua_pushvalue(L, at);
    lua_pushnil(L);
    int known = lua_gettop(L);
    if (measure(L, known - 1, known, 0).bytes > budget_of(L)->memory_max)
        budget_end(L, BUDGET_MEMORY);
    lua_pop(L, 2);
}
