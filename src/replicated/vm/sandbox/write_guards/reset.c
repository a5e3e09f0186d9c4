/*
 * Saves what a call overwrites in resettable tables and upvalues, and restores it (reset.h).
 *
 * The undo log is a Lua table that lasts for one call. It maps each changed table to its old values
 * by key, and the address of each changed upvalue to a list (enum saved_upvalue). Only the first
 * write to a place is saved, so the order of restoring does not matter.
 */
#include "replicated/vm/sandbox/write_guards/reset.h"

#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/values.h"

#include <assert.h>

#define RESET_WRITE_STEPS 4  /* The price of each write. */
#define RESET_SAVE_STEPS  10 /* The first write to a place also pays for saving and restoring. */

enum saved_upvalue { SAVED_FUNCTION = 1, SAVED_NUMBER, SAVED_VALUE };

/* The registry has the set of origins_push_selected and the undo log under these addresses. */
static const char selected_key, log_key;
/* Among a table's old values, these addresses are the key of its metatable, and the value nil. */
static char metatable_key, nil_value;

/* ---- who may write where ---- */

void reset_enable(lua_State *L)
{
    origins_push_selected(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &selected_key);
}

bool reset_is_enabled(lua_State *L)
{
    const bool is_enabled = lua_rawgetp(L, LUA_REGISTRYINDEX, &selected_key) != LUA_TNIL;
    lua_pop(L, 1);
    return is_enabled;
}

bool reset_has(lua_State *L, const void *address)
{
    const int top = lua_gettop(L);
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &selected_key) != LUA_TNIL) lua_rawgetp(L, -1, address);
    const bool has = lua_isboolean(L, -1) && lua_toboolean(L, -1);
    lua_settop(L, top);
    return has;
}

const char *reset_unselected_module(lua_State *L, const void *address)
{
    const int top = lua_gettop(L);
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &selected_key) != LUA_TNIL) lua_rawgetp(L, -1, address);
    const char *name = lua_tostring(L, -1);
    lua_settop(L, top);
    return name;
}

/* Functions in C and chunks from `load` have no file, so they act for their callers. */
bool reset_allows(lua_State *L, const void *address)
{
    if (!reset_has(L, address)) return false;
    budget_charge(L, RESET_WRITE_STEPS);
    lua_Debug frame;
    for (int level = 1; lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "S", &frame);
        if (frame.source[0] != '@') {
            budget_charge(L, (uint64_t)level);
            continue;
        }
        lua_rawgetp(L, LUA_REGISTRYINDEX, &selected_key);
        lua_pushlstring(L, frame.source + 1, frame.srclen - 1);
        const bool is_selected = lua_rawget(L, -2) != LUA_TNIL;
        lua_pop(L, 2);
        return is_selected;
    }
    return false;
}

/* ---- saving ---- */

static void push_log(lua_State *L)
{
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &log_key) != LUA_TNIL) return;
    lua_pop(L, 1);
    lua_newtable(L);
    lua_pushvalue(L, -1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &log_key);
    budget_of(L)->has_frozen_writes = true;
}

/* Pops a key of the table and its value, and saves them unless the log has that key already. */
static void save_field(lua_State *L, int at)
{
    const int key = lua_gettop(L) - 1, value = key + 1, log = key + 2, saved = key + 3;
    push_log(L);
    lua_pushvalue(L, at);
    if (lua_rawget(L, log) == LUA_TNIL) {
        lua_pushvalue(L, at);
        lua_newtable(L);
        lua_copy(L, -1, saved);
        lua_rawset(L, log);
    }

    lua_pushvalue(L, key);
    if (lua_rawget(L, saved) == LUA_TNIL) {
        budget_charge(L, RESET_SAVE_STEPS);
        lua_pushvalue(L, key);
        lua_isnil(L, value) ? lua_pushlightuserdata(L, &nil_value) : lua_pushvalue(L, value);
        lua_rawset(L, saved); /* This raises Lua's error for the keys nil and NaN. */
    }

    lua_settop(L, key - 1);
}

/* Returns true if no metatable may have the key and the value on top (metatables.c). Any frozen
 * table may be a metatable. */
static bool is_forbidden_field(lua_State *L)
{
    if (lua_type(L, -2) != LUA_TSTRING || lua_isnil(L, -1)) return false;
    const struct slice key = value_text(L, -2);
    return slice_is(key, "__mode") || slice_is(key, "__gc") ||
           (slice_is(key, "__call") && !lua_isfunction(L, -1));
}

void reset_rawset(lua_State *L, int at)
{
    if (is_forbidden_field(L)) frozen_reject(L);
    lua_pushvalue(L, -2);
    lua_pushvalue(L, -1);
    lua_rawget(L, at);
    save_field(L, at);
    /* Whether the table grows depends on the capacity that earlier calls have left. So its growth
     * does not count towards a query's memory. The log, which has the same new keys, does. */
    struct budget *budget = budget_of(L);
    const uint64_t memory_max = budget->memory_max, memory_used = budget->memory_used;
    budget->memory_max = 0;
    lua_rawset(L, at);
    budget->memory_max = memory_max;
    budget->memory_before += budget->memory_used - memory_used;
    budget->memory_checked += budget->memory_used - memory_used;
    if (budget->memory_held > 0) budget->memory_held += budget->memory_used - memory_used;
}

void reset_save_metatable(lua_State *L, int at)
{
    /* Restoring a metatable that has since got a __gc would give the table a finalizer. */
    if (luaL_getmetafield(L, at, "__gc") != LUA_TNIL) frozen_reject(L);
    lua_pushlightuserdata(L, &metatable_key);
    if (!lua_getmetatable(L, at)) lua_pushnil(L);
    save_field(L, at);
}

void reset_save_upvalue(lua_State *L, int at, int upvalue)
{
    const void *address = lua_upvalueid(L, at, upvalue);
    push_log(L);
    if (lua_rawgetp(L, -1, address) == LUA_TNIL) {
        budget_charge(L, RESET_SAVE_STEPS);
        lua_createtable(L, SAVED_VALUE, 0);
        lua_pushvalue(L, at);
        lua_rawseti(L, -2, SAVED_FUNCTION);
        lua_pushinteger(L, upvalue);
        lua_rawseti(L, -2, SAVED_NUMBER);
        lua_getupvalue(L, at, upvalue);
        lua_rawseti(L, -2, SAVED_VALUE);
        lua_rawsetp(L, -3, address);
    }
    lua_pop(L, 2);
}

/* ---- restoring ---- */

static void restore_table(lua_State *L, int at, int saved)
{
    const int key = lua_gettop(L) + 1, value = key + 1;
    for (lua_pushnil(L); lua_next(L, saved); lua_settop(L, key)) {
        lua_pushvalue(L, key);
        lua_touserdata(L, value) == &nil_value ? lua_pushnil(L) : lua_pushvalue(L, value);
        if (lua_touserdata(L, key) == &metatable_key)
            lua_setmetatable(L, at);
        else
            lua_rawset(L, at);
    }
}

static void restore_upvalue(lua_State *L, int saved)
{
    lua_rawgeti(L, saved, SAVED_FUNCTION);
    lua_rawgeti(L, saved, SAVED_NUMBER);
    lua_rawgeti(L, saved, SAVED_VALUE);
    lua_setupvalue(L, -3, (int)lua_tointeger(L, -2));
}

/* Writes the values of the log on top of the stack to their places, and pops the log. */
static void apply_log(lua_State *L)
{
    const int log = lua_gettop(L), place = log + 1, saved = log + 2;
    for (lua_pushnil(L); lua_next(L, log); lua_settop(L, place))
        lua_istable(L, place) ? restore_table(L, place, saved) : restore_upvalue(L, saved);
    lua_pop(L, 1);
}

static int restore_all(lua_State *L)
{
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &log_key) == LUA_TNIL) {
        lua_pop(L, 1);
        return 0;
    }
    apply_log(L);
    lua_pushnil(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &log_key);
    return 0;
}

/* Restoring a deleted key may allocate memory, so the call is protected. */
void reset_undo(lua_State *L)
{
    lua_pushcfunction(L, restore_all);
    if (lua_pcall(L, 0, 0, 0) == LUA_OK) return;
    assert(budget_of(L)->exhausted);
    lua_pop(L, 1);
}

/* ---- a call within a call ---- */

/* Pushes a table like `saved`, with the values that the table at `at` has now. */
static void push_current_fields(lua_State *L, int at, int saved)
{
    lua_newtable(L);
    const int current = lua_gettop(L), key = current + 1;
    for (lua_pushnil(L); lua_next(L, saved); lua_settop(L, key)) {
        budget_charge(L, RESET_SAVE_STEPS);
        lua_pushvalue(L, key);
        if (lua_touserdata(L, key) == &metatable_key) {
            /* The reason is the same as in reset_save_metatable. */
            if (luaL_getmetafield(L, at, "__gc") != LUA_TNIL) frozen_reject(L);
            if (!lua_getmetatable(L, at)) lua_pushnil(L);
        } else {
            lua_pushvalue(L, key);
            lua_rawget(L, at);
        }

        if (lua_isnil(L, -1)) {
            lua_pop(L, 1);
            lua_pushlightuserdata(L, &nil_value);
        }
        lua_rawset(L, current);
    }
}

/* Pushes a list like `saved`, with the value that the upvalue has now. */
static void push_current_upvalue(lua_State *L, int saved)
{
    budget_charge(L, RESET_SAVE_STEPS);
    lua_createtable(L, SAVED_VALUE, 0);
    const int current = lua_gettop(L);
    lua_rawgeti(L, saved, SAVED_FUNCTION);
    lua_rawgeti(L, saved, SAVED_NUMBER);
    lua_getupvalue(L, -2, (int)lua_tointeger(L, -1));
    for (int field = SAVED_VALUE; field >= SAVED_FUNCTION; field--)
        lua_rawseti(L, current, field);
}

/* Pushes a log with the current values of the places in the log on top, or nil if that is nil. */
static void push_redo_log(lua_State *L)
{
    const int log = lua_gettop(L), redo = log + 1, place = log + 2, saved = log + 3;
    if (lua_isnil(L, log)) {
        lua_pushnil(L);
        return;
    }
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, log); lua_settop(L, place)) {
        lua_pushvalue(L, place);
        lua_istable(L, place) ? push_current_fields(L, place, saved)
                              : push_current_upvalue(L, saved);
        lua_rawset(L, redo);
    }
}

/* Whenever this may raise an error, the registry's log covers every changed place. */
int reset_pcall(lua_State *L, int arguments, int results)
{
    if (!reset_is_enabled(L)) return lua_pcall(L, arguments, results, 0);

    /* The function must find the libraries as they were loaded. */
    const int log = lua_gettop(L) - arguments, redo = log + 1;
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    lua_rawgetp(L, LUA_REGISTRYINDEX, &log_key);
    push_redo_log(L);
    lua_rotate(L, log, 2);
    restore_all(L);

    const int status = lua_pcall(L, arguments, results, 0);
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    restore_all(L);

    /* The caller must find the libraries as it had left them. */
    if (!lua_isnil(L, log)) {
        lua_pushvalue(L, log);
        lua_rawsetp(L, LUA_REGISTRYINDEX, &log_key);
        lua_pushvalue(L, redo);
        apply_log(L);
    }

    lua_remove(L, redo);
    lua_remove(L, log);
    return status;
}
