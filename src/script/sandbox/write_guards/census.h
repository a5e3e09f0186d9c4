/*
 * The census: how much a running command holds, counted by its values.
 *
 * What Lua has allocated cannot decide whether a command fits. It depends on the garbage of earlier
 * commands, on when the collector ran, and on the seed of the string hashes, which decides when a
 * table with deleted keys shrinks. The census sees only what the language defines: the running
 * functions, their variables, and the values that these reach. Each of them has a fixed weight. The
 * sum does not depend on the order of the walk.
 *
 * No weight is more than Lua allocates for that thing. So a VM that uses little memory needs no
 * census.
 */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_CENSUS_H
#define MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_CENSUS_H

#include <lua.h>
#include <stdbool.h>
#include <stdint.h>

/* The weights, in bytes. A change to one of them changes the outcome of commands. */
enum {
    CENSUS_TABLE = 56,
    /* an integer key with its value, a stack slot, or an upvalue of a C function */
    CENSUS_SLOT = 16,
    CENSUS_FIELD = 24,    /* any other key with its value */
    CENSUS_STRING = 25,   /* a string, in addition to its length */
    CENSUS_FUNCTION = 32, /* a function that has upvalues */
    CENSUS_CAPTURE = 8,   /* each upvalue of a Lua function */
    CENSUS_VARIABLE = 40, /* the variable behind such an upvalue, which functions may share */
    CENSUS_CALL = 64,
    CENSUS_ITERATOR = 200, /* the cursor of an iterator over a table of the state */
    /* the userdata that stands for a table of the state, and its slot in the anchors */
    CENSUS_HANDLE = 48,
    /* The census cannot see the following things. They count from their creation on
     * (budget_retain). */
    CENSUS_KEPT_HANDLE = 56, /* a handle that lasts until the command ends (fsm/handles.c) */
    /* each nil that is assigned into a Lua table, whose slot may stay allocated */
    CENSUS_EMPTY_SLOT = 24,
    CENSUS_CODE = 8, /* each byte of source text that a command loads */
};

/* The most nested calls. A walk over all of them takes a fraction of a second. */
#define CALLS_MAX 10000
/* Fewer opaque calls hide at most a small multiple of the limit of memory. */
#define OPAQUE_CALLS 3
/* The most stack slots at a tick. They cannot reach Lua's limit before the next. */
#define SLOTS_MAX 200000
/* A stack in a smaller block has fewer than SLOTS_MAX slots. */
#define LARGE_BYTES (SLOTS_MAX * sizeof(lua_Number))
/* Lua interns short strings, so whether one is allocated depends on the VM's history. None has a
 * larger block. */
#define SHORT_STRING_BYTES 96

/* Returns the most that a census can find in a VM whose blocks have `allocated` bytes. With 32-bit
 * pointers, Lua allocates at least half of each weight. */
static inline uint64_t census_bytes_bound(uint64_t allocated)
{
    return allocated * (8 / sizeof(void *));
}

/* Call these functions in a hook or an event. Their time grows with the square of the number of
 * nested calls. */

/* Returns the bytes that the running thread holds, and stops counting above `bytes_max`. What the
 * app made while it loaded (frozen.c) does not count. Runs no Lua code and makes no string. Raises
 * only if the system has no memory. In an event, `in_use` is the number of its caller's registers
 * that are known to be in use. */
uint64_t census_bytes(lua_State *L, uint64_t bytes_max, int in_use);
/* Are OPAQUE_CALLS or more of the waiting calls such that the census cannot read all their values?
 * Unless `thorough`, a deep stack gives true without a look. */
bool census_is_obscured(lua_State *L, bool thorough);
/* Is the stack above CALLS_MAX or SLOTS_MAX? `had_large_block`: the VM may have a block of
 * LARGE_BYTES or more. */
bool census_is_too_deep(lua_State *L, bool had_large_block);

#endif
