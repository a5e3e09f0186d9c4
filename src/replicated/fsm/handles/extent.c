/*
 * Charges for work on a whole value, before that work begins: unpacking arguments, copy(t), and the
 * walks that find out why a value is rejected.
 *
 * The order in which C code visits the keys of a Lua table differs between nodes. If such a walk
 * charged as it went and failed halfway, nodes would have charged different steps. So the price is
 * computed first, as a sum over the whole value, which does not depend on the order.
 */
#include "replicated/fsm/handles/internal.h"

#include "base/msgpack/mp.h"
#include "replicated/state/readers.h"
#include "replicated/vm/values.h"

#define FREE_BYTES     1024 /* Unpacking a value of at most this size is not charged. */
#define UNPACKED_STEPS 2    /* The price of each key and each value that is unpacked. */

/* The allocator charges for the bytes of long strings. */
void fsm_charge_unpacked(lua_State *L, struct slice bytes)
{
    if (bytes.size <= FREE_BYTES) return;
    uint64_t steps = 0;
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(bytes); mp_read(&reader, &item);)
        steps += UNPACKED_STEPS;
    budget_charge(L, steps);
}

/* Returns true if the table is a link, or may contain links. */
static bool leads_to_links(lua_State *L, const struct state_table *table)
{
    const struct fsm_handle *handle = fsm_handle_of(fsm_of(L), table);
    return handle && (handle->target || handle->has_links);
}

/* ---- the price of a value ---- */

struct price {
    lua_State *L;
    uint64_t steps, steps_max;
    const void *path[VALUE_DEPTH_MAX]; /* The tables that contain the current one. */
    bool is_copy;
    bool has_cycle, is_too_deep;
};

static void price_value(struct price *price, int at, int depth);

static void price_stored(struct price *price, const struct state_table *table, int depth)
{
    fsm_expect_table(price->L, table);
    if (state_reading) state_read_deep(table);
    if ((unsigned)depth + state_height(table) > fsm_depth_max(price->L)) price->is_too_deep = true;
    price->steps += state_weight_deep(table) / BYTES_PER_STEP;
}

/* A link is followed through the handle of its target. */
static void price_handle(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    const struct state_table *table = fsm_check_table(L, at);
    if (!fsm_check_handle(L, at)->has_links) {
        price_stored(price, table, depth);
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
            price_stored(price, value.table, depth + 1);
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

/* A class is usually the metatable itself. In middleclass, it has the metatable in a field. */
bool fsm_is_class_field(lua_State *L, int at)
{
    if (!lua_istable(L, -1)) return false;
    if (lua_type(L, -2) != LUA_TSTRING || !slice_is(value_text(L, -2), "class")) return false;
    const int class = lua_gettop(L), metatable = class + 1;
    if (!lua_getmetatable(L, at)) return false;
    lua_pushliteral(L, "__instanceDict");
    lua_rawget(L, class);
    const bool is_own = lua_rawequal(L, class, metatable) || lua_rawequal(L, -1, metatable);
    lua_settop(L, class);
    return is_own;
}

static void price_table(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    int top = lua_gettop(L);
    price->steps += fsm_class_steps(L, at);
    for (lua_pushnil(L); price->steps <= price->steps_max && lua_next(L, at); lua_pop(L, 1)) {
        price->steps += FSM_ITEM_STEPS +
                        (lua_type(L, -2) == LUA_TSTRING ? lua_rawlen(L, -2) / BYTES_PER_STEP : 0);
        if (!price->is_copy || !fsm_is_class_field(L, at)) price_value(price, top + 2, depth + 1);
    }
    lua_settop(L, top);
}

static void price_value(struct price *price, int at, int depth)
{
    lua_State *L = price->L;
    if (lua_type(L, at) == LUA_TSTRING) price->steps += lua_rawlen(L, at) / BYTES_PER_STEP;
    if (!lua_istable(L, at) && !sandbox_is_handle(L, at)) return;
    if ((unsigned)depth == fsm_depth_max(L)) {
        price->is_too_deep = true;
        return;
    }
    price->path[depth] = lua_topointer(L, at);
    if (value_is_within_itself(price->path, (unsigned)depth)) {
        price->has_cycle = true;
        return;
    }
    luaL_checkstack(L, 8, "in a nested table");
    (sandbox_is_handle(L, at) ? price_handle : price_table)(price, at, depth);
}

/* A walk that fails stops at a key that differs between nodes. So the price is that of the whole
 * value, which is a sum and does not depend on the order. A walk looks for cycles only below
 * VALUE_DEPTH_1_0 levels, so it may go round one that often. */
void fsm_charge_rejected(lua_State *L, int at)
{
    struct budget *budget = budget_of(L);
    struct price price = {.L = L, .steps_max = budget_steps_available(budget)};
    price_value(&price, at, 0);
    budget_expect(L, price.steps);
    if (budget_take(budget, price.steps * (price.has_cycle ? VALUE_DEPTH_1_0 : 1))) return;
    if (budget->steps_left > 0) budget_take(budget, (uint64_t)budget->steps_left);
    budget_interrupt(budget);
}

static bool is_plain(lua_State *L, int at)
{
    budget_charge(L, fsm_class_steps(L, at));
    return value_is_plain(L, at);
}

void fsm_encode_plain(lua_State *L, int at, struct buffer *out)
{
    struct fsm *fsm = fsm_of(L);
    size_t before = out->size;
    struct value_rules rules = {
        .foreign = fsm_encode_handle,
        .bytes_max = before + fsm->budget.block_max,
        .accepts = is_plain,
        .expect = budget_expect_result,
    };
    value_encode_with(L, at, out, &rules);
    budget_charge_bytes(L, out->size - before);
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
    fsm_charge_rejected(L, at);
    sandbox_raise(L, lua_tostring(L, -1));
}

void fsm_charge_copy(lua_State *L, int at)
{
    struct price price = {
        .L = L, .steps_max = budget_steps_available(budget_of(L)), .is_copy = true};
    price_value(&price, lua_absindex(L, at), 0);
    /* In the foreground the walk may have ended early, so the call must be interrupted first. */
    if (price.steps > price.steps_max) budget_expect(L, price.steps);
    budget_charge(L, price.steps);
    if (price.has_cycle || price.is_too_deep)
        luaL_error(L, "copy: the table is nested too deep, or within itself");
}
