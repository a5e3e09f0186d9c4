/*
 * The metatables of apps and policies. Lua reads two of their fields in ways that no budget can follow. A __mode makes
 * a table weak, which shows when memory is collected. A __call that is not a function begins a chain, which Lua follows
 * within one instruction, perhaps forever. So a metatable never has the first, and its __call is always a function.
 *
 * setmetatable checks the fields that are there, and remembers the table. Later assignments are checked by the guards
 * of compiled code (frozen.c) and by rawset. The table library assigns only to integer keys.
 */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_METATABLES_H
#define MOONCLAVE_SCRIPT_SANDBOX_METATABLES_H

#include <lua.h>
#include <stdbool.h>

/* Every `at` is an absolute index. */

int metatables_set(lua_State *L);          /* setmetatable */
bool metatables_has(lua_State *L, int at); /* Has the value served as a metatable? false if it is frozen. */
/* As lua_rawset, but a metatable ignores a __mode, and raises for a __call that is not a function. */
void metatables_rawset(lua_State *L, int at);
/* Pushes a value that passes an assignment on to the table at `at`, with the checks of metatables_rawset. */
void metatables_push_checker(lua_State *L, int at);

#endif
