/*
 * moonclave.lua51: runs a client's text as Lua 5.1, with the libraries of Redis' scripts, in the VM
 * of the app. README.md lists the files, and says what they know of Lua's insides.
 *
 * A script holds only floats, strings, booleans, null, functions, read-only facades, and tables
 * that were made during its call. So its code needs no write guards. While it runs, `lua51` is set
 * in the budget, and strings and numbers have other metatables.
 */
#ifndef MOONCLAVE_REDIS_LUA51_LUA51_H
#define MOONCLAVE_REDIS_LUA51_LUA51_H

#include "redis/machine/data.h"
#include "script/fsm/calls/calls.h"
#include "script/fsm/core/app.h"
#include "script/fsm/handles/handles.h"
#include "script/sandbox/math.h"
#include "script/values.h"

#include <lauxlib.h>

#define LUA51_VALUES_MAX 8000 /* the most values on the stack of a C function in Lua 5.1 */
#define LUA51_DEPTH_MAX  1000 /* the deepest nesting of JSON and msgpack */

static inline int lua51_get(lua_State *L, enum lua51_slot slot)
{
    return lua_rawgeti(L, LUA_REGISTRYINDEX, fsm_of(L)->extension->slots[slot]);
}
static inline void lua51_set(lua_State *L, enum lua51_slot slot)
{
    lua_rawseti(L, LUA_REGISTRYINDEX, fsm_of(L)->extension->slots[slot]);
}

/* ---- lua51.c ---- */
/* Adds the module to those of the app that is loading, once. */
void lua51_provide(lua_State *L, const char *name);
void lua51_reword(lua_State *L); /* Gives the error on top the wording of Lua 5.1. */
/* Switches to a script's rules or to the app's. Cannot fail. */
void lua51_switch(lua_State *L, bool script);
/* Calls the app on behalf of a script. Returns the number of results, as a C function does. */
int lua51_call_app(lua_State *L, int arguments);
/* Replaces the app's value on top by a script's copy. */
void lua51_import(lua_State *L, int depth, bool read_only);

/* ---- caller.c ---- */
int lua51_caller(lua_State *L);
/* The function of the closures that lua51.caller returns. It switches between the script's rules
 * and the app's by itself. */
int lua51_call_command(lua_State *L);
int lua51_strings(lua_State *L);

/* ---- source.c ---- */
void lua51_cache_open(lua_State *L);
/* Pushes the script as a function, or pushes its syntax error and returns false. With `shared`, an
 * earlier call may have got the same function, so the caller must not expose it to any Lua code.
 * The steps charged do not depend on the cache. */
bool lua51_load(lua_State *L, struct slice text, const char *name, bool shared);

/* ---- tables.c: `at` is an absolute index ---- */
void lua51_tables_open(lua_State *L);
int lua51_event(lua_State *L); /* Compiled code calls it with an enum bytecode_event and a value. */
bool lua51_is_table(lua_State *L, int at); /* Returns true for a table that a script can change. */
void lua51_new_table(lua_State *L, int elements, int fields);
/* Pushes the table's own private metatable, made if necessary. */
void lua51_push_own(lua_State *L, int at);
/* Does lua_rawset on a script's table. Raises for a facade. */
void lua51_put(lua_State *L, int at);
void lua51_will_change(lua_State *L, int at); /* Call it before lua_rawseti. Raises for a facade. */
/* Pushes a list of the table's keys in the order of `pairs`, and returns their number. Some may
 * have been deleted. */
lua_Integer lua51_push_keys(lua_State *L, int at);
void lua51_make_facade(lua_State *L); /* Replaces the table on top by a read-only facade of it. */
/* Pushes the table behind a facade. Returns false for any other value. */
bool lua51_push_shown(lua_State *L, int at);
int lua51_next(lua_State *L);
int lua51_getmetatable(lua_State *L);
int lua51_setmetatable(lua_State *L);
/* Pushes a field of the metatable that the script has set. Returns false, and pushes nothing, if
 * there is none. */
bool lua51_push_handler(lua_State *L, int at, const char *event);

/* ---- unknown.c ---- */
int lua51_unknown(lua_State *L);
bool lua51_is_unknown(lua_State *L, int at);
void lua51_check_known(lua_State *L, int at); /* Raises if the value is an unknown number. */

/* ---- numbers.c ---- */
bool lua51_to_number(lua_State *L, int at, double *number); /* Also converts a string. */
double lua51_check_number(lua_State *L, int at);
/* Drops the fraction. Returns INT64_MIN if the rest does not fit, as on x86-64. */
int64_t lua51_whole(double number);
int64_t lua51_check_whole(lua_State *L, int at);
int64_t lua51_optional_whole(lua_State *L, int at, int64_t otherwise);
double lua51_one_nan(double number); /* Replaces every NaN by the one that x86-64 computes. */
/* Returns the bits of a float of 4 or 8 bytes. */
uint64_t lua51_to_bits(double number, size_t size);
/* Returns the float of 4 or 8 bytes that has these bits. */
double lua51_from_bits(uint64_t bits, size_t size);
/* Extends the sign of an integer of `size` bytes. */
int64_t lua51_signed(uint64_t bits, size_t size);
/* Replaces the number on top by a value that `..` of Lua 5.4 prints as Lua 5.1 prints the
 * number. */
void lua51_prepare_operand(lua_State *L);
void lua51_arithmetic(lua_State *L); /* Adds the events of the operators to the metatable on top. */

static inline int lua51_push_whole(lua_State *L, int64_t whole)
{
    lua_pushnumber(L, (lua_Number)whole);
    return 1;
}

/* ---- the libraries: each adds its functions to the table on top ---- */
void lua51_base(lua_State *L);
void lua51_table(lua_State *L);
void lua51_string(lua_State *L);
void lua51_struct(lua_State *L);
void lua51_math(lua_State *L);
void lua51_bit(lua_State *L);
void lua51_cjson(lua_State *L);
void lua51_cmsgpack(lua_State *L);
int lua51_sha1(lua_State *L);

/* Encoders write to the machine's scratch buffer, which an error cannot leak. */
static inline void lua51_write(lua_State *L, const void *bytes, size_t size)
{
    struct fsm *fsm = fsm_of(L);
    if (fsm->scratch.size + size > fsm->budget.block_max) budget_end(L, BUDGET_BLOCK);
    budget_charge(L, 1 + size / BYTES_PER_STEP);
    buffer_append(&fsm->scratch, bytes, size);
}
static inline int lua51_push_written(lua_State *L)
{
    value_push_text(L, buffer_slice(&fsm_of(L)->scratch));
    return 1;
}

#endif
