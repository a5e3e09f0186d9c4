/*
 * The console: Lua that a person types at the REPL, and that runs on a node as an ad hoc query. It
 * has the sandbox, the limits and the read-only state of any query. lua/moonclave/node/console.lua
 * evaluates the input, and describes the request and the result.
 *
 * The body of such a query is a map, whereas the body of a call by name is an array. So no name
 * that a client sends can reach the console. Only the RPC method console/eval does.
 */
#include "replicated/fsm/features/tools.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/library.h"
#include "replicated/vm/tree.h"

/* (value) -> the keys that lead from the state's root to the value, the last key first; or nothing
 * if the value is not a table of the state. */
static int path_of(lua_State *L)
{
    if (!sandbox_is_handle(L, 1)) return 0;
    const struct state_table *table = fsm_table_of(L, 1);
    struct state_key key;
    lua_newtable(L);
    for (lua_Integer i = 1; (table = state_parent(table, &key)) != NULL; i++) {
        tree_push_key(L, key);
        lua_rawseti(L, -2, i);
    }
    return 1;
}

/* The file is loaded again for each input, so that the console leaves nothing in the VM. */
static int evaluate(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    struct slice request = {0};
    (void)mp_map_get(call->arguments, FSM_CONSOLE_NAME, &request);
    if (!library_push(L, "moonclave/node/console.lua"))
        return luaL_error(L, "moonclave/node/console.lua was not found");
    value_push_bytes(L, request);
    fsm_push_state(L);
    lua_pushcfunction(L, path_of);
    app_push(L, APP_CONTEXT);
    lua_call(L, 4, 1);
    fsm_encode_plain(L, lua_gettop(L), call->reply);
    return 0;
}

enum error_code fsm_console(struct fsm *fsm, struct slice body, struct buffer *reply)
{
    struct fsm_call call = {fsm, slice_text(FSM_CONSOLE_NAME), body, .run = evaluate,
                            .reply = reply};
    return fsm_call_query(&call);
}
