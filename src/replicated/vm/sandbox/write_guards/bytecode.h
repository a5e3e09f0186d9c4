/* Compiles scripts into rewritten code, and inspects compiled functions. bytecode.c lists the
 * changes. */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_BYTECODE_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_BYTECODE_H

#include "base/buffer.h"

#include <lua.h>

/* Works like luaL_loadbufferx for text, in a VM that has a budget. The code needs write_guards_open
 * to run. Each name that directly follows `require` within a function goes to the budget's
 * `required`, with a final zero. */
int bytecode_load(lua_State *L, struct slice text, const char *name);
/* Loads a dump that is rewritten already. */
int bytecode_undump(lua_State *L, struct slice dump, const char *name);
/* Returns the first line where the function on top assigns to an upvalue, or to a field of a plain
 * table in an upvalue, and sets that upvalue's number. Returns 0 if there is no such line. */
int bytecode_find_write(lua_State *L, int *upvalue);
/* A function for Lua. It takes a chunk that was loaded from text, and returns a string with two
 * ints for each of its instructions: the line where the instruction's function is defined, and its
 * own line. */
int bytecode_lines(lua_State *L);

/* Compiled code calls the metamethod __mode of numbers with one of these and a value (events.c). */
enum bytecode_event {
    EVENT_TABLE,    /* The next instruction assigns into the value. */
    EVENT_UPVALUE,  /* It assigns to an upvalue: its index, plus 256 times the source's register. */
    EVENT_LENGTH,   /* The call replaces `#value`. */
    EVENT_CONCAT,   /* The value is an operand of `..`, and the result replaces it. */
    EVENT_STEPS,    /* The value is the price of the next instruction. */
    EVENT_VARARGS,  /* The next instruction copies `...`. */
    EVENT_QUOTIENT, /* It is a `//`: the divisor's register, plus 256 times the dividend's. */
};
/* Before `==`, code calls the metamethod __unm of numbers with the right operand's register, less
 * this bias so that it fits into the instruction, and with the left operand (events.c). */
#define BYTECODE_REGISTER_BIAS 127

#endif
