/* The C functions through which api.tasks, attempts, sleep, moonclave.http and moonclave.jwt reach
 * the ports. The rest of those features is in lua/moonclave/worker. */
#include "node/script/api/internal.h"

#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <math.h>

static struct slice encode_argument(lua_State *L)
{
    struct buffer *scratch = &vm_of(L)->api->scratch;
    buffer_clear(scratch);
    value_encode(L, 1, scratch);
    return buffer_slice(scratch);
}

/* report_tasks(rows) sets `tasks` in the node's status. */
static int report_tasks(lua_State *L)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    ports->tasks(ports->context, encode_argument(L));
    return 0;
}

/* pack(value) -> its msgpack */
static int pack(lua_State *L)
{
    value_push_text(L, encode_argument(L));
    return 1;
}

/* sleep(ms) */
static int sleep_ms(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    lua_Number ms = luaL_checknumber(L, 1);
    luaL_argcheck(L, ms >= 0 && ms < 1e15, 1, "milliseconds, from 0");
    if (!exchange_can_wait(L) || !api->ports.sleep)
        return luaL_error(L, "sleep waits: it can only be called in a handler or a task");
    api->ports.sleep(api->ports.context, exchange_wait(api), (uint64_t)ceil(ms));
    return vm_wait(L);
}

/* suspend(list, work): appends an id to the list, and waits for wake(id). `work` is nil, or a
 * function that runs meanwhile, and continues if the caller is cancelled. */
static int suspend(lua_State *L)
{
    if (!exchange_can_wait(L))
        return luaL_error(L, "this waits: it can only be called in a handler or a task");
    if (lua_isfunction(L, 2)) exchange_spawn(L);
    lua_pushinteger(L, (lua_Integer)exchange_wait(vm_of(L)->api));
    lua_rawseti(L, 1, (lua_Integer)lua_rawlen(L, 1) + 1);
    return vm_wait(L);
}

/* client() -> http_request.client of the running handler, or nothing if the caller cannot wait */
static int client(lua_State *L)
{
    if (!exchange_can_wait(L)) return 0;
    lua_pushinteger(L, (lua_Integer)vm_of(L)->api->running->client);
    return 1;
}

/* has_epoch_ended() -> true if a command of the caller was rejected because of a restore */
static int has_epoch_ended(lua_State *L)
{
    lua_pushboolean(L, vm_of(L)->api->running->has_epoch_ended);
    return 1;
}

static int wake(lua_State *L)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    ports->sleep(ports->context, (uint64_t)lua_tointeger(L, 1), 0);
    return 0;
}

/* spawn(body) -> the number of its exchange. The body starts after the caller waits or ends. */
static int spawn(lua_State *L)
{
    if (vm_of(L)->api->running == NULL)
        return luaL_error(L, "only a handler or a task can start an attempt");
    lua_pushinteger(L, (lua_Integer)exchange_spawn(L));
    return 1;
}

/* cancel(number) cancels another exchange as soon as the caller waits or ends. */
static int cancel(lua_State *L)
{
    vm_of(L)->api->cancelled = (uint64_t)lua_tointeger(L, 1);
    return 0;
}

/* post(value, kind, process, attempt) calls ports.post. */
static int post(lua_State *L)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    ports->post(ports->context, (enum api_post)lua_tointeger(L, 2), (uint64_t)lua_tointeger(L, 3),
                (uint64_t)lua_tointeger(L, 4), encode_argument(L));
    return 0;
}

/* now_ms() -> the time on the monotonic clock */
static int now_ms(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)(budget_clock_ns(CLOCK_MONOTONIC) / 1000000));
    return 1;
}

/* time_ms() -> the time on the system clock */
static int time_ms(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)(budget_clock_ns(CLOCK_REALTIME) / 1000000));
    return 1;
}

/* fetch(options) -> the reply; or nil, text */
static int fetch(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    struct error error;
    if (!exchange_can_wait(L) || !api->ports.fetch) {
        luaL_where(L, 2);
        lua_pushfstring(L, "%shttp.request waits: it can only be called in a handler or a task",
                        lua_tostring(L, -1));
        return lua_error(L);
    }
    struct slice options = encode_argument(L);
    if (api->ports.fetch(api->ports.context, exchange_wait(api), options, &error) == ERROR_OK)
        return vm_wait(L);
    api->running->request_id = 0;
    lua_pushnil(L);
    lua_pushstring(L, error.text);
    return 2;
}

/* request_id() -> api_request_id */
static int request_id(lua_State *L)
{
    lua_pushstring(L, api_request_id(vm_of(L)->api));
    return 1;
}

/* trace() -> the header lines with the trace context of the running handler's request, or "" */
static int trace(lua_State *L)
{
    const struct exchange *running = vm_of(L)->api->running;
    value_push_text(L, running != NULL ? buffer_slice(&running->trace) : slice_text(""));
    return 1;
}

const luaL_Reg tasks_functions[] = {{"report_tasks", report_tasks},
                                    {"sleep", sleep_ms},
                                    {"fetch", fetch},
                                    {"trace", trace},
                                    {"request_id", request_id},
                                    {"pack", pack},
                                    {"suspend", suspend},
                                    {"wake", wake},
                                    {"client", client},
                                    {"has_epoch_ended", has_epoch_ended},
                                    {"spawn", spawn},
                                    {"cancel", cancel},
                                    {"post", post},
                                    {"now_ms", now_ms},
                                    {"time_ms", time_ms},
                                    {NULL, NULL}};
