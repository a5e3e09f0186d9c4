/* Reports the errors of api.lua to the node, which groups them for GET /v1/errors. */
#include "node/script/api/internal.h"

#include "base/msgpack/mp.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <string.h>

#define TRACEBACK_HEAD "\nstack traceback:"

static void put_text(struct mp_map *map, const char *key, struct slice text)
{
    text.size = utf8_prefix_size(text, LOG_TEXT_MAX);
    mp_write_string(mp_put(map, key), text);
}

void api_report_error(lua_State *L, const char *name, const char *log_id, struct slice text)
{
    const struct api_ports *ports = &vm_of(L)->api->ports;
    if (ports->app_error == NULL) return;

    /* Only the last traceback counts, because the message may contain a client's text. */
    struct slice message = text, traceback = slice_text(""), rest = text;
    const uint8_t *at;
    while ((at = memmem(rest.data, rest.size, TRACEBACK_HEAD, strlen(TRACEBACK_HEAD))) != NULL) {
        message.size = (size_t)(at - text.data);
        rest = traceback = slice_from(text, message.size + strlen(TRACEBACK_HEAD));
    }

    struct buffer error = {0};
    struct mp_map map = mp_map_begin(&error);
    mp_put_text(&map, "id", log_id);
    put_text(&map, "message", message);
    mp_put_text(&map, "name", name);
    put_text(&map, "traceback", traceback);
    ports->app_error(ports->context, buffer_slice(&error));
    buffer_deinit(&error);
}

void api_report_running(lua_State *L, struct slice text)
{
    const struct api *api = vm_of(L)->api;
    const char *name = api->running != NULL ? api->running->route->pattern : "api.lua";
    api_report_error(L, name, api_request_id(api), text);
}

int api_report_caught(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TSTRING);
    if (lua_isnoneornil(L, 2))
        api_report_running(L, value_text(L, 1));
    else
        api_report_error(L, luaL_checkstring(L, 2), "", value_text(L, 1));
    return 0;
}
