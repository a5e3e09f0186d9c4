/*
 * Checked integers. From level 8 on, an integer `+`, `-`, `*`, negation or `//` in the app's own
 * files raises an error if the exact result does not fit into 64 bits. Libraries keep Lua's
 * arithmetic, because their hashes rely on it, and so does a file that says so in its head.
 *
 * bytecode.c puts a call before each such operation. A test in Lua's own instructions would be
 * faster, but the hook would count it, and a level must not charge more steps than the one before.
 * Only a call can tell the budget which instructions are free.
 *
 * Nothing is raised while the app loads. That code has no input, and a backup of an older level
 * must still load.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_OVERFLOW_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_OVERFLOW_H

#include "base/buffer.h"

#include <lua.h>

/* Rewritten code passes this float in place of an operand that is not a number. */
constexpr int OVERFLOW_NO_NUMBER = -65535;

/* Returns true if the chunk with this text and name needs the checks in this VM. */
bool overflow_applies(lua_State *L, struct slice text, const char *name);
/* Takes the text of the file whose chunk is on top. If that file says that it wraps, then so do the
 * functions of overflow_open when it calls them. */
void overflow_note_chunk(lua_State *L, struct slice text);

/* Rewritten code calls these two with a number and a value. They raise if both are integers, and if
 * their difference, or their product, overflows. */
int overflow_check_difference(lua_State *L);
int overflow_check_product(lua_State *L);
/* The same for `//` of two registers of the calling function. */
void overflow_check_quotient(lua_State *L, int dividend, int divisor);

/* Adds the checks to the arithmetic of strings, as in "1" + 2, and to `abs` in the table of `math`
 * at that index. */
void overflow_open(lua_State *L, int math);

#endif
