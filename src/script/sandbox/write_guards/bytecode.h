/* Repairs of compiled code (bytecode.c), and no state outside the state (frozen.c). */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_BYTECODE_H
#define MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_BYTECODE_H

#include "base/buffer.h"

#include <lua.h>

/* As luaL_loadbufferx for text, in a VM that has a budget. The code needs frozen_open for its guards. */
int bytecode_load(lua_State *L, struct slice text, const char *name);
int bytecode_undump(lua_State *L, struct slice dump, const char *name); /* the same for a dump that was changed here */
/* The first line where the function on top assigns to an upvalue, or to a field of a plain table in one; 0: none. */
int bytecode_find_write(lua_State *L, int *upvalue);
int bytecode_registers(lua_State *L); /* the size of a frame of the Lua function on top, in slots */

/* Code in Lua 5.1 calls a metamethod of numbers with one of these and a value (lua51_event). Other code uses only
 * EVENT_LENGTH and EVENT_CONCAT (sandbox_length_event). */
#define BYTECODE_EVENT_NAME "__gc"
enum bytecode_event {
    EVENT_LENGTH, /* in place of `#value` */
    EVENT_WEIGH,  /* before an instruction whose time grows with the value, if that is a string */
    EVENT_TABLE,  /* after a table was made */
    EVENT_CONCAT, /* before `..`, for an operand, which the result replaces */
};
/* All compiled code calls the metamethod __eq of numbers with one of these and a value (budget_event). */
enum charge_event {
    CHARGE_STEPS,      /* The value is the price of the next instruction. */
    CHARGE_VARARGS,    /* The next instruction copies `...`. */
    CHARGE_EMPTY_SLOT, /* The next instruction assigns nil into the value. */
    CHARGE_COMPACT,    /* A constructor has made the value. The event returns a copy without empty slots. */
};
/* These names mean something in Lua 5.4. They have a suffix in the text, which is taken off in the dump. */
#define BYTECODE_NAMES       "goto, _ENV, close, const"
#define BYTECODE_NAME_SUFFIX "_in_Lua_5_1"
/* Appends the dump of a text from lua51_source.c; false: its syntax error. L needs no budget, and must not fail. */
bool bytecode_compile_51(lua_State *L, struct slice text, const char *name, struct buffer *out);

#endif
