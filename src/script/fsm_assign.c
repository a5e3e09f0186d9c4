/*
 * Assigns Lua values to the state tree. A table is first built outside the tree and then put into it as a whole, so
 * that a refused table changes nothing. Building walks a Lua table in no particular order. If it fails,
 * value_encode_with walks the table again in the order of its keys to find the reason, so that the error is the same on
 * every node.
 *
 * A table of the state has one place, so assigning it copies it. Two exceptions make swaps and moves work as in Lua. A
 * table that this command took out of the state is put back itself. And when a table leaves its place after it was
 * copied to another, it replaces the copy, provided that both are equal and no script has seen the copy. This changes
 * only which table a script holds, never the contents of the state.
 */
#include "script/fsm_internal.h"

#include "base/memory.h"
#include "script/tree.h"
#include "script/values.h"

#include <lauxlib.h>
#include <stdlib.h>

#define ITEM_STEPS 8 /* for each element, in addition to its bytes */

struct builder {
    lua_State *L;
    uint64_t steps, steps_max;
    uint64_t bytes, bytes_max; /* the size of the tables, as state_bytes counts it */
};

/* ---- building, without ever raising ---- */

/* Counts the work: a table that contains the same table many times is small in Lua and large in the tree. */
static bool spend(struct builder *builder, size_t bytes)
{
    builder->steps += ITEM_STEPS + bytes / BYTES_PER_STEP;
    return builder->steps <= builder->steps_max;
}

static struct state_table *build(struct builder *builder, int at, unsigned room);

static bool build_value(struct builder *builder, int at, unsigned room, struct state_value *value)
{
    *value = tree_value(builder->L, at);
    if (value->type == STATE_STRING) return spend(builder, value->string.size);
    if (value->type == STATE_TABLE) value->table = build(builder, at, room);
    return value->type != STATE_TABLE || value->table != NULL;
}

static bool takes(struct builder *builder, uint64_t bytes)
{
    builder->bytes += bytes;
    return builder->bytes <= builder->bytes_max;
}

/* Null, and nothing is spent: not a record, or too many steps. Costs the same steps as build_keys. */
static struct state_table *build_record(struct builder *builder, int at)
{
    lua_State *L = builder->L;
    struct state_field fields[STATE_FIELDS_MAX];
    struct builder trial = *builder;
    unsigned count = 0;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        struct state_field *field = &fields[count];
        bool good = count++ < STATE_FIELDS_MAX && tree_to_key(L, -2, &field->key) &&
                    spend(&trial, field->key.is_string ? field->key.string.size : 0);
        if (good) field->value = tree_value(L, -1);
        if (good && field->value.type == STATE_STRING) good = spend(&trial, field->value.string.size);
        if (good && field->value.type != STATE_TABLE) continue;
        lua_pop(L, 2);
        return NULL;
    }
    struct state_table *record = state_build_record(fields, count, count == 0 && value_is_object(L, at));
    if (record) builder->steps = trial.steps;
    return record;
}

static struct state_table *build_keys(struct builder *builder, int at, unsigned room)
{
    lua_State *L = builder->L;
    struct state_table *table = state_build(value_is_object(L, at));
    int top = lua_gettop(L);
    lua_pushnil(L);
    while (lua_next(L, at)) {
        struct state_key key;
        struct state_value value;
        bool good = tree_to_key(L, -2, &key) && !state_has_twin(table, key) &&
                    spend(builder, key.is_string ? key.string.size : 0) &&
                    build_value(builder, lua_gettop(L), room - 1, &value);
        if (!good) {
            lua_settop(L, top);
            state_discard(table);
            return NULL;
        }
        state_put(NULL, table, key, value);
        lua_pop(L, 1);
    }
    return table;
}

/* Null: the table is refused. `room` is how many levels of tables it may have. */
static struct state_table *build(struct builder *builder, int at, unsigned room)
{
    lua_State *L = builder->L;
    if (fsm_is_handle(L, at)) {
        struct fsm_handle *handle = lua_touserdata(L, at);
        if (!handle->table || state_height(handle->table) > room) return NULL;
        if (!takes(builder, state_weight_deep(handle->table))) return NULL;
        handle->copied = true;
        return state_copy(handle->table);
    }
    if (lua_type(L, at) != LUA_TTABLE || room == 0 || !lua_checkstack(L, 4)) return NULL;
    if (!value_is_plain(L, at)) return NULL;
    struct state_table *table = build_record(builder, at);
    if (!table) table = build_keys(builder, at, room);
    if (!table || takes(builder, state_weight(table))) return table;
    state_discard(table);
    return NULL;
}

/* If value_encode_with finds no mistake, the value was too large. */
static _Noreturn void explain(lua_State *L, int at, unsigned depth)
{
    struct fsm *fsm = fsm_of(L);
    struct value_rules rules = {
        .foreign = fsm_encode_handle,
        .depth = (int)depth - 1,
        .bytes_max = fsm->budget.block_max,
        .refuse_metatables = true,
    };
    buffer_clear(&fsm->scratch);
    value_encode_with(L, at, &fsm->scratch, &rules);
    budget_end(L, BUDGET_STEPS);
    abort(); /* budget_end raises */
}

/* ---- tables of the state that move ---- */

static struct state_value bring_table(lua_State *L, const struct state_table *table, int at)
{
    if (fsm_is_handle(L, at) && state_table_alive(table)) {
        struct fsm_handle *handle = lua_touserdata(L, at);
        bool fits = state_depth(table) + state_height(handle->table) <= VALUE_DEPTH_MAX;
        if (fits && state_table_returns(handle->table)) {
            handle->copied = false;
            return state_of_table(handle->table);
        }
    }
    return state_of_table(fsm_build(L, at, state_depth(table) + 1));
}

static void note_copy(struct fsm *fsm, struct fsm_handle *handle, struct state_table *parent, struct state_key key,
                      struct state_table *copy)
{
    struct state_cursor cursor;
    struct state_value value;
    const struct state_range range = {.from = &key};
    fsm->copies = memory_room(fsm->copies, fsm->copy_count, &fsm->copy_capacity, sizeof *fsm->copies);
    struct fsm_copy *noted = &fsm->copies[fsm->copy_count++];
    *noted = (struct fsm_copy){.table = copy, .parent = parent};
    state_scan(&cursor, parent, &range);
    state_scan_next(&cursor, &noted->key, &value); /* the tree keeps its string at least until the transaction ends */
    handle->copy = fsm->copy_count;
}

/* `gone` has just left its place. If no handle was ever made for a copy, no script has seen it. */
static void follow_copy(struct fsm *fsm, struct state_table *gone)
{
    uint32_t tag = state_table_tag(gone);
    if (tag == 0 || tag > fsm->handle_count) return;
    struct fsm_handle *handle = fsm->handles[tag - 1];
    if (handle->table != gone || handle->copy == 0) return;
    const struct fsm_copy *copy = &fsm->copies[handle->copy - 1];
    handle->copy = 0;
    if (!state_table_returns(gone) || !state_table_alive(copy->parent) || state_table_tag(copy->table) != 0) return;
    if (state_get_table(copy->parent, copy->key) != copy->table || !state_equal(gone, copy->table)) return;
    state_put(fsm->state, copy->parent, copy->key, state_of_table(gone));
    handle->copied = false;
}

struct state_table *fsm_build(lua_State *L, int at, unsigned depth)
{
    struct budget *budget = budget_of(L);
    struct builder builder = {
        .L = L,
        .steps_max = budget->steps_left > 0 ? (uint64_t)budget->steps_left : 0,
        .bytes_max = fsm_growth_max(fsm_of(L)),
    };
    if (depth > VALUE_DEPTH_MAX) explain(L, at, depth);
    struct state_table *built = build(&builder, at, VALUE_DEPTH_MAX - depth + 1);
    fsm_check_growth(L, builder.bytes);
    if (!built) explain(L, at, depth);
    budget_take(budget, builder.steps);
    return built;
}

/* ---- assigning ---- */

void fsm_charge_written(lua_State *L, uint64_t before)
{
    const struct fsm *fsm = fsm_of(L);
    uint64_t written = state_written(fsm->state);
    budget_charge_bytes(L, written - before);
    if (written > fsm->budget.memory_max) budget_end(L, BUDGET_MEMORY);
    fsm_check_growth(L, state_grown(fsm->state));
}

/* Never too deep: bring_table has checked. */
static void put(lua_State *L, struct state_table *table, struct state_key key, struct state_value value)
{
    struct fsm *fsm = fsm_of(L);
    uint64_t before = state_written(fsm->state);
    struct state_table *gone = fsm->copy_count > 0 ? state_get_table(table, key) : NULL;
    if (expiry_exists(fsm)) expiry_leave(fsm, table, key);
    state_put(fsm->state, table, key, value);
    if (gone) follow_copy(fsm, gone);
    fsm_charge_written(L, before);
}

/* Refuses 1 beside "1". */
static void refuse_twin(lua_State *L, const struct state_table *table, struct state_key key)
{
    if (!state_has_twin(table, key)) return;
    tree_push_key(L, key);
    luaL_error(L, VALUE_TWIN, lua_tostring(L, -1));
}

void fsm_assign(lua_State *L, struct state_table *table, struct state_key key, int at)
{
    struct state_value value = tree_value(L, at);
    if (value.type != STATE_TABLE) {
        if (value.type != STATE_NIL) refuse_twin(L, table, key);
        put(L, table, key, value);
        return;
    }
    state_expect(table, key);
    struct fsm_handle *handle = fsm_is_handle(L, at) ? lua_touserdata(L, at) : NULL;
    if (handle && fsm_check_table(L, at) == state_get_table(table, key)) return;
    refuse_twin(L, table, key);
    value = bring_table(L, table, at);
    bool expiries = expiry_exists(fsm_of(L));
    if (expiries) expiry_depart(L, at);
    put(L, table, key, value);
    if (expiries) expiry_arrive(L, table, &key);
    if (handle && handle->table != value.table) note_copy(fsm_of(L), handle, table, key, value.table);
}

void fsm_delete(lua_State *L, struct state_table *table, struct state_key key)
{
    put(L, table, key, state_nil());
}
