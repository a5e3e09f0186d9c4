/*
 * Columns whose values come from a function of the rest of the row. A `fill` gives a row its first
 * value, and a `computed` column follows its function. Both are called filled columns here.
 *
 * A new row gets its values at once. So one pass over the keys that existed at the deploy completes
 * a column. The leader proposes its batches like the steps of builds.c. Any deploy may have changed
 * a function through a helper, so each begins a *check* of the computed columns: another pass,
 * which writes the rows that differ. Only a first pass makes the column's indexes incomplete.
 *
 *   RUNNING <-> FAILED     at a row, until that row, the function or an operator lets it continue
 *           --> ENDED
 *           <-> PAUSED     from a deploy that removes the `fill` until the rollback of that deploy
 *
 * One bad row must not keep a correction from the others. So the pass of a computed column first
 * skips the rows that fail, and then returns to the first of them.
 *
 * A batch keeps the `_index` and `_number` of each row, on which keep_ms and feeds depend.
 *
 * The system root (core/system_root.c) maps "TABLE.COLUMN" to the fields of a struct pass, as
 * consecutive msgpack values. A filled column that is not listed has a value in every row, and only
 * such a column may become required.
 */
#include "script/fsm/sql/rows.h"

#include "script/fsm/calls/calls.h"
#include "script/fsm/core/app.h"
#include "script/fsm/core/system_root.h"
#include "script/fsm/core/transaction.h"
#include "script/values.h"
#include "state/readers.h"

#include <assert.h>
#include <stdio.h>

/* Changing one of these changes the outcome of entries. */
#define BATCH_ROWS  500
#define BATCH_BYTES (1u << 20)

#define PAGE_ROWS   256
#define NAME_LENGTH (2 * ROWS_NAME_MAX) /* of a fill, with the final zero */

enum stage { RUNNING, FAILED, ENDED, PAUSED }; /* These numbers are stored. */

struct fill {
    const struct sql_table *table;
    uint32_t column;
};

/* Its keys and bounds lack the table's name, which a deploy may change. */
struct pass {
    uint64_t stage;
    uint64_t touched;             /* the ctx.index of the last batch */
    uint64_t checked;             /* the number of rows that it has passed */
    uint64_t failures, failed_ms; /* at the row `low`; the time is a stored one */
    uint64_t rows_hash;           /* PART_ROWS_HASH after the last batch */
    /* The bounds of the remaining keys, which are empty before the first batch. After a failure,
     * `low` is the key of its row. */
    struct slice low, high;
    struct slice gap; /* the key of the first row that was left without a value, or empty */
    struct slice error;
    /* These need LEVEL_EXPLICIT, and are stored only if one of them is set. */
    bool is_check;
    bool has_returned;    /* It has gone back to the rows that it had skipped. */
    bool may_have_gaps;   /* Commands have written the column while it had no fill. */
    struct slice skipped; /* the key of the first row that it has skipped, or empty */
};

/* ---- fills and their inputs ---- */

static const struct sql_column *column_of(struct fill fill)
{
    return &fill.table->columns[fill.column];
}

static bool is_explicit(const struct fsm *fsm)
{
    return fsm->settings.level >= LEVEL_EXPLICIT;
}

/* Moves *fill, which begins as zeros, to the next filled column. */
static bool next_fill(const struct buffer *tables, struct fill *fill)
{
    const struct sql_table *first = rows_table_at(tables, 0), *table;
    uint32_t column = fill->table ? fill->column + 1 : 0;
    for (size_t i = fill->table ? (size_t)(fill->table - first) : 0;
         (table = rows_table_at(tables, i)) != NULL; i++, column = 0) {
        for (; table->has_fills && column < table->column_count; column++) {
            *fill = (struct fill){table, column};
            if (table->columns[column].is_filled) return true;
        }
    }
    return false;
}

/* Returns "TABLE.COLUMN", which is kept in `name`. */
static const char *name_of(struct fill fill, char name[NAME_LENGTH])
{
    snprintf(name, NAME_LENGTH, "%.*s.%.*s", SLICE_PRINTF(fill.table->name),
             SLICE_PRINTF(column_of(fill)->name));
    return name;
}

/* The table of the result is null if there is no such fill. */
static struct fill find_fill(const struct fsm *fsm, struct slice wanted)
{
    char name[NAME_LENGTH];
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);) {
        if (slice_is(wanted, name_of(fill, name))) return fill;
    }
    return (struct fill){0};
}

/* Returns false for a column that is missing or dormant. */
static bool is_declared(const struct sql_table *table, uint32_t position)
{
    return position >= table->dormant_count && position < table->column_count;
}

/* A fill never gets another filled column, whose own pass may not have reached the row yet. */
static bool is_input(struct fill fill, uint32_t position)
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

/* ---- the stored passes ---- */

static struct pass decode(struct slice bytes)
{
    struct mp_reader in = mp_reader_of(bytes);
    struct pass pass = {0};
    const bool is_whole = mp_read_u64(&in, &pass.stage) && mp_read_u64(&in, &pass.touched) &&
                          mp_read_u64(&in, &pass.checked) && mp_read_u64(&in, &pass.failures) &&
                          mp_read_u64(&in, &pass.failed_ms) && mp_read_u64(&in, &pass.rows_hash) &&
                          mp_read_string(&in, &pass.low) && mp_read_string(&in, &pass.high) &&
                          mp_read_string(&in, &pass.gap) && mp_read_string(&in, &pass.error);
    assert(is_whole);
    if (mp_at_end(&in)) return pass;
    const bool has_rest =
        mp_read_boolean(&in, &pass.is_check) && mp_read_boolean(&in, &pass.has_returned) &&
        mp_read_boolean(&in, &pass.may_have_gaps) && mp_read_string(&in, &pass.skipped);
    assert(has_rest);
    return pass;
}

/* The slices of the result are valid until a pass is saved. */
static struct pass pass_of(const struct fsm *fsm, struct fill fill)
{
    const struct state_table *passes = system_root_table(fsm, PART_FILLS);
    char name[NAME_LENGTH];
    const struct state_value value =
        passes ? state_get(passes, state_key_text(name_of(fill, name))) : state_nil();
    if (value.type == STATE_NIL) return (struct pass){.stage = ENDED};
    return decode(value.string);
}

static void put(struct state *state, struct state_table *passes, struct fill fill, struct pass pass)
{
    struct buffer bytes = {0};
    char name[NAME_LENGTH];
    if (pass.stage == ENDED)
        pass = (struct pass){.stage = ENDED, .gap = pass.gap, .may_have_gaps = pass.may_have_gaps};
    mp_write_u64(&bytes, pass.stage);
    mp_write_u64(&bytes, pass.touched);
    mp_write_u64(&bytes, pass.checked);
    mp_write_u64(&bytes, pass.failures);
    mp_write_u64(&bytes, pass.failed_ms);
    mp_write_u64(&bytes, pass.rows_hash);
    mp_write_string(&bytes, pass.low);
    mp_write_string(&bytes, pass.high);
    mp_write_string(&bytes, pass.gap);
    mp_write_string(&bytes, pass.error);
    if (pass.is_check || pass.has_returned || pass.may_have_gaps || pass.skipped.size > 0) {
        mp_write_boolean(&bytes, pass.is_check);
        mp_write_boolean(&bytes, pass.has_returned);
        mp_write_boolean(&bytes, pass.may_have_gaps);
        mp_write_string(&bytes, pass.skipped);
    }
    const bool is_complete = pass.stage == ENDED && pass.gap.size == 0 && !pass.may_have_gaps;
    state_put(state, passes, state_key_text(name_of(fill, name)),
              is_complete ? state_nil() : state_string(buffer_slice(&bytes)));
    buffer_deinit(&bytes);
}

static void save(struct fsm *fsm, struct fill fill, struct pass pass)
{
    assert(fsm->mode != FSM_QUERY); /* Only log entries change a pass. */
    if (!system_root_table(fsm, PART_FILLS)) {
        system_root_extend(fsm, PART_FILLS);
        system_root_put(fsm, PART_FILLS, state_of_table(state_build(true)));
    }
    struct state_table *passes = system_root_table(fsm, PART_FILLS);
    put(fsm->state, passes, fill, pass);
    if (state_count(passes) == 0) system_root_remove(fsm, PART_FILLS);
}

static bool is_first(struct pass pass)
{
    return pass.stage != ENDED && !pass.is_check;
}

/* Makes a key or a bound from its stored form, and returns it. */
static struct slice with_name(struct buffer *key, struct fill fill, struct slice stored)
{
    key_begin(key, fill.table);
    buffer_append_slice(key, stored);
    return buffer_slice(key);
}

static struct slice without_name(const struct buffer *key, struct fill fill)
{
    return key->size > 0 ? buffer_from(key, fill.table->name.size + 1) : (struct slice){0};
}

static void describe_key(struct buffer *text, struct fill fill, struct slice stored)
{
    struct buffer key = {0};
    rows_describe_key(text, fill.table, with_name(&key, fill, stored));
    buffer_deinit(&key);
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

static void push_function(lua_State *L, struct fill fill)
{
    char name[NAME_LENGTH];
    app_push(L, APP_FILLS);
    value_push_text(L, slice_text(name_of(fill, name)));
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
    if (position == fill.column || (is_declared(fill.table, position) && is_input(fill, position)))
        return 0;
    const bool is_known = is_declared(fill.table, position);
    if (column_of(fill)->is_computed || (is_known && fill.table->columns[position].is_computed))
        return luaL_error(L, "the function of %s reads row.%s, %s", name_of(fill, name),
                          value_push_text(L, utf8_for_message(value_text(L, 2), ROWS_NAME_MAX)),
                          is_known ? "which is filled or computed itself"
                                   : "but the table has no such column");
    return luaL_error(L, "the fill of %s reads row.%s, %s", name_of(fill, name),
                      value_push_text(L, utf8_for_message(value_text(L, 2), ROWS_NAME_MAX)),
                      !is_known ? "but the table has no such column"
                      : fill.table->columns[position].is_filled
                          ? "which has a fill too: compute the value from other columns"
                          : "so add that column to its fill_from");
}

/* Pushes a table whose metatable rejects reads of other columns than the inputs. Otherwise a fill
 * would read nil after a deploy has dropped or renamed a column, and would store wrong values. */
static void push_model(lua_State *L, struct fill fill)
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
        if (!is_input(fill, i)) {
            mp_skip(&reader, NULL);
            continue;
        }
        value_push_text(L, table->columns[i].name);
        value_push(L, &reader);
        lua_rawset(L, -3);
    }
    lua_getmetatable(L, model);
    lua_setmetatable(L, -2);
}

/* Calls the function at `function`, which the result of push_model follows. It can change nothing.
 * Pushes its result and returns true, or pushes its error. */
static bool call_function(lua_State *L, struct fill fill, struct slice row, int function)
{
    struct fsm *fsm = fsm_of(L);
    const enum fsm_mode mode = fsm->mode;
    const struct random random = fsm->random;
    lua_pushvalue(L, function);
    push_inputs(L, fill, row, function + 1);
    fsm->mode = FSM_QUERY;
    const int status = lua_pcall(L, 1, 1, 0);
    fsm->mode = mode;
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

/* Works like call_function, but raises the error, and returns the result. */
static struct mp_item compute(lua_State *L, struct fill fill, struct slice row, int function)
{
    char name[NAME_LENGTH];
    if (!call_function(L, fill, row, function)) lua_error(L);
    const struct mp_item value = result_of(L);
    if (value.type == MP_NIL && !returned_nil(L))
        luaL_error(L,
                   column_of(fill)->is_computed
                       ? "the function of %s must return %s, but it returned a %s"
                       : "the fill of %s must return %s, but it returned a %s",
                   name_of(fill, name), column_of(fill)->type->wanted, luaL_typename(L, -1));
    return value;
}

/* Works like compute, but returns false if the function fails, or its result does not fit. */
static bool try_compute(lua_State *L, struct fill fill, struct slice row, int function,
                        struct mp_item *value)
{
    struct buffer *bytes = &fsm_of(L)->sql->temporary[0];
    if (!call_function(L, fill, row, function)) return false;
    *value = result_of(L);
    if (returned_nil(L)) return column_of(fill)->optional;
    buffer_clear(bytes);
    return column_of(fill)->type->write(bytes, *value);
}

/* Pushes the function and its model, and returns the function's position for call_function. */
static int prepare_call(lua_State *L, struct fill fill)
{
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    budget_charge(L, 4 * FSM_ITEM_STEPS);
    push_function(L, fill);
    push_model(L, fill);
    return lua_gettop(L) - 1;
}

/* ---- rows and values ---- */

/* Returns a copy that the stack keeps. A string could exceed value_bytes_max. */
static struct slice push_copy(lua_State *L, struct slice bytes)
{
    if (bytes.size == 0) return bytes;
    budget_charge_bytes(L, bytes.size);
    return slice_of(memcpy(lua_newuserdatauv(L, bytes.size, 0), bytes.data, bytes.size),
                    bytes.size);
}

static bool lacks_value(const struct sql_table *table, const struct mp_item *values, uint32_t i)
{
    return table->columns[i].is_filled && values[i].type == MP_NIL;
}

static void note_gap(struct fsm *fsm, struct fill fill, struct slice row)
{
    struct pass pass = pass_of(fsm, fill);
    if (pass.gap.size > 0 || !column_of(fill)->optional) return;
    key_of_row(&fsm->sql->temporary[0], fill.table, row);
    pass.gap = without_name(&fsm->sql->temporary[0], fill);
    save(fsm, fill, pass);
}

/* Returns true if the column stores both values alike. Raises an error if one does not fit. */
static bool is_same(lua_State *L, const struct sql_column *column, struct mp_item a,
                    struct mp_item b)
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

/* Returns the bytes of a column in a row. */
static struct slice bytes_of(struct slice row, uint32_t column)
{
    struct mp_reader reader = mp_reader_of(row);
    struct slice bytes = {0};
    for (uint32_t i = 0; i <= 2 + column; i++)
        mp_skip(&reader, &bytes);
    return bytes;
}

static bool has_new_input(lua_State *L, struct fill fill, struct slice row, struct slice old)
{
    uint32_t at = 0;
    while (at < fill.table->column_count &&
           (!is_input(fill, at) || slice_equal(bytes_of(row, at), bytes_of(old, at))))
        at++;
    budget_charge(L, at * fill.table->column_count);
    return at < fill.table->column_count;
}

/* ---- writes below LEVEL_EXPLICIT, where a fill follows its inputs ---- */

static void begin_pass_again(struct fsm *fsm, struct fill fill)
{
    const struct pass pass = pass_of(fsm, fill);
    if (pass.stage != RUNNING || pass.high.size > 0)
        save(fsm, fill, (struct pass){.stage = RUNNING});
}

/* Returns false if the function gives the same result for both rows, or fails for both. The stored
 * value cannot tell, because it may come from a command or from an earlier function. */
static bool has_new_result(lua_State *L, struct fill fill, struct slice row, struct slice old,
                           int function)
{
    const struct random random = fsm_of(L)->random; /* Both calls get the same random numbers. */
    const bool had_result = call_function(L, fill, old, function);
    fsm_of(L)->random = random;
    if (call_function(L, fill, row, function) != had_result) return true;
    return had_result && !lua_rawequal(L, -1, -2);
}

/* Decides about a column that a write leaves as it was in the row `old`. If the value was already
 * missing, a failure of the function is left to the pass, so that the row can still be edited. */
static bool is_outdated(lua_State *L, struct fill fill, struct slice row, struct slice old,
                        bool lacks, int function)
{
    if (lacks && !column_of(fill)->optional) return true; /* A salvage can bring such a row. */
    if (!has_new_input(L, fill, row, old)) return false;
    return lacks ? call_function(L, fill, row, function)
                 : has_new_result(L, fill, row, old, function);
}

static void follow_inputs(lua_State *L, const struct sql_table *table, struct mp_item *values,
                          const bool *is_set, struct slice row, struct slice replaced)
{
    struct fsm *fsm = fsm_of(L);
    if (is_set && is_set[table->key[0]]) is_set = NULL; /* The script has passed a whole row. */
    /* The write may leave a filled column as it is: with a value, or without one during a pass. */
    bool needs_old = system_root_table(fsm, PART_FILLS) != NULL;
    for (uint32_t i = 0; i < table->column_count; i++)
        needs_old |= table->columns[i].is_filled && values[i].type != MP_NIL;
    if (needs_old && replaced.size == 0 && fsm->purpose != FSM_IMPORT)
        replaced = push_copy(L, rows_read_row_of(L, table, values));
    for (struct fill fill = {table, 0}; fill.column < table->column_count; fill.column++) {
        if (!column_of(fill)->is_filled) continue;
        const bool lacks = lacks_value(table, values, fill.column);
        if (lacks && fsm->purpose == FSM_IMPORT && column_of(fill)->optional) {
            begin_pass_again(fsm, fill);
            continue;
        }
        const int function = prepare_call(L, fill);
        const bool is_untouched =
            replaced.size > 0 && fsm->purpose != FSM_IMPORT && !(is_set && is_set[fill.column]) &&
            slice_equal(bytes_of(row, fill.column), bytes_of(replaced, fill.column));
        if (is_untouched ? !is_outdated(L, fill, row, replaced, lacks, function) : !lacks) continue;
        values[fill.column] = compute(L, fill, row, function);
        if (values[fill.column].type == MP_NIL) note_gap(fsm, fill, row);
    }
}

/* ---- writes ---- */

/* The Lua stack keeps its slices and strings. */
struct write {
    const struct sql_table *table;
    struct slice key;      /* without the table's name */
    struct slice row, old; /* `old` is the row that it replaces, or empty */
    struct mp_item *values, *old_values;
    const bool *is_set;
};

static bool is_ahead(struct pass pass, struct slice key)
{
    return pass.stage != ENDED && (pass.high.size == 0 || key_is_between(key, pass.low, pass.high));
}

static bool has_failed_at(struct pass pass, struct slice key)
{
    return pass.stage == FAILED && slice_equal(pass.low, key);
}

/* Makes the column's pass visit this key, and as few others as possible. */
static void extend_pass(struct fsm *fsm, struct fill fill, struct slice key)
{
    struct buffer *above = &fsm->sql->temporary[0];
    struct pass pass = pass_of(fsm, fill);
    if (is_ahead(pass, key)) return;
    key_set(above, key);
    buffer_append_byte(above, KEY_ABOVE);
    if (pass.stage == ENDED || slice_compare(key, pass.low) < 0) pass.low = key;
    if (slice_compare(key, pass.high) >= 0) pass.high = buffer_slice(above);
    pass.is_check = !is_first(pass);
    pass.stage = RUNNING;
    save(fsm, fill, pass);
}

static void set_result(lua_State *L, struct write *write, struct fill fill, struct mp_item value)
{
    write->values[fill.column] = value;
    if (value.type == MP_NIL) note_gap(fsm_of(L), fill, write->row);
}

/* An import should not stop halfway at the app's code. So each row has the steps of a command, and
 * one for which the function fails is left to the pass, which lists it. */
static void compute_imported(lua_State *L, struct write *write, struct fill fill)
{
    struct fsm *fsm = fsm_of(L);
    const int function = prepare_call(L, fill);
    const int64_t steps_left = fsm->budget.steps_left;
    struct mp_item value;
    fsm->budget.steps_left = (int64_t)fsm->budget.steps_max;
    if (!column_of(fill)->optional) {
        set_result(L, write, fill, compute(L, fill, write->row, function));
    } else if (try_compute(L, fill, write->row, function, &value)) {
        set_result(L, write, fill, value);
    } else {
        write->values[fill.column].type = MP_NIL;
        extend_pass(fsm, fill, write->key);
    }
    fsm->budget.steps_left = steps_left;
}

/* The first value must not depend on how far the pass has come, so it is computed from the row as
 * it was. But if that row fails, the write may be its correction. */
static void fill_before_change(lua_State *L, struct write *write, struct fill fill)
{
    struct mp_item value;
    if (!has_failed_at(pass_of(fsm_of(L), fill), write->key) &&
        has_new_input(L, fill, write->row, write->old) &&
        try_compute(L, fill, write->old, prepare_call(L, fill), &value))
        write->values[fill.column] = write->old_values[fill.column] = value;
}

static void write_filled(lua_State *L, struct write *write, struct fill fill)
{
    const bool is_import = fsm_of(L)->purpose == FSM_IMPORT;
    const struct mp_item stored = write->old_values[fill.column];
    char name[NAME_LENGTH];
    if (write->values[fill.column].type != MP_NIL) return;
    /* A salvage can bring a row that lacks a required value. */
    if (write->old.size == 0 || (stored.type == MP_NIL && !column_of(fill)->optional)) {
        if (is_import)
            compute_imported(L, write, fill);
        else
            set_result(L, write, fill, compute(L, fill, write->row, prepare_call(L, fill)));
        return;
    }
    if (stored.type == MP_NIL && !is_ahead(pass_of(fsm_of(L), fill), write->key)) return;
    if (write->is_set[fill.column] && !is_import)
        luaL_error(L, "%s has a fill, so it cannot be cleared", name_of(fill, name));
    write->values[fill.column] = stored;
    if (stored.type == MP_NIL) fill_before_change(L, write, fill);
}

/* A row that is not current can still be edited, although the function fails for it, or gives it a
 * value that may break a rule. Returns true if the write changes nothing about that. */
static bool is_left_to_pass(lua_State *L, const struct write *write, struct fill fill, int function)
{
    const struct pass pass = pass_of(fsm_of(L), fill);
    struct mp_item before, after;
    if (write->old.size == 0 || (pass.stage == ENDED && pass.gap.size == 0)) return false;
    if (!try_compute(L, fill, write->row, function, &after))
        return !try_compute(L, fill, write->old, function, &before);
    return write->table->has_rules && try_compute(L, fill, write->old, function, &before) &&
           is_same(L, column_of(fill), before, after);
}

static void write_computed(lua_State *L, struct write *write, struct fill fill)
{
    const struct mp_item given = write->values[fill.column];
    const struct mp_item stored = write->old_values[fill.column];
    const bool is_given = given.type != MP_NIL || (write->is_set && write->is_set[fill.column]);
    const bool is_changed = is_given && !is_same(L, column_of(fill), given, stored);
    const int function = prepare_call(L, fill);
    char name[NAME_LENGTH];
    if (!is_changed && is_left_to_pass(L, write, fill, function)) {
        write->values[fill.column] = stored;
        return;
    }
    const struct mp_item value = compute(L, fill, write->row, function);
    if (is_changed && !is_same(L, column_of(fill), given, value))
        luaL_error(L, "%s is computed, so it cannot be given another value", name_of(fill, name));
    set_result(L, write, fill, value);
}

static bool has_column(const struct sql_index *index, uint32_t column)
{
    for (uint32_t i = 0; i < index->column_count; i++) {
        if (index->columns[i] == column) return true;
    }
    return false;
}

static bool depends_on(const struct sql_table *table, const struct sql_index *index,
                       uint32_t column)
{
    char name[ROWS_NAME_MAX];
    if (has_column(index, column)) return true;
    if (index->where.size == 0) return false;
    snprintf(name, sizeof name, "%.*s", SLICE_PRINTF(table->columns[column].name));
    return mp_map_get(index->where, name, &(struct slice){0});
}

/* Returns true if a first pass may still add rows to the index. A pass that has failed at the key
 * `except` does not count, because a write must be able to correct that row. */
static bool is_incomplete(const struct fsm *fsm, const struct sql_table *table,
                          const struct sql_index *index, struct slice except)
{
    if (!table->has_fills || !is_explicit(fsm) || !system_root_table(fsm, PART_FILLS)) return false;
    bool has_pass = false;
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!table->columns[i].is_filled || !depends_on(table, index, i)) continue;
        const struct pass pass = pass_of(fsm, (struct fill){table, i});
        if (has_failed_at(pass, except)) return false;
        has_pass |= is_first(pass);
    }
    return has_pass;
}

void fills_require_index(lua_State *L, const struct sql_table *table, const struct sql_index *index)
{
    if (is_incomplete(fsm_of(L), table, index, (struct slice){0}))
        rows_refuse_index(L, table, index);
}

/* Returns true if the write gives its row new values in a unique index, now or once it is filled.
 */
static bool claims_values(lua_State *L, const struct write *write, const struct sql_index *index)
{
    const struct sql_table *table = write->table;
    bool is_changed = false, awaits_pass = false;
    budget_charge(L, table->column_count);
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!depends_on(table, index, i)) continue;
        if (write->old.size > 0 && lacks_value(table, write->values, i) &&
            is_ahead(pass_of(fsm_of(L), (struct fill){table, i}), write->key))
            awaits_pass = true;
        else if (write->values[i].type == MP_NIL && has_column(index, i))
            return false;
        is_changed |= !is_same(L, &table->columns[i], write->values[i], write->old_values[i]);
    }
    return is_changed && (awaits_pass || index_has_row(table, index, write->values));
}

/* Returns the row as its columns store it, with their defaults, and makes the values borrow from
 * it. The stack keeps the row. */
static struct slice push_row(lua_State *L, const struct sql_table *table, struct mp_item *values)
{
    struct buffer *bytes = &fsm_of(L)->sql->temporary[0];
    buffer_clear(bytes);
    mp_write_u64(bytes, 0); /* `_index` */
    mp_write_u64(bytes, 0); /* `_number` */
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (lacks_value(table, values, i))
            mp_write_nil(bytes);
        else
            rows_write_value(L, bytes, 0, &table->columns[i], values[i]);
    }
    const struct slice row = push_copy(L, buffer_slice(bytes));
    row_values(table, row, values);
    return row;
}

/* A new unique value may belong to a row that the pass has not reached. The operator's own writes
 * do not wait, because they may be what the pass needs. It lists the duplicates that they cause. */
static void check_claims(lua_State *L, struct write *write)
{
    const struct fsm *fsm = fsm_of(L);
    if (fsm->purpose != FSM_ORDINARY || slice_is(fsm->call->name, FSM_EXEC_NAME)) return;
    for (uint32_t i = 0; i < write->table->named_count; i++) {
        const struct sql_index *index = &write->table->named[i];
        if (!index->unique || !is_incomplete(fsm, write->table, index, write->key)) continue;
        luaL_checkstack(L, LUA_MINSTACK, NULL);
        push_row(L, write->table, write->values); /* A `where` compares stored values. */
        if (claims_values(L, write, index)) rows_refuse_index(L, write->table, index);
    }
}

/* The functions may overwrite the buffers from which the caller has borrowed. */
void fills_complete(lua_State *L, const struct sql_table *table, struct mp_item *values,
                    const bool *is_set, struct slice *old)
{
    struct fsm *fsm = fsm_of(L);
    struct mp_item old_values[ROWS_COLUMNS_MAX];
    struct write write = {table, .values = values, .old_values = old_values, .is_set = is_set};
    write.row = push_row(L, table, values);
    write.old = *old = push_copy(L, *old);
    if (!is_explicit(fsm)) {
        follow_inputs(L, table, values, is_set, write.row, write.old);
        return;
    }
    if (is_set && write.old.size == 0) write.old = push_copy(L, rows_read_row_of(L, table, values));
    for (uint32_t i = 0; i < table->column_count; i++)
        old_values[i] = (struct mp_item){.type = MP_NIL};
    if (write.old.size > 0) row_values(table, write.old, old_values);
    struct fill fill = {table, 0};
    key_of_row(&fsm->sql->temporary[0], table, write.row);
    write.key = push_copy(L, without_name(&fsm->sql->temporary[0], fill));
    for (; fill.column < table->column_count; fill.column++) {
        if (!column_of(fill)->is_filled) continue;
        if (!column_of(fill)->is_computed)
            write_filled(L, &write, fill);
        else if (fsm->purpose == FSM_IMPORT)
            compute_imported(L, &write, fill);
        else
            write_computed(L, &write, fill);
    }
    check_claims(L, &write);
}

/* ---- batches ---- */

struct batch {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    struct fill fill;
    uint64_t count, count_max; /* of the rows that it has passed */
    bool may_skip, is_in_row, has_ended;
    /* While it is in a row, `low` is the key of that row. */
    struct buffer low, high, gap, skipped, row;
};

/* Writes the row again if the function at `function` gives it a first or another value. */
static void fill_row(lua_State *L, struct batch *batch, int function)
{
    struct fsm *fsm = fsm_of(L);
    const struct sql_table *table = batch->fill.table;
    const struct slice row = buffer_slice(&batch->row);
    struct mp_reader reader = mp_reader_of(row);
    struct mp_item stored;
    for (uint32_t i = 0; i < 2 + batch->fill.column; i++)
        mp_skip(&reader, NULL);
    const struct slice before = slice_of(row.data, (size_t)(reader.at - row.data));
    mp_read(&reader, &stored);
    if (stored.type != MP_NIL && !column_of(batch->fill)->is_computed) return;
    const struct mp_item value = compute(L, batch->fill, row, function);
    if (value.type == MP_NIL && batch->gap.size == 0)
        key_set(&batch->gap, buffer_slice(&batch->low));
    if (is_same(L, column_of(batch->fill), value, stored)) return;
    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    const size_t start = out->size;
    change_begin_row(out, ROWS_PUT, table->name, table->column_count);
    if (is_explicit(fsm))
        buffer_append_slice(out, before);
    else
        rows_copy_without_dependents(out, table, before, batch->fill.column);
    rows_write_value(L, out, start, column_of(batch->fill), value);
    buffer_append_slice(out, mp_rest(&reader));
    if (out->size - start > ROW_BYTES_MAX) {
        out->size = start;
        luaL_error(L, TOO_LARGE, lua_tostring(L, 1));
    }
    if (table->has_rules) rows_check_put(L, table, start, row);
}

enum { TABLE_NAME = 1, FUNCTION, MODEL }; /* the Lua stack of a batch */

static int fill_row_protected(lua_State *L)
{
    fill_row(L, lua_touserdata(L, MODEL + 1), FUNCTION);
    return 0;
}

static void fill_or_skip_row(lua_State *L, struct batch *batch)
{
    lua_pushcfunction(L, fill_row_protected);
    for (int i = TABLE_NAME; i <= MODEL; i++)
        lua_pushvalue(L, i);
    lua_pushlightuserdata(L, batch);
    const int status = lua_pcall(L, MODEL + 1, 0, 0);
    budget_rethrow(L, status);
    if (status != LUA_OK && batch->skipped.size == 0)
        key_set(&batch->skipped, buffer_slice(&batch->low));
}

static struct slice scan(lua_State *L, struct batch *batch, struct row_page *page, bool reverse)
{
    const struct key_range range = {buffer_slice(&batch->low), buffer_slice(&batch->high)};
    budget_of(L)->steps_left = INT32_MAX;
    return rows_scan(L, batch->fill.table, NULL, range, page, reverse);
}

static size_t bytes_used(const struct fsm *fsm)
{
    return fsm->rows->record.bytes.size + fsm->rows->overlay.changes.size;
}

/* Each row has the steps of a command, so the size of a batch does not depend on steps. */
static int run_batch(lua_State *L)
{
    struct batch *batch = lua_touserdata(L, 1);
    struct fsm *fsm = fsm_of(L);
    const struct sql_table *table = batch->fill.table;
    const struct pass pass = pass_of(fsm, batch->fill);
    struct row_page page = {.size = PAGE_ROWS};
    lua_settop(L, 0);
    value_push_text(L, table->name);
    push_function(L, batch->fill);
    push_model(L, batch->fill);
    with_name(&batch->low, batch->fill, pass.low);
    with_name(&batch->high, batch->fill, pass.high);
    if (pass.high.size == 0) { /* Otherwise the pass might never catch up with new rows. */
        buffer_append_byte(&batch->high, KEY_ABOVE);
        const struct slice last = scan(L, batch, &(struct row_page){.size = 2}, true);
        if (last.size > 0) key_of_row(&batch->high, table, last);
        if (last.size > 0) buffer_append_byte(&batch->high, KEY_ABOVE);
    }
    for (size_t bytes = 0; batch->count < batch->count_max && bytes < BATCH_BYTES; batch->count++) {
        const struct slice row = scan(L, batch, &page, false);
        batch->has_ended = row.size == 0;
        if (batch->has_ended) break;
        const size_t used = bytes_used(fsm); /* A value or a parent may be large. */
        key_set(&batch->row, row);
        key_of_row(&batch->low, table, row);
        fsm->budget.steps_left = (int64_t)fsm->budget.steps_max;
        batch->is_in_row = true;
        if (batch->may_skip)
            fill_or_skip_row(L, batch);
        else
            fill_row(L, batch, FUNCTION);
        budget_rethrow(L, LUA_OK);
        batch->is_in_row = false;
        lua_settop(L, MODEL);
        buffer_append_byte(&batch->low, KEY_ABOVE);
        bytes += batch->row.size + bytes_used(fsm) - used;
    }
    return 0;
}

/* Runs a batch in a transaction of its own. */
static enum error_code try_batch(struct fsm *fsm, struct batch *batch, uint64_t count_max)
{
    batch->count = 0;
    batch->count_max = count_max;
    batch->is_in_row = batch->has_ended = false;
    buffer_clear(&batch->gap);
    buffer_clear(&batch->skipped);
    random_init(&fsm->random, fsm->entry.seed);
    state_begin(fsm->state);
    const enum error_code code = fsm_run(fsm, run_batch, &batch->call, FSM_IDLE);
    fsm_end_transaction(fsm, code == ERROR_OK);
    return code;
}

/* `failed_key` and `error` are empty unless the row after the batch has failed. */
static void save_batch(struct fsm *fsm, const struct batch *batch, struct slice failed_key,
                       struct slice error)
{
    struct pass pass = pass_of(fsm, batch->fill);
    const bool has_failed = failed_key.size > 0;
    pass.stage = has_failed ? FAILED : batch->has_ended ? ENDED : RUNNING;
    pass.touched = fsm_index(fsm);
    pass.checked += batch->count;
    pass.failures = has_failed + (slice_equal(failed_key, pass.low) ? pass.failures : 0);
    pass.failed_ms = has_failed ? system_root_stored_ms(fsm, fsm->entry.time_ms) : 0;
    pass.rows_hash = rows_hash(fsm);
    pass.low = has_failed ? failed_key : without_name(&batch->low, batch->fill);
    pass.high = without_name(&batch->high, batch->fill);
    if (pass.gap.size == 0) pass.gap = without_name(&batch->gap, batch->fill);
    pass.error = error;
    const struct slice skipped = without_name(&batch->skipped, batch->fill);
    if (skipped.size > 0 && (pass.skipped.size == 0 || slice_compare(skipped, pass.skipped) < 0))
        pass.skipped = skipped;
    if (pass.stage == ENDED && pass.skipped.size > 0 && !pass.has_returned) {
        pass.stage = RUNNING;
        pass.low = pass.skipped;
        pass.has_returned = true;
    }
    state_begin(fsm->state);
    if (pass.stage == ENDED) /* Live queries may be waiting for an index. */
        state_readers_touch(fsm->state, state_system_root(fsm->state),
                            state_key_integer(PART_BUILDS));
    save(fsm, batch->fill, pass);
    state_commit(fsm->state);
}

/* Some errors cannot be caught. So a batch that has failed is run again, up to that row. */
static enum error_code take_step(struct fsm *fsm, struct fill fill,
                                 const struct machine_entry *entry, bool may_skip)
{
    const struct machine_entry last = fsm->entry; /* Queries must see what snapshots keep. */
    struct batch batch = {.call = {.fsm = fsm}, .fill = fill, .may_skip = may_skip};
    struct buffer failed_key = {0}, message = {0};
    struct slice error = {0};
    assert(!rows_are_pending(fsm));
    fsm->entry = *entry;
    budget_begin_work(&fsm->budget);
    enum error_code code = try_batch(fsm, &batch, BATCH_ROWS);
    while (code == ERROR_COMMAND_FAILED && batch.is_in_row) {
        char text[FSM_MESSAGE_MAX];
        key_set(&failed_key, buffer_slice(&batch.low));
        buffer_clear(&message);
        fsm_write_portable(&message, slice_text(fsm_failure_text(fsm, text)));
        mp_read_string(&(struct mp_reader){message.data, message.data + message.size}, &error);
        code = try_batch(fsm, &batch, batch.count);
    }
    if (code == ERROR_OK) save_batch(fsm, &batch, without_name(&failed_key, fill), error);
    record_end_call(&fsm->rows->record, code == ERROR_TIMEOUT);
    fsm->entry = last;
    buffer_deinit(&failed_key);
    buffer_deinit(&message);
    buffer_deinit(&batch.low);
    buffer_deinit(&batch.high);
    buffer_deinit(&batch.gap);
    buffer_deinit(&batch.skipped);
    buffer_deinit(&batch.row);
    return code;
}

/* ---- deploys ---- */

/* Returns the same column in another schema. The table of the result is null if it has none. */
static struct fill match(const struct buffer *own, struct fill fill, const struct buffer *other)
{
    const struct sql_table *table = rows_match_table(own, fill.table, other);
    const uint32_t column = table ? rows_match_column(fill.table, fill.column, table) : 0;
    return (struct fill){table && column < table->column_count ? table : NULL, column};
}

/* Removing the `fill` together with its input would lose the same values, so it does not help. A
 * rollback keeps the input as a dormant column, and its app has worked without those values. */
static enum error_code admit(const struct fsm *fsm, struct fill old, struct error *error)
{
    const struct fill next = match(fsm->old_tables, old, &fsm->app->tables);
    const struct pass pass = pass_of(fsm, old);
    char name[NAME_LENGTH];
    if (!next.table || !is_declared(next.table, next.column)) return ERROR_OK;
    const bool is_computed = column_of(old)->is_computed;
    const bool becomes_required = column_of(old)->optional && !column_of(next)->optional;
    if (is_computed && pass.stage != ENDED && (becomes_required || !column_of(next)->is_computed))
        return error_set(error, ERROR_SCRIPT,
                         "the computed column %s cannot become ordinary or required until all its "
                         "rows are current: `moonclave health` shows the progress",
                         name_of(old, name));
    if (pass.may_have_gaps && becomes_required)
        return error_set(error, ERROR_SCRIPT,
                         "the column %s cannot become required, because rows may have lost their "
                         "values before a rollback brought its fill back. To fill them, deploy "
                         "once without the fill, and then with it",
                         name_of(old, name));
    if (pass.stage != ENDED && becomes_required)
        return error_set(error, ERROR_SCRIPT,
                         "the column %s cannot become required before its fill has finished: "
                         "`moonclave health` shows the progress",
                         name_of(old, name));
    const bool needs_inputs = pass.stage != ENDED && !is_computed && !fsm->entry.is_rollback;
    for (uint32_t i = 0; needs_inputs && i < old.table->column_count; i++) {
        if (is_input(old, i) &&
            !is_declared(next.table, rows_match_column(old.table, i, next.table)))
            return error_set(error, ERROR_SCRIPT,
                             "the fill of %s has not finished, and needs the column %.*s: keep "
                             "that column until `moonclave health` no longer lists the fill",
                             name_of(old, name), SLICE_PRINTF(old.table->columns[i].name));
    }
    if (pass.gap.size == 0 || !becomes_required) return ERROR_OK;
    struct buffer key = {0};
    describe_key(&key, old, pass.gap);
    error_set(
        error, ERROR_SCRIPT,
        is_computed
            ? "the column %s cannot become required, because rows have had no value, first %.*s. "
              "First deploy a function that always returns one"
            : "the column %s cannot become required, because its fill has left rows without a "
              "value, first %.*s. To fill them, deploy once without the fill, and then with one "
              "that always returns a value",
        name_of(old, name), SLICE_PRINTF(key));
    buffer_deinit(&key);
    return ERROR_SCRIPT;
}

static struct pass inherit(const struct fsm *fsm, struct fill fill)
{
    const struct fill old = match(&fsm->app->tables, fill, fsm->old_tables);
    const bool is_new_table = !rows_match_table(&fsm->app->tables, fill.table, fsm->old_tables);
    if (is_new_table) return (struct pass){.stage = ENDED};
    if (!old.table) return (struct pass){.stage = RUNNING};
    struct pass pass = pass_of(fsm, old);
    if (column_of(fill)->is_computed)
        return (struct pass){.stage = RUNNING,
                             .is_check = !old.table->is_dormant && !is_first(pass)};
    if (!column_of(old)->optional) return (struct pass){.stage = ENDED};
    if (!column_of(old)->is_filled) {
        const bool was_visible = !old.table->is_dormant && is_declared(old.table, old.column);
        if (!is_explicit(fsm) || !fsm->entry.is_rollback || !was_visible)
            return (struct pass){.stage = RUNNING};
        pass.may_have_gaps = true; /* A value that a command has cleared must not return. */
    }
    if (pass.stage != ENDED) pass.stage = RUNNING; /* The function may have been corrected. */
    return pass;
}

/* Keeps the cursor of an unfinished fill that the deploy removes, for a rollback. */
static void pause_pass(const struct fsm *fsm, struct fill old, struct state_table *passes)
{
    const struct fill next = match(fsm->old_tables, old, &fsm->app->tables);
    struct pass pass = pass_of(fsm, old);
    if (pass.stage == ENDED || !next.table || column_of(next)->is_filled) return;
    pass.stage = PAUSED;
    if (!next.table->is_dormant && is_declared(next.table, next.column))
        put(NULL, passes, next, pass);
}

/* Returns true if the deploy replaces `rule`, a unique index of the table `old`, by `index`, and
 * only the latter has the filled column. */
static bool replaces_rule(struct fill fill, const struct sql_index *index,
                          const struct sql_table *old, const struct sql_index *rule)
{
    const struct sql_index *kept = rows_match_index(old, rule, fill.table);
    if (!rule->unique || (kept && kept->unique)) return false;
    if (!index->unique || !has_column(index, fill.column)) return false;
    bool is_related = false;
    for (uint32_t i = 0; i < rule->column_count; i++) {
        const uint32_t column = rows_match_column(old, rule->columns[i], fill.table);
        if (column == fill.column) return false;
        is_related |= is_declared(fill.table, column) &&
                      (has_column(index, column) || is_input(fill, column));
    }
    return is_related;
}

static enum error_code reject_rule(const struct fsm *fsm, struct fill fill, struct slice index,
                                   struct slice rule, struct error *error)
{
    char name[NAME_LENGTH];
    const char *advice = fsm->entry.is_rollback
                             ? "in the previous app's files, deploy those with --keep-data instead "
                               "of rolling back"
                             : "beside the new one";
    return error_set(error, ERROR_SCRIPT,
                     "the index %.*s cannot reject all duplicates until the fill of %s has "
                     "finished: %s the unique index %.*s as it is %s, and remove it in a later "
                     "deploy",
                     SLICE_PRINTF(index), name_of(fill, name),
                     fsm->entry.is_rollback ? "declare" : "keep", SLICE_PRINTF(rule), advice);
}

/* Below LEVEL_EXPLICIT, a unique index ignores the rows that lack a value, so it cannot yet replace
 * another one. But if a rollback only continues a pass, its app has already run with those rows and
 * without the rule. */
static enum error_code admit_rules(const struct fsm *fsm, struct fill fill, struct error *error)
{
    const struct sql_table *old = rows_match_table(&fsm->app->tables, fill.table, fsm->old_tables);
    const struct fill was = match(&fsm->app->tables, fill, fsm->old_tables);
    if (inherit(fsm, fill).stage == ENDED || old->is_dormant) return ERROR_OK;
    if (fsm->entry.is_rollback && was.table && column_of(was)->is_filled) return ERROR_OK;
    for (uint32_t i = 0; i < fill.table->named_count; i++) {
        for (uint32_t k = 0; k < old->named_count; k++) {
            if (replaces_rule(fill, &fill.table->named[i], old, &old->named[k]))
                return reject_rule(fsm, fill, fill.table->named[i].name, old->named[k].name, error);
        }
    }
    return ERROR_OK;
}

enum error_code fills_follow_schema(struct fsm *fsm, struct error *error)
{
    assert(fsm->old_tables != NULL);
    for (struct fill old = {0}; next_fill(fsm->old_tables, &old);) {
        if (admit(fsm, old, error) != ERROR_OK) return ERROR_SCRIPT;
    }
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);) {
        if (!is_explicit(fsm) && admit_rules(fsm, fill, error) != ERROR_OK) return ERROR_SCRIPT;
    }
    struct state_table *passes = state_build(true);
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);)
        put(NULL, passes, fill, inherit(fsm, fill));
    for (struct fill old = {0}; is_explicit(fsm) && next_fill(fsm->old_tables, &old);)
        pause_pass(fsm, old, passes);
    if (state_count(passes) > 0) {
        system_root_extend(fsm, PART_FILLS);
        system_root_put(fsm, PART_FILLS, state_of_table(passes));
        return ERROR_OK;
    }
    state_discard(passes);
    if (system_root_table(fsm, PART_FILLS)) system_root_remove(fsm, PART_FILLS);
    return ERROR_OK;
}

/* ---- for the host ---- */

static bool may_be_repaired(const struct fsm *fsm, struct pass pass)
{
    return pass.stage == FAILED && pass.rows_hash != rows_hash(fsm);
}

/* The step goes to the indexes, which need only one after a deploy, or else to the fill that has
 * waited longest. An interrupted step is repeated, so it cannot do both. */
enum error_code fills_step(void *context, const struct machine_entry *entry,
                           const struct machine_verdict *verdict)
{
    struct fsm *fsm = context;
    if (verdict) {
        builds_take_verdict(fsm, verdict);
        return ERROR_OK;
    }
    struct fill chosen = {0};
    uint64_t oldest = UINT64_MAX;
    for (struct fill fill = {0}; !entry->no_growth && next_fill(&fsm->app->tables, &fill);) {
        const struct pass pass = pass_of(fsm, fill);
        if ((pass.stage != RUNNING && !may_be_repaired(fsm, pass)) || pass.touched >= oldest)
            continue;
        oldest = pass.touched;
        chosen = fill;
    }
    if (!chosen.table || builds_count(fsm).building > 0) return builds_step(context, entry);
    return take_step(fsm, chosen, entry,
                     column_of(chosen)->is_computed && !pass_of(fsm, chosen).has_returned);
}

enum error_code fsm_try_fill(struct fsm *fsm, const struct machine_entry *entry, struct slice name)
{
    const struct fill fill = find_fill(fsm, name);
    return fill.table && pass_of(fsm, fill).stage != ENDED ? take_step(fsm, fill, entry, false)
                                                           : ERROR_OK;
}

struct machine_fills fills_count(const struct fsm *fsm)
{
    const struct state_table *passes = system_root_table(fsm, PART_FILLS);
    struct machine_fills sum = {0};
    for (uint64_t i = 0; passes && i < state_count(passes); i++) {
        const struct pass pass = decode(state_get(passes, state_key_at(passes, i)).string);
        if (pass.stage == PAUSED) continue;
        sum.running += pass.stage == RUNNING;
        sum.failed += pass.stage == FAILED;
        sum.checked_rows += pass.checked;
        sum.may_be_repaired |= may_be_repaired(fsm, pass);
    }
    return sum;
}

void fsm_write_fills(const struct fsm *fsm, struct buffer *out)
{
    struct mp_map all = mp_map_begin(out);
    char name[NAME_LENGTH];
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);) {
        const struct pass pass = pass_of(fsm, fill);
        if (pass.stage == ENDED) continue;
        mp_write_text(mp_put_pair(&all), name_of(fill, name));
        struct mp_map map = mp_map_begin(out);
        mp_put_u64(&map, "checked_rows", pass.checked);
        if (column_of(fill)->is_computed)
            mp_put_text(&map, "computed", pass.is_check ? "again" : "first");
        if (pass.stage != FAILED) continue;
        struct buffer row = {0};
        describe_key(&row, fill, pass.low);
        mp_write_string(mp_put(&map, "error"), pass.error);
        mp_write_string(mp_put(&map, "row"), buffer_slice(&row));
        buffer_deinit(&row);
    }
}

/* ---- the table `fills` of failures.lua ---- */

/* () -> the id of its one failure, which is the number of the row, by the name of each fill; the id
 * is false if the fill has not failed */
static int list_failures(lua_State *L)
{
    char name[NAME_LENGTH];
    lua_newtable(L);
    for (struct fill fill = {0}; next_fill(&fsm_of(L)->app->tables, &fill);) {
        const struct pass pass = pass_of(fsm_of(L), fill);
        budget_charge(L, FSM_ITEM_STEPS);
        value_push_text(L, slice_text(name_of(fill, name)));
        if (pass.stage == FAILED)
            lua_pushinteger(L, (lua_Integer)pass.checked + 1);
        else
            lua_pushboolean(L, false);
        lua_rawset(L, -3);
    }
    return 1;
}

static struct pass check_failed(lua_State *L, struct fill *fill)
{
    *fill = find_fill(fsm_of(L), sandbox_check_text(L, 1));
    luaL_argcheck(L, fill->table && pass_of(fsm_of(L), *fill).stage == FAILED, 1,
                  "the name of a failed fill expected");
    return pass_of(fsm_of(L), *fill);
}

/* (name) -> count, time, message, the row's key */
static int describe_failure(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct fill fill;
    struct key_parts key;
    const struct pass pass = check_failed(L, &fill);
    lua_pushinteger(L, (lua_Integer)pass.failures);
    lua_pushinteger(L, (lua_Integer)system_root_replicated_ms(fsm, pass.failed_ms));
    value_push_text(L, pass.error);
    key_decode(with_name(&fsm->sql->temporary[0], fill, pass.low), &key);
    lua_newtable(L);
    for (unsigned i = 0; i < key.count; i++) {
        value_push_text(L, fill.table->columns[fill.table->key[i]].name);
        if (key.values[i].type == MP_INTEGER)
            lua_pushinteger(L, key.values[i].integer);
        else
            value_push_text(L, key.values[i].string);
        lua_rawset(L, -3);
    }
    return 4;
}

/* (name, whether to leave the row without a value) */
static int resume(lua_State *L)
{
    struct buffer *low = &fsm_of(L)->sql->temporary[0];
    struct fill fill;
    struct pass pass = check_failed(L, &fill);
    pass.stage = RUNNING;
    if (lua_toboolean(L, 2)) {
        if (pass.gap.size == 0) pass.gap = pass.low;
        key_set(low, pass.low);
        buffer_append_byte(low, KEY_ABOVE);
        pass.low = buffer_slice(low);
        pass.checked++;
        pass.failures = 0;
    }
    save(fsm_of(L), fill, pass);
    return 0;
}

const luaL_Reg fills_functions[] = {
    {"describe", describe_failure}, {"list", list_failures}, {"resume", resume}, {NULL, NULL}};
