/* Tests the write guards on the Lua that this process has loaded, with every instruction that can
 * assign. */
#include "replicated/vm/sandbox/write_guards/self_test.h"

#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/violations.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/sandbox/write_guards/write_guards.h"

#include <string.h>

static const char writers[] = "local n, t = 0, {} return {"
                              "function() n = n + 1 end,"                  /* SETUPVAL */
                              "function() t.x = 1 end,"                    /* SETTABUP */
                              "function() local u, k = t, t u[k] = 1 end," /* SETTABLE */
                              "function() local u = t u[1] = 1 end,"       /* SETI */
                              "function() local u = t u.x = 1 end }";      /* SETFIELD */

/* Calls each function of the list at 1. Raises unless all are rejected by a guard, or, for `frozen`
 * false, succeed. */
static void call_writers(lua_State *L, bool frozen)
{
    for (int i = 1; lua_rawgeti(L, 1, i) != LUA_TNIL; i++, lua_settop(L, 1)) {
        const int status = lua_pcall(L, 0, 0, 0);
        const bool failed = status != LUA_OK;
        violation_forgive(L, status);
        if (frozen && !failed) luaL_error(L, "a write outside the state was not caught");
        if (failed && !(frozen && strstr(lua_tostring(L, -1), "outside the state"))) lua_error(L);
    }
    lua_settop(L, 1);
}

static int run_test(lua_State *L)
{
    write_guards_open(L);
    if (bytecode_load(L, slice_text(writers), "@test") != LUA_OK) return lua_error(L);
    lua_call(L, 0, 1);
    call_writers(L, false);
    lua_pushvalue(L, 1);
    frozen_close(L);
    call_writers(L, true);
    /* As a library in reset_after_each_call, the same code may write again. */
    origins_claim(L, 0, "test", "test");
    origins_select(L, "test");
    reset_enable(L);
    call_writers(L, false);
    return 0;
}

enum error_code write_guards_verify(struct error *error)
{
    struct budget budget;
    lua_State *L = budget_new_state(&budget);
    origins_begin(L);
    lua_pushcfunction(L, run_test);
    enum error_code code = lua_pcall(L, 0, 0, 0) == LUA_OK ? ERROR_OK : ERROR_INTERNAL;
    origins_end(L);
    if (code != ERROR_OK) {
        error_set(error, code,
                  "the write guards do not work with this Lua %s (%s), so replicas could diverge: "
                  "use Lua 5.4.4 to 5.4.9",
                  library_lua_release(), lua_tostring(L, -1));
    }
    lua_close(L);
    return code;
}
