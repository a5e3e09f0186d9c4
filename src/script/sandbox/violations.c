/* See violations.h. */
#include "script/sandbox/violations.h"

#include "base/msgpack/mp.h"
#include "script/sandbox/sandbox.h"

#include <stdarg.h>
#include <string.h>

/* The lines for violations_watch while it runs, and otherwise null. */
static _Thread_local struct buffer *caught;

/* Raises the message on top. The budget keeps a copy, because a __close can replace an error. */
static int raise_message(lua_State *L)
{
    struct budget *budget = budget_of(L);
    if (!frozen_is_closed(L) || budget->lua51 || budget->stop != BUDGET_RUNS) return lua_error(L);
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
    if (status != LUA_ERRRUN) return;
    if (budget->stop == BUDGET_VIOLATION) {
        budget_resume(L);
        lua_pop(L, 1);
        lua_pushfstring(L, "%s", budget->violation);
    }
    budget->violation[0] = '\0';
}

/* This allocates nothing in the VM, where a string would cost steps. */
static void add_line(lua_State *L, const char *violation)
{
    const size_t report_bytes_max = 16384;
    lua_Debug frame = {.currentline = -1};
    for (int level = 1; frame.currentline < 0 && lua_getstack(L, level, &frame); level++)
        lua_getinfo(L, "Sl", &frame);
    const size_t before = caught->size;
    buffer_append_format(caught, "%s:%d\t%s\n", frame.short_src, frame.currentline, violation);
    const struct slice line = buffer_from(caught, before);
    if (before > report_bytes_max || memmem(caught->data, before, line.data, line.size))
        caught->size = before;
}

void violation_note_caught(lua_State *L)
{
    char *violation = budget_of(L)->violation;
    if (caught && violation[0]) add_line(L, violation);
    violation[0] = '\0';
}

int violations_watch(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TFUNCTION);
    struct buffer lines = {0}, *outer = caught;
    caught = &lines;
    const int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
    caught = outer;
    luaL_checkstack(L, 2, NULL);
    lua_pushlstring(L, (const char *)lines.data, lines.size);
    buffer_deinit(&lines);
    lua_pushboolean(L, status == LUA_OK);
    lua_rotate(L, 1, 2);
    return lua_gettop(L);
}
