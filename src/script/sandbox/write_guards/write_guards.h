/*
 * No state outside the state: once an app has loaded, all that it has made is frozen, and rewritten
 * code checks every assignment first. The README of this folder says what that relies on in Lua.
 */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H
#define MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H

#include <lua.h>
#include <stdbool.h>

#define NEWINDEX_CHAIN_MAX 2000 /* Lua follows no longer chain of __newindex. */

#define FROZEN_ADVICE \
    "a restart would lose the change. Keep the value in `state`, or in a local of the command. " \
    "If a library keeps " \
    "it, make the library's object in the command, or fill its cache by a call at the top of " \
    "fsm.lua"
#define FROZEN_VARIABLE \
    "'%s' is outside the state and cannot be changed after loading: " FROZEN_ADVICE

void write_guards_open(lua_State *L); /* Gives numbers the metatable that rewritten code needs. */
/* Adds the event for charges to another metatable of numbers, on top. */
void write_guards_add_charges(lua_State *L);
/* Is it called by rewritten code, and so left out of tracebacks? */
bool write_guards_is_event(lua_CFunction function);

/* Raises if a function assigns directly to an upvalue. `functions` is the registry's reference to a
 * table of them. */
void frozen_reject_writers(lua_State *L, int functions);
/* Pops a value, and freezes all that it can reach. Call it once. */
void frozen_close(lua_State *L);
bool frozen_is_closed(lua_State *L);
/* Is the table, function or upvalue at this address frozen? */
bool frozen_has(lua_State *L, const void *address);
void frozen_check_raw(lua_State *L, int at); /* Raises if the value is a frozen table. */
void frozen_reject(lua_State *L);            /* Raises the error for a frozen table. */
/* Returns the most guarded kind of table that an assignment into the value may change, as it
 * follows __newindex. */
enum frozen_target { TARGET_ORDINARY, TARGET_METATABLE, TARGET_FROZEN };
enum frozen_target frozen_target_of(lua_State *L, int at);
/* Works like lua_rawset on a frozen table, at an absolute index. Raises unless it sets a lazy field
 * of a class. */
void frozen_rawset(lua_State *L, int at);
/* Restores the classes. Call it after a call that has_lazy_fields. */
void frozen_end_lazy_fields(lua_State *L);
/* Returns the position of the running iterator, which must be its third upvalue. Raises if the
 * iterator is frozen. */
lua_Integer frozen_position(lua_State *L);

#endif
