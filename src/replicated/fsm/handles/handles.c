/*
 * Handles: the Lua values that stand for tables of the state while a command or query runs. Each
 * table has one such value, so `==` works. All handles end with the command.
 *
 * A table that the script reads from the state gets a userdata. A Lua table that the script assigns
 * into the state is adopted: it is emptied and gets the metatable of handles, so that every
 * variable that refers to it now refers to the table of the state.
 *
 * Handles are numbered from 1. The number is stored in the Lua value, and as the tag of the table.
 * The anchors, a Lua table with weak values, map the number back to the Lua value.
 *
 * When Lua has collected that value, no script can tell the handle from a new one. So a sweep ends
 * such handles, packs their records, and frees their numbers. When that happens differs between
 * nodes, so nothing that a script can observe may depend on numbers, or on whether a table has a
 * handle. A handle that holds more than its table is kept until the command ends. Only its Lua
 * value is made again.
 */
#include "replicated/fsm/handles/expiry.h"

#include "base/memory.h"
#include "replicated/fsm/handles/internal.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/tree.h"

/* After a command with more handles than this, the anchors are not kept for reuse. */
#define ANCHORS_KEPT 1024
#define SWEEP_MIN    128 /* Fewer handles are not worth a sweep. */

static void push_new_anchors(lua_State *L, uint32_t size)
{
    lua_createtable(L, (int)size, 0);
    lua_createtable(L, 0, 1);
    lua_pushliteral(L, "v");
    lua_setfield(L, -2, "__mode");
    lua_setmetatable(L, -2);
}

struct fsm_handles *handles_new(lua_State *L)
{
    static const luaL_Reg events[] = {
        {"__index", fsm_handle_index},
        {"__newindex", fsm_handle_newindex},
        {"__len", fsm_handle_length},
        {NULL, NULL},
    };

    struct fsm_handles *handles = memory_zero(1, sizeof *handles);
    lua_newtable(L);
    luaL_setfuncs(L, events, 0);
    lua_pushliteral(L, "table");
    lua_setfield(L, -2, "__name");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    handles->metatable = luaL_ref(L, LUA_REGISTRYINDEX);

    push_new_anchors(L, 0);
    handles->anchors = luaL_ref(L, LUA_REGISTRYINDEX);
    return handles;
}

void handles_free(struct fsm_handles *handles)
{
    memory_free(handles->all);
    buffer_deinit(&handles->link_positions);
    memory_free(handles);
}

/* ---- finding handles ---- */

struct fsm_handle *fsm_handle_of(const struct fsm *fsm, const struct state_table *table)
{
    uint32_t tag = state_table_tag(table);
    return tag > 0 && tag <= fsm->handles->count && fsm->handles->all[tag - 1].table == table
               ? &fsm->handles->all[tag - 1]
               : NULL;
}

struct state_table *fsm_follow_link(const struct fsm *fsm, struct state_table *table)
{
    const struct fsm_handle *handle = fsm_handle_of(fsm, table);
    return handle && handle->target ? handle->target : table;
}

/* ---- making handles ---- */

/* query_memory_max belongs to the cluster, and may be too high for this node. It also leaves out
 * the handles, which take several times as much as their Lua values. So the values and the handles
 * together must also fit into a quarter of this node's memory. A limit of 0 would mean none. */
void fsm_limit_query_memory(struct fsm *fsm)
{
    const uint64_t handles =
        fsm->handles->count * (sizeof(struct fsm_handle) + state_proxy_bytes());
    const uint64_t both = memory_fraction(4, handles + fsm->settings.query_memory_max);
    fsm->budget.memory_max = both > handles ? both - handles : 1;
}

static struct fsm_handle *add_handle(struct fsm *fsm, struct state_table *table)
{
    struct fsm_handles *handles = fsm->handles;
    uint32_t number = handles->first_free;
    if (number > 0) {
        handles->first_free = handles->all[number - 1].next;
    } else {
        handles->all =
            memory_grow(handles->all, handles->count, &handles->capacity, sizeof *handles->all);
        number = ++handles->count;
        if (fsm_has_query_limits(fsm)) fsm_limit_query_memory(fsm);
    }
    handles->all[number - 1] = (struct fsm_handle){.table = state_table_take(table)};
    state_table_set_tag(table, number);
    return &handles->all[number - 1];
}

struct fsm_handle *fsm_keep_handle(struct fsm *fsm, struct state_table *table)
{
    struct fsm_handle *handle = fsm_handle_of(fsm, table);
    if (!handle) handle = add_handle(fsm, table);
    handle->is_kept = true;
    return handle;
}

/* Replaces the anchors on top of the stack by a copy whose array has `size` slots. By itself Lua
 * would keep them in the table's hash part, and resize that again and again, because the collector
 * empties most slots. */
static void resize_anchors(struct fsm *fsm, uint32_t size)
{
    lua_State *L = fsm->L;
    push_new_anchors(L, size);
    for (uint32_t number = 1; number <= fsm->handles->count; number++) {
        lua_rawgeti(L, -2, number);
        lua_rawseti(L, -2, number);
    }
    lua_copy(L, -1, -2);
    lua_rawseti(L, LUA_REGISTRYINDEX, fsm->handles->anchors);
}

/* Ends the handles whose Lua values were collected. The anchors are on top of the stack. If few
 * numbers become free, the count of handles may grow by half before the next sweep, so that the
 * cost of sweeping is amortized over new handles. The pointer to `spared` stays valid. */
static void sweep(struct fsm *fsm, struct state_table *spared)
{
    struct fsm_handles *handles = fsm->handles;
    uint32_t ended = 0;
    budget_keep_collecting(&fsm->budget);
    state_table_take(spared);
    for (uint32_t number = handles->count; number > 0; number--) {
        struct fsm_handle *handle = &handles->all[number - 1];
        if (handle->is_kept) continue;
        bool is_used = lua_rawgeti(fsm->L, -1, number) != LUA_TNIL;
        lua_pop(fsm->L, 1);
        /* A record keeps its handle until it can be packed. */
        if (is_used || state_record_is_used_within(handle->table)) continue;

        state_table_drop(handle->table);
        state_table_release(handle->table);
        *handle = (struct fsm_handle){.next = handles->first_free};
        handles->first_free = number;
        ended++;
    }
    state_table_drop(spared); /* before resize_anchors, which may raise an error */

    const uint32_t sweep_at =
        handles->count + (ended < handles->count / 4 ? handles->count / 2 : 0);
    if (sweep_at > handles->sweep_at) resize_anchors(fsm, sweep_at);
    handles->sweep_at = sweep_at;
}

static void mark_as_handle(const struct fsm *fsm, int at, uint32_t number)
{
    lua_State *L = fsm->L;
    lua_pushinteger(L, number);
    lua_rawsetp(L, at, &sandbox_handle_key);
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handles->metatable);
    lua_setmetatable(L, at);
}

/* Pushes a Lua value for the handle. An adopted table stays a Lua table, because steps differ
 * between the two types. */
static void push_new_value(const struct fsm *fsm, uint32_t number)
{
    lua_State *L = fsm->L;
    if (fsm->handles->all[number - 1].is_adopted) {
        lua_createtable(L, 0, 1);
        mark_as_handle(fsm, lua_gettop(L), number);
        return;
    }
    *(uint32_t *)lua_newuserdatauv(L, sizeof number, 0) = number;
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handles->metatable);
    lua_setmetatable(L, -2);
}

/* The userdata of an earlier command is used again, because no script can have kept it
 * (frozen.c). */
void fsm_push_table(struct fsm *fsm, struct state_table *table)
{
    struct fsm_handles *handles = fsm->handles;
    lua_State *L = fsm->L;
    const struct fsm_handle *handle = fsm_handle_of(fsm, table);
    lua_rawgeti(L, LUA_REGISTRYINDEX, handles->anchors);

    if (!handle) {
        if (handles->count >= SWEEP_MIN && handles->count >= handles->sweep_at &&
            handles->first_free == 0)
            sweep(fsm, table);
        if (handles->count == handles->capacity)
            budget_expect_memory(L, 2 * handles->capacity * sizeof *handles->all);
        handle = add_handle(fsm, table);
    }

    uint32_t number = state_table_tag(handle->target ? handle->target : table);
    if (lua_rawgeti(L, -1, number) == LUA_TNIL) {
        lua_pop(L, 1);
        push_new_value(fsm, number);
        lua_pushvalue(L, -1);
        lua_rawseti(L, -3, number);
    }
    lua_replace(L, -2);
}

void fsm_push_state(lua_State *L)
{
    fsm_push_table(fsm_of(L), state_root(fsm_of(L)->state));
}

/* ---- adopting Lua tables ---- */

/* Adopts the tables within the Lua table at `at`, in the order of the copy's keys. If a table
 * occurs twice, all nodes must agree which occurrence becomes the link. */
static void adopt_nested(lua_State *L, int at, const struct state_table *copy)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    for (state_scan(&cursor, copy, NULL); state_scan_next(&cursor, &key, &value);) {
        if (value.type != STATE_TABLE) continue;
        tree_push_key(L, key);
        lua_rawget(L, at);
        fsm_adopt(L, lua_gettop(L), value.table);
        lua_pop(L, 1);
    }
}

/* Returns true if the frozen table at `at`, or a table within it, is resettable. */
static bool has_resettable(lua_State *L, int at, const struct state_table *copy)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    bool found = reset_has(L, lua_topointer(L, at));
    for (state_scan(&cursor, copy, NULL); !found && state_scan_next(&cursor, &key, &value);) {
        if (value.type != STATE_TABLE) continue;
        tree_push_key(L, key);
        found = lua_rawget(L, at) == LUA_TTABLE && has_resettable(L, lua_gettop(L), value.table);
        lua_pop(L, 1);
    }
    return found;
}

/* A frozen table must keep its contents. It still becomes the handle of its copy, and a write to it
 * raises an error. A resettable table would accept the write and lose it, so its copy gets an
 * ordinary handle. */
void fsm_adopt(lua_State *L, int at, struct state_table *copy)
{
    struct fsm *fsm = fsm_of(L);
    if (sandbox_is_handle(L, at)) {
        fsm_add_link(fsm, copy, fsm_check_handle(L, at)->table);
        return;
    }

    const bool is_frozen = frozen_has(L, lua_topointer(L, at));
    if (is_frozen && reset_is_enabled(L) && has_resettable(L, at, copy)) {
        adopt_nested(L, at, copy); /* It may contain handles, which need their links. */
        return;
    }

    fsm_keep_handle(fsm, copy)->is_adopted = true;
    const uint32_t number = state_table_tag(copy);
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handles->anchors);
    lua_pushvalue(L, at);
    lua_rawseti(L, -2, number);
    lua_pop(L, 1);
    if (is_frozen) return;

    if (state_height(copy) > 1) adopt_nested(L, at, copy);
    for (lua_pushnil(L); lua_next(L, at); lua_rawset(L, at)) {
        lua_copy(L, -2, -1);
        lua_pushnil(L);
    }
    mark_as_handle(fsm, at, number);
}

/* ---- the end of a command ---- */

/* This function runs outside of protected calls. Storing nil at an existing key allocates
 * nothing. */
static void drop_anchor(const struct fsm *fsm, uint32_t number)
{
    lua_State *L = fsm->L;
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handles->anchors);
    if (lua_rawgeti(L, -1, number) != LUA_TNIL) {
        lua_pushnil(L);
        lua_rawseti(L, -3, number);
    }
    lua_pop(L, 2);
}

static int drop_anchors(lua_State *L)
{
    push_new_anchors(L, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, fsm_of(L)->handles->anchors);
    return 0;
}

void fsm_end_handles(struct fsm *fsm)
{
    struct fsm_handles *handles = fsm->handles;
    for (uint32_t i = 0; i < handles->count; i++) {
        if (handles->all[i].is_adopted) drop_anchor(fsm, i + 1);
        if (handles->all[i].table) state_table_drop(handles->all[i].table);
    }

    if (handles->count > ANCHORS_KEPT) {
        lua_pushcfunction(fsm->L, drop_anchors);
        if (lua_pcall(fsm->L, 0, 0, 0) != LUA_OK) lua_pop(fsm->L, 1);
        memory_free(handles->all);
        handles->all = NULL;
        handles->capacity = handles->sweep_at = 0;
    }

    handles->count = handles->first_free = handles->first_link = handles->last_link = 0;
    if (fsm->expiries->detached) state_discard(fsm->expiries->detached);
    fsm->expiries->detached = NULL;
}
