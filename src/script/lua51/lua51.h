/*
 * moonclave.lua51: runs a client's text as Lua 5.1, with the libraries of Redis' scripts, in the VM of the app.
 *
 *   lua51.c          the module: calls, globals, and the border between the app and a script
 *   lua51_caller.c   the usual path of redis.call
 *   lua51_source.c   rewrites the text for Lua 5.4; the cache of compiled scripts
 *   lua51_tables.c   the private metatables, read-only views, and `next`
 *   lua51_base.c     the base functions and `table`
 *   lua51_strings.c  `string`, `struct` and SHA-1
 *   lua51_numbers.c  numbers from and to text, arithmetic, `math` and `bit`
 *   lua51_json.c     `cjson`
 *   lua51_msgpack.c  `cmsgpack`
 *
 * A script holds only floats, strings, booleans, null, functions, read-only views, and tables that were made during its
 * call. So its code needs none of the guards of frozen.c. While it runs, `lua51` is set in the budget, and strings and
 * numbers have other metatables.
 */
#ifndef MOONCLAVE_SCRIPT_LUA51_LUA51_H
#define MOONCLAVE_SCRIPT_LUA51_LUA51_H

#include "script/fsm/internal.h"
#include "script/sandbox/math.h"
#include "script/values.h"

#include <lauxlib.h>

#define LUA51_VALUES_MAX 8000 /* on the stack of a C function of Lua 5.1 */
#define LUA51_DEPTH_MAX  1000 /* of JSON and msgpack */

/* Values in the registry, where frozen.c does not look. Only the cache carries anything to the next call. */
enum lua51_slot {
    SLOT_RUN,         /* the first argument of the running lua51.call; false: none runs */
    SLOT_ENVIRONMENT, /* a view, which shows the globals of the running call */
    SLOT_LIBRARIES,   /* what lua51.globals adds */
    SLOT_BLANK,       /* the metatable of a script's table that has nothing to remember */
    SLOT_CACHE,
    SLOT_SEED,        /* of math.random; false: the script has set none */
    SLOT_STRINGS_APP, /* the metatables of all strings and all numbers, outside of a script and within */
    SLOT_STRINGS,
    SLOT_NUMBERS_APP,
    SLOT_NUMBERS,
    SLOT_TEXT, /* any string */
    SLOT_COUNT
};
_Static_assert(SLOT_COUNT == sizeof((struct fsm *)0)->lua51_slots / sizeof(int), "each slot has a reference");
static inline int lua51_get(lua_State *L, enum lua51_slot slot)
{
    return lua_rawgeti(L, LUA_REGISTRYINDEX, fsm_of(L)->lua51_slots[slot]);
}
static inline void lua51_set(lua_State *L, enum lua51_slot slot)
{
    lua_rawseti(L, LUA_REGISTRYINDEX, fsm_of(L)->lua51_slots[slot]);
}

/* ---- lua51.c ---- */
void lua51_provide(lua_State *L, const char *name); /* adds it to the modules of the app that loads, once */
void lua51_reword(lua_State *L);                    /* gives the error on top the words of Lua 5.1 */
void lua51_switch(lua_State *L, bool script);       /* to a script's rules, or the app's; cannot fail */
int lua51_cross(lua_State *L, int arguments);       /* calls the app for a script; returns as a C function does */
void lua51_import(lua_State *L, int depth, bool read_only); /* replaces the app's value on top by one for a script */

/* ---- lua51_caller.c ---- */
int lua51_caller(lua_State *L);
int lua51_call_command(lua_State *L); /* the function that it makes, which crosses the border by itself */
int lua51_strings(lua_State *L);

/* ---- lua51_source.c ---- */
void lua51_cache_open(lua_State *L);
/* Pushes the script as a function; false: pushes its syntax error. `shared`: an earlier call may have had the same
 * function, which the caller must not show to anybody. The steps do not depend on the cache. */
bool lua51_load(lua_State *L, struct slice text, const char *name, bool shared);

/* ---- lua51_tables.c: `at` is an absolute index ---- */
void lua51_tables_open(lua_State *L);
int lua51_event(lua_State *L);             /* what compiled code calls: enum bytecode_event */
bool lua51_is_table(lua_State *L, int at); /* Is it a table that a script can change? */
void lua51_new_table(lua_State *L, int elements, int fields);
void lua51_put(lua_State *L, int at);         /* as lua_rawset, for a script's table; raises for a view */
void lua51_will_change(lua_State *L, int at); /* before lua_rawseti; raises for a view */
/* Pushes a list of the table's keys, in the order of `pairs`; returns their number. Some may have been deleted. */
lua_Integer lua51_push_keys(lua_State *L, int at);
void lua51_view(lua_State *L);               /* replaces the table on top by a read-only view of it */
bool lua51_push_shown(lua_State *L, int at); /* the table behind a view; false: it is not a view */
int lua51_next(lua_State *L);
int lua51_getmetatable(lua_State *L);
int lua51_setmetatable(lua_State *L);
bool lua51_push_handler(lua_State *L, int at, const char *event); /* of the script's metatable; false: none */

/* ---- lua51_numbers.c ---- */
bool lua51_to_number(lua_State *L, int at, double *number); /* also of a string */
double lua51_check_number(lua_State *L, int at);
int64_t lua51_whole(double number); /* without its fraction; the least integer if it does not fit, as on x86-64 */
int64_t lua51_check_whole(lua_State *L, int at);
int64_t lua51_optional_whole(lua_State *L, int at, int64_t otherwise);
double lua51_one_nan(double number);                 /* every NaN as the one that x86-64 computes */
struct slice lua51_check_text(lua_State *L, int at); /* Returns a string argument. A number becomes its text. */
/* Replaces the number on top by a value that `..` of Lua 5.4 prints as Lua 5.1 prints the number. */
void lua51_prepare_operand(lua_State *L);
void lua51_arithmetic(lua_State *L); /* adds the operators' events to the metatable on top */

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
