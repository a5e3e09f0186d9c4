/* What console.c and state.c share. */
#ifndef MOONCLAVE_SCRIPT_CONSOLE_INTERNAL_H
#define MOONCLAVE_SCRIPT_CONSOLE_INTERNAL_H

#include "script/sandbox/budget.h"
#include "script/console/console.h"
#include "state/state.h"

#include <lua.h>

struct console {
    struct console_ports ports;
    lua_State *L;
    lua_State *thread; /* the evaluation; null: none runs */
    int reference;     /* to the thread, in the registry */
    bool paused;       /* it yielded because its slice was over */
    bool cancelled, exhausted;
    uint64_t slice_began_ns, slice_ns, spent_ns;
    struct heap heap;     /* limited while scripts run */
    struct buffer output; /* printed */
    bool output_cut;
    struct buffer scratch; /* A temporary buffer, which a Lua error cannot leak. */
};

static inline struct console *console_of(lua_State *L)
{
    return *(struct console **)lua_getextraspace(L);
}

/* ---- state.c ---- */
/* Sets the global `state` and the functions of ranges.h. Pushes what lua/moonclave/console.lua needs to complete the
 * handles, and returns the number of these values. */
int console_state_open(lua_State *L);
bool console_is_handle(lua_State *L, int at);
const struct state_table *console_table(lua_State *L, int at); /* Raises if a handle's table no longer exists. */

#endif
