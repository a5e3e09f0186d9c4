/*
 * Reads the app's table fsm.redis (commands.h), and plugs it into the state machine, together with
 * batches and the module moonclave.lua51.
 */
#include "redis/machine/commands.h"

#include "base/memory.h"
#include "redis/lua51/lua51.h"
#include "redis/machine/batch.h"
#include "script/fsm/extension.h"

#include <stdlib.h>

static int compare_rows(const void *a, const void *b)
{
    return strcmp(((const struct fsm_redis *)a)->name, ((const struct fsm_redis *)b)->name);
}

/* Returns false if the row has a mistyped key, which would have no effect. */
static bool has_known_keys(lua_State *L, int row)
{
    bool known = true;
    for (lua_pushnil(L); lua_next(L, row); lua_pop(L, 1)) {
        known &= lua_type(L, -2) == LUA_TSTRING
                     ? slice_is_listed(value_text(L, -2), "arity, blocks, dispatches")
                     : lua_isinteger(L, -2) && lua_tointeger(L, -2) == 1;
    }
    return known;
}

/* Pops a value of fsm.redis into `row`, and returns whether it is valid. Runs no code of the
 * app. */
static bool read_row(lua_State *L, struct slice name, struct fsm_redis *row)
{
    int value = lua_gettop(L);
    bool valid = name.size > 0 && name.size < sizeof row->name;
    for (size_t i = 0; valid && i < name.size; i++) {
        valid = name.data[i] > ' ' && (name.data[i] < 'a' || name.data[i] > 'z');
        row->name[i] = (char)name.data[i];
    }
    if (lua_istable(L, value)) {
        lua_pushliteral(L, "arity");
        if (lua_rawget(L, value) != LUA_TNIL)
            row->arity = lua_isinteger(L, -1) ? lua_tointeger(L, -1) : 0;
        lua_pushliteral(L, "blocks");
        lua_rawget(L, value);
        row->blocks = lua_toboolean(L, -1);
        lua_pushliteral(L, "dispatches");
        lua_rawget(L, value);
        row->dispatches = lua_toboolean(L, -1);
        valid = valid && has_known_keys(L, value);
        lua_rawgeti(L, value, 1);
    }
    const char *kind = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : "";
    row->query = strcmp(kind, "query") == 0;
    row->dispatches |= strcmp(row->name, "EXEC") == 0;
    valid = valid && row->arity != 0 && !(row->blocks && row->dispatches) &&
            (row->query ? fsm_has_query(fsm_of(L), name)
                        : strcmp(kind, "command") == 0 && fsm_has_command(fsm_of(L), name));
    lua_settop(L, value - 1);
    return valid;
}

static void list_dispatching(struct fsm *fsm)
{
    size_t count;
    const struct fsm_redis *rows = fsm_redis_rows(fsm, &count);
    buffer_clear(&fsm->app->dispatching);
    struct mp_map map = mp_map_begin(&fsm->app->dispatching);
    for (size_t i = 0; i < count; i++) {
        if (rows[i].dispatches) mp_put_boolean(&map, rows[i].name, true);
    }
}

/* Of several wrong rows, the error names the first in sorted order, so that all nodes agree. */
static void load_commands(lua_State *L, int module)
{
    struct buffer *rows = &fsm_of(L)->extension->commands;
    const char *wrong = NULL;
    int type = lua_getfield(L, module, "redis"), table = lua_gettop(L);
    for (lua_pushnil(L); type == LUA_TTABLE && lua_next(L, table);) {
        struct fsm_redis row = {.arity = -1};
        struct slice name = lua_type(L, -2) == LUA_TSTRING ? value_text(L, -2) : slice_text("");
        if (read_row(L, name, &row))
            buffer_append(rows, &row, sizeof row);
        else if (!wrong || strcmp((const char *)name.data, wrong) < 0)
            wrong = (const char *)name.data;
    }
    if (wrong) {
        luaL_error(L,
                   "fsm.lua: redis['%s'] is not valid: the key is the name of a command or query, "
                   "in upper case, and the value is \"command\", \"query\", or a table such as { "
                   "\"query\", arity = 2 }, "
                   "which may also have either `blocks` or `dispatches`",
                   wrong);
    }
    size_t size = sizeof(struct fsm_redis);
    if (rows->size > 0) qsort(rows->data, rows->size / size, size, compare_rows);
    lua_settop(L, table - 1);
    list_dispatching(fsm_of(L));
}

const struct fsm_redis *fsm_redis_rows(const struct fsm *fsm, size_t *count)
{
    *count = fsm->extension->commands.size / sizeof(struct fsm_redis);
    return (const void *)fsm->extension->commands.data;
}

static struct extension_data *new_data(void)
{
    return memory_zero(1, sizeof(struct extension_data));
}

static void free_data(struct extension_data *data)
{
    buffer_deinit(&data->commands);
    memory_free(data);
}

const struct fsm_extension fsm_extension = {
    .new_data = new_data,
    .free_data = free_data,
    .field = "redis",
    .load = load_commands,
    .module_name = "moonclave.lua51",
    .provide_module = lua51_provide,
    .owns_table = lua51_is_table,
    .request_name = {(const uint8_t *)BATCH_NAME, sizeof BATCH_NAME - 1},
    .is_request = batch_is,
    .run_request = batch_run,
};
