/*
 * The limits of the stack, which stop a deep recursion at the same instruction on every node.
 *
 * Lua's own "stack overflow" error cannot serve as the limit. The point where it occurs depends
 * slightly on how the stack has grown in earlier calls, and `pcall` could catch it. So the count
 * hook checks the lower limits here. Between two ticks the stack cannot grow from there to Lua's
 * million slots, because `...` is charged and a C function returns at most RESULTS_MAX values.
 *
 * This relies on one fact about Lua: the stack is one block of at most LUAI_MAXSTACK slots, of
 * which Lua reserves fewer than 256.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_STACK_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_STACK_H

#include <lua.h>

#define CALLS_MAX 10000  /* The maximum number of nested calls. */
#define SLOTS_MAX 200000 /* The maximum number of stack slots at a tick. */
/* A stack in a smaller block than this has fewer than SLOTS_MAX slots. */
#define LARGE_BYTES (SLOTS_MAX * sizeof(lua_Number))

/* Returns true if the stack exceeds CALLS_MAX or SLOTS_MAX. `had_large_block` says that the VM may
 * have a block of LARGE_BYTES or more. Call it from a hook. It may enlarge the stack. */
bool stack_is_too_deep(lua_State *L, bool had_large_block);

#endif
