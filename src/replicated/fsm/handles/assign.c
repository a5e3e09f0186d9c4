/*
 * Assigns Lua values to the state tree. A table is first built outside the tree and then put into
 * it as a whole, so that a rejected table changes nothing. Building walks a Lua table in no
 * particular order. If it fails, value_encode_with walks the table again in the order of its keys
 * to find the reason, so that the error is the same on every node.
 *
 * Afterwards the Lua table becomes the handle of what was built (fsm_adopt).
 *
 * The kind of a table decides whether clients get a JSON array or an object. A table that is stored
 * with the keys 1..n is an array, and any other is an object. A tag (values.h) overrides that. Lua
 * writes an empty list as {} too, so an empty table without a tag is undecided: it is an object,
 * but becomes an array if its first key is appended.
 */
#include "replicated/fsm/handles/expiry.h"

#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/handles/internal.h"
#include "replicated/vm/tree.h"
#include "replicated/vm/values.h"

#include <stdlib.h>

/* Each level of tables needs this many stack slots, here and in fsm_adopt. */
#define STACK_SLOTS 8

struct builder {
    lua_State *L;
    uint64_t steps, steps_max;
    const void **path; /* for value_is_within_itself */
    unsigned depth;    /* the number of tables around the one that is being built */
};

/* ---- building, without ever raising ---- */

/* Counts steps, and returns false above the limit. A table that contains one table many times is
 * small in Lua and large in the tree. */
static bool spend(struct builder *builder, size_t bytes)
{
    builder->steps += FSM_ITEM_STEPS + bytes / BYTES_PER_STEP;
    return builder->steps <= builder->steps_max;
}

static struct state_table *build(struct builder *builder, int at, unsigned levels);

static bool build_value(struct builder *builder, int at, unsigned levels, struct state_value *value)
{
    *value = tree_value(builder->L, at);
    if (value->type == STATE_STRING) return spend(builder, value->string.size);
    if (value->type == STATE_TABLE) value->table = build(builder, at, levels);
    return value->type != STATE_TABLE || value->table != NULL;
}

/* Builds a small table without nested tables in its packed form, for the same steps as build_keys.
 * Returns null, and spends nothing, for any other table or if the steps run out. */
static struct state_table *build_record(struct builder *builder, int at, enum value_tag tag)
{
    lua_State *L = builder->L;
    struct state_field fields[STATE_RECORD_KEYS_MAX];
    struct builder trial = *builder;
    unsigned count = 0;

    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        struct state_field *field = &fields[count];
        bool good = count++ < STATE_RECORD_KEYS_MAX && tree_to_key(L, -2, &field->key) &&
                    spend(&trial, field->key.is_string ? field->key.string.size : 0);
        if (good) field->value = tree_value(L, -1);
        if (good && field->value.type == STATE_STRING)
            good = spend(&trial, field->value.string.size);
        if (good && field->value.type != STATE_TABLE) continue;

        lua_pop(L, 2);
        return NULL;
    }

    if (count == 0 && tag != VALUE_OBJECT && tag != VALUE_ARRAY) return state_build_undecided();
    struct state_table *record = state_build_record(fields, count, tag == VALUE_OBJECT);
    if (record) builder->steps = trial.steps;
    return record;
}

static struct state_table *build_keys(struct builder *builder, int at, enum value_tag tag,
                                      unsigned levels)
{
    lua_State *L = builder->L;
    struct state_table *table = state_build(tag == VALUE_OBJECT);
    int top = lua_gettop(L);

    lua_pushnil(L);
    while (lua_next(L, at)) {
        struct state_key key;
        struct state_value value;
        bool good = tree_to_key(L, -2, &key) && !state_has_json_duplicate(table, key) &&
                    spend(builder, key.is_string ? key.string.size : 0) &&
                    build_value(builder, lua_gettop(L), levels - 1, &value);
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

/* Returns null if the table is rejected. It may have at most `levels` levels of tables. */
static struct state_table *build(struct builder *builder, int at, unsigned levels)
{
    lua_State *L = builder->L;
    if (levels == 0 || !lua_checkstack(L, STACK_SLOTS)) return NULL;
    const bool has_metatable = lua_getmetatable(L, at);
    if (has_metatable) lua_pop(L, 1);
    if (has_metatable && sandbox_is_handle(L, at)) return state_build(true);
    if (!lua_istable(L, at) || (has_metatable && !value_is_storable(L, at))) return NULL;
    enum value_tag tag = has_metatable ? value_tag_of(L, at) : VALUE_UNTAGGED;
    /* The metatable is a list class. */
    if (has_metatable && tag == VALUE_UNTAGGED) tag = VALUE_ARRAY;
    if (has_metatable) builder->steps += fsm_class_steps(L, at);
    if (has_metatable && builder->steps > builder->steps_max) return NULL;
    struct state_table *table = build_record(builder, at, tag);
    if (table) return table;

    /* A walk round a cycle ends after as many levels as fsm_charge_rejected charges for. */
    builder->path[builder->depth] = lua_topointer(L, at);
    if (builder->depth >= VALUE_DEPTH_1_0 && value_is_within_itself(builder->path, builder->depth))
        return NULL;
    builder->depth++;
    table = build_keys(builder, at, tag, levels);
    builder->depth--;
    return table;
}

static bool is_storable(lua_State *L, int at)
{
    budget_charge(L, fsm_class_steps(L, at));
    return value_is_storable(L, at);
}

/* The builder has stopped at the first problem that it met, but another node may have met a
 * different problem first. So this function looks for a mistake in the value first, and otherwise
 * reports too many steps. */
static _Noreturn void raise_build_error(lua_State *L, int at, unsigned depth)
{
    struct fsm *fsm = fsm_of(L);
    struct value_rules rules = {
        .foreign = fsm_encode_handle,
        .depth = (int)depth - 1,
        .bytes_max = fsm->budget.block_max,
        .accepts = is_storable,
    };
    fsm_charge_rejected(L, at);
    buffer_clear(&fsm->scratch);
    value_encode_with(L, at, &fsm->scratch, &rules);
    budget_end(L, BUDGET_STEPS);
    abort(); /* budget_end raises */
}

struct state_table *fsm_build(lua_State *L, int at, unsigned depth)
{
    struct budget *budget = budget_of(L);
    const void *path[VALUE_DEPTH_MAX];
    struct builder builder = {.L = L, .steps_max = budget_steps_available(budget), .path = path};
    if (depth > fsm_depth_max(L)) raise_build_error(L, at, depth);
    struct state_table *built = build(&builder, at, fsm_depth_max(L) - depth + 1);
    if (!built) budget_expect(L, builder.steps);
    if (!built) raise_build_error(L, at, depth);
    budget_take(budget, builder.steps);
    return built;
}

/* ---- assigning ---- */

void fsm_charge_written(lua_State *L, uint64_t before)
{
    const struct fsm *fsm = fsm_of(L);
    budget_charge_bytes(L, state_written(fsm->state) - before);
    const uint64_t grown = state_grown(fsm->state);
    if (grown > fsm->moved_bytes) fsm_check_growth(L, grown - fsm->moved_bytes);
}

/* Returns true for the first table.insert(t, x) or t[#t + 1] = x on an undecided table. */
static bool starts_list(const struct fsm *fsm, const struct state_table *table,
                        struct state_key key)
{
    return state_is_undecided(table) && !key.is_string && key.integer == 1 &&
           fsm_handle_of(fsm, table) && fsm_handle_of(fsm, table)->was_measured;
}

/* A table is never too deep here, because the caller has checked. */
static void put(lua_State *L, struct state_table *table, struct state_key key,
                struct state_value value)
{
    struct fsm *fsm = fsm_of(L);
    uint64_t before = state_written(fsm->state);
    if (value.type != STATE_NIL && starts_list(fsm, table, key))
        state_make_array(fsm->state, table);
    expiry_detach(fsm, table, key);
    state_put(fsm->state, table, key, value);
    fsm_charge_written(L, before);
}

/* Raises an error for the key 1 if the table has the key "1", and vice versa. */
static void reject_duplicate(lua_State *L, const struct state_table *table, struct state_key key)
{
    if (!state_has_json_duplicate(table, key)) return;
    tree_push_key(L, key);
    luaL_error(L, VALUE_DUPLICATE, lua_tostring(L, -1));
}

void fsm_assign(lua_State *L, struct state_table *table, struct state_key key, int at)
{
    struct state_value value = tree_value(L, at);
    if (fsm_of(L)->obeys_locks) locks_check_whole(L, table, &key);
    fsm_expect_value(L, table, key);

    if (value.type != STATE_TABLE) {
        if (value.type != STATE_NIL) reject_duplicate(L, table, key);
        put(L, table, key, value);
        return;
    }

    const bool is_handle = sandbox_is_handle(L, at);
    struct state_table *there = is_handle ? state_get_table(table, key) : NULL;
    if (there && fsm_follow_link(fsm_of(L), there) == fsm_table_of(L, at)) return;

    reject_duplicate(L, table, key);
    struct state_table *built = fsm_build(L, at, state_depth(table) + 1);
    /* Without a reference, a record would be packed at once. */
    if (!is_handle) fsm_keep_handle(fsm_of(L), built);
    put(L, table, key, state_of_table(built));
    fsm_adopt(L, at, built);
}

bool fsm_assign_record(lua_State *L, struct state_table *table, struct state_key key,
                       struct mp_reader bytes)
{
    if (state_depth(table) >= fsm_depth_max(L)) return false;
    fsm_expect_value(L, table, key);
    reject_duplicate(L, table, key);
    struct state_table *record = state_decode_record(&bytes);
    if (record) put(L, table, key, state_of_table(record));
    return record != NULL;
}

void fsm_delete(lua_State *L, struct state_table *table, struct state_key key)
{
    fsm_expect_value(L, table, key);
    put(L, table, key, state_nil());
}
