/* See violations.h. */
#include "replicated/vm/sandbox/violations.h"

#include "base/msgpack/mp.h"
#include "replicated/vm/sandbox/sandbox.h"

#include <stdarg.h>
#include <string.h>

/* Raises the message on top. The budget keeps a copy, because a __close can replace an error. */
static int raise_message(lua_State *L)
{
    struct budget *budget = budget_of(L);
    if (!frozen_is_closed(L) || budget->stop != BUDGET_RUNS) return lua_error(L);
    const struct slice text = slice_text(lua_tostring(L, -1));
    const size_t size = utf8_prefix_size(text, sizeof budget->violation - 1);
    memcpy(budget->violation, text.data, size);
    budget->violation[size] = '\0';
    budget->stop = BUDGET_VIOLATION;
    budget_interrupt(budget);
    return lua_error(L);
}

int violation_error(lua_State *L, const char *format, ...)
{
    va_list arguments;
    luaL_where(L, 1);
    va_start(arguments, format);
    lua_pushvfstring(L, format, arguments);
    va_end(arguments);
    lua_concat(L, 2);
    return raise_message(L);
}

int violation_raise(lua_State *L, const char *text)
{
    sandbox_push_error(L, text);
    return raise_message(L);
}

void violation_forgive(lua_State *L, int status)
{
    struct budget *budget = budget_of(L);
    if (status != LUA_ERRRUN || budget->stop != BUDGET_VIOLATION) return;
    budget_resume(L);
    lua_pop(L, 1);
    lua_pushfstring(L, "%s", budget->violation);
}
