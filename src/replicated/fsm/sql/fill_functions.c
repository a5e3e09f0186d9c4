/* The functions of filled and computed columns: takes them from the declaration, and calls them
 * with the columns that they may read. */
#include "replicated/fsm/sql/fills.h"

#include "replicated/fsm/core/app.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/values.h"

#include <stdio.h>

const char *fill_name(struct fill fill, char name[NAME_LENGTH])
{
    snprintf(name, NAME_LENGTH, "%.*s.%.*s", SLICE_PRINTF(fill.table->name),
             SLICE_PRINTF(column_of(fill)->name));
    return name;
}

bool fill_has_input(struct fill fill, uint32_t position)
{
    const struct sql_column *column = &fill.table->columns[position];
    struct mp_reader names = column_of(fill)->fill_from;
    if (column->is_filled || !is_declared(fill.table, position)) return false;
    if (mp_at_end(&names)) return true;
    for (struct slice name; mp_read_string(&names, &name);) {
        if (slice_equal(name, column->name)) return true;
    }
    for (uint32_t i = 0; i < fill.table->key_count; i++) {
        if (fill.table->key[i] == position) return true;
    }
    return false;
}

/* ---- the declaration ---- */

/* If the value on top is a table, replaces it by a shallow copy and returns true. */
static bool copy_table(lua_State *L)
{
    if (!lua_istable(L, -1)) return false;
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, -3); lua_rawset(L, -4)) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
    }
    if (lua_getmetatable(L, -2)) lua_setmetatable(L, -2);
    lua_replace(L, -2);
    return true;
}

/* Replaces the value on top by a copy without the functions at the end of `path`, in which "*"
 * stands for any name. Puts them into the table at `functions`, under the names that have matched,
 * which so far are `prefix`. The last name of the path also stands for "computed". */
static void strip(lua_State *L, const char *const *path, const char *prefix, int functions)
{
    luaL_checkstack(L, 8, NULL);
    if (*path == NULL) {
        const bool is_function = lua_isfunction(L, -1);
        if (is_function)
            lua_setfield(L, functions, prefix + 1);
        else
            lua_pop(L, 1);
        lua_pushboolean(L, is_function);
        return;
    }

    if (!copy_table(L)) return;
    const int copy = lua_gettop(L);
    const bool is_any = strcmp(*path, "*") == 0;
    for (lua_pushnil(L); lua_next(L, copy); lua_settop(L, copy + 1)) {
        if (lua_type(L, -2) != LUA_TSTRING) continue;
        const struct slice key = value_text(L, -2);
        char name[1 + NAME_LENGTH];
        const bool is_named = slice_is(key, *path) || (!path[1] && slice_is(key, "computed"));
        if (is_any ? key.size >= ROWS_NAME_MAX : !is_named) continue;

        if (is_any) snprintf(name, sizeof name, "%s.%.*s", prefix, SLICE_PRINTF(key));
        strip(L, path + 1, is_any ? name : prefix, functions);
        lua_pushvalue(L, copy + 1);
        lua_insert(L, -2);
        lua_rawset(L, copy);
    }
}

void fills_strip(lua_State *L)
{
    static const char *const path[] = {"tables", "*", "columns", "*", "fill", NULL};
    lua_newtable(L);
    lua_insert(L, -2);
    strip(L, path, "", lua_gettop(L) - 1);
    lua_insert(L, -2);
    app_keep(L, APP_FILLS);
}

/* ---- calling the function ---- */

void fill_push_function(lua_State *L, struct fill fill)
{
    char name[NAME_LENGTH];
    app_push(L, APP_FILLS);
    value_push_text(L, slice_text(fill_name(fill, name)));
    lua_rawget(L, -2);
    lua_remove(L, -2);
}

/* Gets a row and a key that the row lacks. Its upvalues are the fields of a struct fill. */
static int check_missing_input(lua_State *L)
{
    const struct fill fill = {lua_touserdata(L, lua_upvalueindex(1)),
                              (uint32_t)lua_tointeger(L, lua_upvalueindex(2))};
    char name[NAME_LENGTH];
    if (lua_type(L, 2) != LUA_TSTRING) return 0;
    budget_charge(L, fill.table->column_count);
    const uint32_t position = rows_find_column(fill.table, value_text(L, 2));
    if (position == fill.column ||
        (is_declared(fill.table, position) && fill_has_input(fill, position)))
        return 0;
    const bool is_known = is_declared(fill.table, position);
    return luaL_error(L, "the function of %s reads row.%s, %s", fill_name(fill, name),
                      value_push_text(L, utf8_for_message(value_text(L, 2), ROWS_NAME_MAX)),
                      !is_known ? "but the table has no such column"
                      : fill.table->columns[position].is_filled
                          ? "which is filled or computed itself"
                          : "so add that column to its fill_from");
}

void fill_push_model(lua_State *L, struct fill fill)
{
    lua_newtable(L);
    lua_pushlightuserdata(L, (void *)(uintptr_t)fill.table);
    lua_pushinteger(L, fill.column);
    lua_pushcclosure(L, check_missing_input, 2);
    value_check_missing_keys(L, -2);
}

/* Pushes the inputs of a row, with the metatable of the table at `model`. */
static void push_inputs(lua_State *L, struct fill fill, struct slice row, int model)
{
    const struct sql_table *table = fill.table;
    struct mp_reader reader = mp_reader_of(row);
    budget_charge(L, 2 * (2 + table->column_count));
    lua_createtable(L, 0, (int)table->column_count);

    mp_skip(&reader, NULL); /* `_index` */
    mp_skip(&reader, NULL); /* `_number` */
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!fill_has_input(fill, i)) {
            mp_skip(&reader, NULL);
            continue;
        }
        value_push_text(L, table->columns[i].name);
        rows_push_column(L, &table->columns[i], &reader);
        lua_rawset(L, -3);
    }

    lua_getmetatable(L, model);
    lua_setmetatable(L, -2);
}

/* Pushes the function's result and returns true, or pushes its error. Unless `may_fail` is set, a
 * violation ends the whole call. */
static bool call_function(lua_State *L, struct fill fill, struct slice row, int function,
                          bool may_fail)
{
    struct fsm *fsm = fsm_of(L);
    const enum fsm_mode mode = fsm->mode;
    const struct random random = fsm->random;
    lua_pushvalue(L, function);
    push_inputs(L, fill, row, function + 1);
    fsm->mode = FSM_QUERY;
    const int status = reset_pcall(L, 1, 1);
    fsm->mode = mode;
    if (may_fail) violation_forgive(L, status);
    budget_rethrow(L, status);
    if (!column_of(fill)->is_computed || memcmp(&random, &fsm->random, sizeof random) == 0)
        return status == LUA_OK;
    lua_pop(L, 1);
    lua_pushliteral(L, "a computed column cannot use math.random");
    return false;
}

/* Returns the result on top of the stack, from which it borrows. Any other type becomes nil. */
static struct mp_item result_of(lua_State *L)
{
    if (lua_isinteger(L, -1))
        return (struct mp_item){.type = MP_INTEGER, .integer = lua_tointeger(L, -1)};
    switch (lua_type(L, -1)) {
    case LUA_TBOOLEAN: return (struct mp_item){.type = MP_BOOLEAN, .boolean = lua_toboolean(L, -1)};
    case LUA_TNUMBER: return (struct mp_item){.type = MP_FLOAT, .number = lua_tonumber(L, -1)};
    case LUA_TSTRING: return (struct mp_item){.type = MP_STRING, .string = value_text(L, -1)};
    }
    return (struct mp_item){.type = MP_NIL};
}

static bool returned_nil(lua_State *L)
{
    return lua_isnil(L, -1) || value_is_null(L, -1);
}

struct mp_item fill_compute(lua_State *L, struct fill fill, struct slice row, int function)
{
    char name[NAME_LENGTH];
    if (!call_function(L, fill, row, function, false)) lua_error(L);
    const struct mp_item value = result_of(L);
    if (value.type == MP_NIL && !returned_nil(L))
        luaL_error(L, "the function of %s must return %s, but it returned a %s",
                   fill_name(fill, name), column_of(fill)->type->wanted, luaL_typename(L, -1));
    return value;
}

bool fill_try_compute(lua_State *L, struct fill fill, struct slice row, int function,
                      struct mp_item *value)
{
    struct buffer *bytes = &fsm_of(L)->sql->temporary[0];
    if (!call_function(L, fill, row, function, true)) return false;
    *value = result_of(L);
    if (returned_nil(L)) return column_of(fill)->optional;
    buffer_clear(bytes);
    return column_of(fill)->type->write(bytes, *value);
}

int fill_prepare_call(lua_State *L, struct fill fill)
{
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    budget_charge(L, 4 * FSM_ITEM_STEPS);
    fill_push_function(L, fill);
    fill_push_model(L, fill);
    return lua_gettop(L) - 1;
}

bool fill_is_same(lua_State *L, const struct sql_column *column, struct mp_item a, struct mp_item b)
{
    struct buffer *bytes = &fsm_of(L)->sql->temporary[0];
    if (a.type == MP_NIL || b.type == MP_NIL) return a.type == b.type;
    buffer_clear(bytes);
    rows_write_value(L, bytes, 0, column, a);
    const size_t size = bytes->size;
    rows_write_value(L, bytes, 0, column, b);
    budget_charge_bytes(L, bytes->size);
    return slice_equal(slice_of(bytes->data, size), buffer_from(bytes, size));
}
