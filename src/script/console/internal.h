/* Shared by console.c (an evaluation, from text to bytes) and console_state.c (`state`: read-only handles). */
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
    uint64_t slice; /* its number: tables that handles have found do not move within a slice */
    uint64_t slice_began_ns, slice_ns, spent_ns;
    struct heap heap;     /* limited while scripts run */
    struct buffer output; /* printed */
    bool output_cut;
};

static inline struct console *console_of(lua_State *L)
{
    return *(struct console **)lua_getextraspace(L);
}

/* ---- console_state.c ---- */
/* Sets the global state, the functions of ranges.h, and versions of next and type that know handles. */
void console_state_open(lua_State *L);
bool console_is_handle(lua_State *L, int at);
const struct state_table *console_table(lua_State *L, int at); /* of a handle; raises if it no longer exists */

#endif
