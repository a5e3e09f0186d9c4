/* See monitor.h. Between calls, the stack holds only the module moonclave.node.monitor. */
#include "node/script/monitor.h"

#include "base/log.h"
#include "replicated/vm/library.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <lauxlib.h>
#include <lualib.h>

lua_State *monitor_vm_new(void)
{
    lua_State *L = luaL_newstate();
    assert(L != NULL);
    luaL_openlibs(L);
    library_open(L);
    lua_getglobal(L, "require");
    lua_pushliteral(L, "moonclave.node.monitor");
    lua_call(L, 1, 1);
    return L;
}

void monitor_vm_free(lua_State *L)
{
    lua_close(L);
}

/* The arguments are a Lua function and a struct slice with its argument. */
static int call_with_value(lua_State *L)
{
    const struct slice *value = lua_touserdata(L, 2);
    lua_settop(L, 1);
    value_push_bytes(L, *value);
    lua_call(L, 1, 0);
    return 0;
}

void monitor_vm_call(lua_State *L, const char *name, struct slice value)
{
    assert(lua_gettop(L) == 1);
    lua_pushcfunction(L, call_with_value);
    lua_getfield(L, 1, name);
    lua_pushlightuserdata(L, &value);
    if (lua_pcall(L, 2, 0, 0) != LUA_OK)
        log_write(LOG_LEVEL_ERROR, "node", "the monitor's function %s has failed: %s", name,
                  lua_tostring(L, -1));
    lua_settop(L, 1);
}

void monitor_vm_set_app(lua_State *L, struct slice bundle)
{
    struct slice files = {0};
    (void)mp_map_get(bundle, "files", &files);
    monitor_vm_call(L, "set_app", files);
}

struct report_call {
    struct slice status;
    struct buffer *out;
};

/* The arguments are the report's Lua function and a struct report_call. */
static int write_report(lua_State *L)
{
    const struct report_call *call = lua_touserdata(L, 2);
    lua_settop(L, 1);
    value_push_bytes(L, call->status);
    value_push_null(L);
    lua_call(L, 2, 2);
    if (lua_istable(L, 1))
        value_encode(L, 1, call->out);
    else
        buffer_append_slice(call->out, value_text(L, 1));
    return 1;
}

bool monitor_vm_report(lua_State *L, const char *name, struct slice status, struct buffer *out)
{
    assert(lua_gettop(L) == 1);
    const size_t size_before = out->size;
    lua_pushcfunction(L, write_report);
    lua_getfield(L, 1, name);
    lua_pushlightuserdata(L, &(struct report_call){status, out});
    bool written = lua_pcall(L, 2, 1, 0) == LUA_OK, is_good = written && lua_toboolean(L, -1);
    if (!written) {
        log_write(LOG_LEVEL_ERROR, "node", "the %s report has failed: %s", name,
                  lua_tostring(L, -1));
        out->size = size_before;
        mp_write_string(out, value_text(L, -1));
    }
    lua_settop(L, 1);
    return is_good;
}
