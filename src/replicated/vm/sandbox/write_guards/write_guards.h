/*
 * The write guards make sure that an app keeps no state outside of the replicated state. Once an
 * app has loaded, every table, upvalue and iterator that it has created is frozen (frozen.c). Its
 * code is rewritten so that each assignment first checks its target (bytecode.c). A command may
 * still change the values that it has created itself.
 *
 * Lua's public API cannot enforce that, so this folder depends on Lua's internals. It is written
 * for Lua 5.4.4 to 5.4.9, and relies on these facts:
 *
 * - The format of lua_dump, and the numbers and operands of the opcodes.
 * - The compiler uses at most 254 registers, and keeps a table in one register while its
 *   constructor runs.
 * - MMBIN and its relatives call any metamethod by its number, and store the result in register A
 * of the previous instruction. An addition of two numbers skips the next instruction.
 * - Lua itself never calls __mode, __gc, __unm or __eq of a number.
 * - `require "name"` loads the function, and then the constant.
 * - lua_getlocal can read any register of a function that waits for a metamethod.
 * - The allocator gets LUA_NUMTYPES as the type of a new upvalue. lua_topointer and lua_upvalueid
 *   return the address of a table's or an upvalue's block.
 * - The constant NEWINDEX_CHAIN_MAX, and the fact in stack.h.
 *
 * No code includes Lua's private headers. Outside this folder, the sandbox relies on one more fact:
 * the functions of `string`, `utf8` and `math` that it wraps have no upvalues, so it calls them as
 * plain C functions.
 *
 * self_test.h checks only that the guards catch writes. For a new release of Lua, read its changes
 * against this list, and run spec/unit/replicated/vm/sandbox and scripts/verify/lua-diff with it.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H

#include <lua.h>

#define NEWINDEX_CHAIN_MAX 2000 /* Lua follows a chain of __newindex up to this length. */

#define FROZEN_VARIABLE "'%s' is outside the state and cannot be changed after loading"

void write_guards_open(lua_State *L); /* Gives numbers the metatable that rewritten code needs. */
/* Returns true if only rewritten code calls the function. Tracebacks leave such functions out. */
bool write_guards_is_event(lua_CFunction function);

/* Raises if one of the given functions assigns directly to an upvalue. `functions` is the
 * registry's reference to a table of them. */
void frozen_reject_writers(lua_State *L, int functions);
/* Pops a value, and freezes all that it can reach. Call it once. */
void frozen_close(lua_State *L);
bool frozen_is_closed(lua_State *L);
/* Returns true if the table, function or upvalue at this address is frozen. */
bool frozen_has(lua_State *L, const void *address);
/* Call it before changing a value's metatable. Raises for a frozen table, unless reset.h allows
 * the change. */
void frozen_check_raw(lua_State *L, int at);
void frozen_reject(lua_State *L); /* Raises the error for a frozen table. */
/* Follows the __newindex chain of the value at `at`, and returns the most restricted kind of table
 * that an assignment into the value could change. */
enum frozen_target { TARGET_ORDINARY, TARGET_METATABLE, TARGET_INDEXED, TARGET_FROZEN };
enum frozen_target frozen_target_of(lua_State *L, int at);
/* Works like lua_rawset on a frozen table, at an absolute index. Raises unless it sets a lazy field
 * of a class, which is a metamethod that the class installs at its first use, or reset.h allows it.
 */
void frozen_rawset(lua_State *L, int at);
/* Undoes all assignments to lazy fields and resettable values. Call it after each call that has set
 * budget.has_frozen_writes. */
void frozen_undo_writes(lua_State *L);
/* Returns the position of the running iterator, which must be its third upvalue. Raises if the
 * iterator is frozen. */
lua_Integer frozen_position(lua_State *L);

#endif
