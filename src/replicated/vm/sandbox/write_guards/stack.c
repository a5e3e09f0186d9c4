/* The limits of the stack. See stack.h. */
#include "replicated/vm/sandbox/write_guards/stack.h"

#include <stdint.h>

#define SHALLOW_CALLS 64
/* This is more than the slots that Lua keeps for itself, also after an overflow. */
#define SLOTS_SLACK 256

static_assert(LUAI_MAXSTACK >= 5 * SLOTS_MAX, "a command cannot reach the limit of Lua's stack");

/* Counts the slots of all frames. The time grows with the square of the number of frames. */
static uint64_t count_slots(lua_State *L)
{
    uint64_t slots = 0;
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++, slots++) {
        for (int slot = 1; lua_getlocal(L, &frame, slot); slot++, slots++)
            lua_pop(L, 1);
    }
    return slots;
}

/* A result of true proves that the stack has fewer than SLOTS_MAX slots. */
static bool is_shallow(lua_State *L)
{
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++) {
        if (level == SHALLOW_CALLS) return false;
        if (!lua_getlocal(L, &frame, SLOTS_MAX / SHALLOW_CALLS)) continue;
        lua_pop(L, 1);
        return false;
    }
    return true;
}

/* Only the count of slots decides, but counting is slow. The free space on Lua's stack depends on
 * the VM's history, but by less than SLOTS_SLACK. So that space gives the result wherever it is
 * far enough from the limit. */
bool stack_is_too_deep(lua_State *L, bool had_large_block)
{
    lua_Debug frame;
    if (lua_getstack(L, CALLS_MAX, &frame)) return true;
    if (!had_large_block || is_shallow(L)) return false;
    if (lua_checkstack(L, LUAI_MAXSTACK - SLOTS_MAX + SLOTS_SLACK)) return false;
    return !lua_checkstack(L, LUAI_MAXSTACK - SLOTS_MAX - SLOTS_SLACK) ||
           count_slots(L) > SLOTS_MAX;
}
