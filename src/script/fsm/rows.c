/*
 * The app's SQL tables: fsm.sql, ctx.sql.put and ctx.sql.delete, and retention. The machine only
 * checks rows and lists their changes (host/sql/rows.h). It never reads a table, so no result
 * depends on SQLite or on a disk.
 *
 * The changes of a transaction are appended to those of its entry, and cut off again if it fails.
 * If it commits, they go into a hash in the system root (timers.c). So nodes that have written
 * other rows have different states.
 *
 * Retention needs no column and no index of its own. For each table with keep_ms the system root
 * has marks, time -> index: the rows up to that `_index` were written by that time. A mark is due
 * keep_ms later, and fires like a timer.
 */
#include "script/fsm/internal.h"

#include "base/hash.h"
#include "host/sql/rows.h"
#include "script/values.h"

#include <assert.h>
#include <math.h>

/* This is far below SQLite's own limit, even for a row with an index. */
#define ROW_BYTES_MAX (16 << 20)
/* An SQL table has about this many marks, so rows expire up to keep_ms / 1000 late. */
#define MARKS_MAX   1000
#define MARK_MS_MIN 100
#define KEPT_BYTES  65536 /* A larger buffer of changes is freed after its entry. */

/* ---- types: each function appends the value as its column stores it, or returns false ---- */

static bool write_boolean(struct buffer *out, struct mp_item value)
{
    if (value.type != MP_BOOLEAN) return false;
    mp_write_boolean(out, value.boolean);
    return true;
}

static bool write_bytes(struct buffer *out, struct mp_item value)
{
    if (value.type != MP_STRING) return false;
    mp_write_string(out, value.string);
    return true;
}

/* 10.0 counts as 10, as it does in arguments. */
static bool write_integer(struct buffer *out, struct mp_item value)
{
    lua_Integer whole;
    if (value.type == MP_INTEGER)
        whole = value.integer;
    else if (value.type != MP_FLOAT || floor(value.number) != value.number ||
             !lua_numbertointeger(value.number, &whole))
        return false;
    mp_write_integer(out, whole);
    return true;
}

/* SQLite would store NaN as NULL, and -0.0 as 0.0. JSON has no infinity. */
static bool write_number(struct buffer *out, struct mp_item value)
{
    const int64_t exact_max = INT64_C(1) << 53;
    bool is_exact =
        value.type == MP_INTEGER && value.integer >= -exact_max && value.integer <= exact_max;
    if (!is_exact && (value.type != MP_FLOAT || !isfinite(value.number))) return false;
    double number = is_exact ? (double)value.integer : value.number;
    mp_write_float(out, number == 0 ? 0.0 : number);
    return true;
}

/* The text functions of SQLite stop at a zero byte. */
static bool write_string(struct buffer *out, struct mp_item value)
{
    return value.type == MP_STRING && !memchr(value.string.data, 0, value.string.size) &&
           utf8_valid(value.string) && write_bytes(out, value);
}

static const struct type {
    const char *name, *wanted;
    bool (*write)(struct buffer *out, struct mp_item value);
} types[] = {
    {"boolean", "true or false", write_boolean},
    {"bytes", "a string", write_bytes},
    {"integer", "an integer", write_integer},
    {"number", "a finite number that a float holds exactly", write_number},
    {"string", "a string of UTF-8 without a zero byte", write_string},
};

/* ---- the declaration ---- */

/* An element of fsm->tables. Names are borrowed from fsm->sql. */
struct table {
    struct slice name;
    uint64_t keep_ms; /* 0: for ever */
    bool needs_mark;  /* The open transaction has put a row. */
    uint32_t column_count, key_count;
    struct column {
        struct slice name;
        const struct type *type;
        bool optional;
    } columns[ROWS_COLUMNS_MAX];
    uint16_t key[ROWS_COLUMNS_MAX]; /* positions in `columns` */
};

static size_t table_count(const struct fsm *fsm)
{
    return fsm->tables.size / sizeof(struct table);
}

static struct table *table_at(const struct fsm *fsm, size_t position)
{
    return (struct table *)(void *)fsm->tables.data + position;
}

static struct table *find_table(const struct fsm *fsm, struct slice name)
{
    for (size_t i = 0; i < table_count(fsm); i++) {
        if (slice_equal(table_at(fsm, i)->name, name)) return table_at(fsm, i);
    }
    return NULL;
}

/* Returns column_count if there is no such column. */
static uint32_t find_column(const struct table *table, struct slice name)
{
    uint32_t position = 0;
    while (position < table->column_count && !slice_equal(table->columns[position].name, name))
        position++;
    return position;
}

static void add_table(struct fsm *fsm, struct slice name, struct slice declared)
{
    struct table table = {.name = name};
    struct mp_reader list;
    struct slice item, type;
    (void)mp_get_u64(declared, "keep_ms", &table.keep_ms);
    table.column_count = mp_get_array(declared, "columns", &list);
    assert(table.column_count <= ROWS_COLUMNS_MAX);
    for (uint32_t i = 0; i < table.column_count && mp_skip(&list, &item); i++) {
        struct column *column = &table.columns[i];
        *column = (struct column){.type = types, .optional = mp_is_true(item, "optional")};
        (void)mp_get_string(item, "name", &column->name), (void)mp_get_string(item, "type", &type);
        while (!slice_is(type, column->type->name))
            column->type++;
    }
    table.key_count = mp_get_array(declared, "key", &list);
    for (uint32_t i = 0; i < table.key_count && mp_read_string(&list, &item); i++)
        table.key[i] = (uint16_t)find_column(&table, item);
    buffer_append(&fsm->tables, &table, sizeof table);
}

struct slice fsm_schema(const struct fsm *fsm)
{
    struct slice schema;
    return mp_map_get(fsm_sql(fsm), "tables", &schema) ? schema : (struct slice){0};
}

void fsm_take_sql(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name, declared;
    uint32_t count;
    if (lua_getfield(L, module, "sql") == LUA_TNIL) return;
    fsm_encode_plain(L, lua_gettop(L), &fsm->sql);
    if (!fsm_convert("moonclave/schema.lua", "declare", &fsm->sql, &name))
        luaL_error(L, "%s", value_push_text(L, name));
    struct mp_reader tables = mp_reader_of(fsm_schema(fsm));
    mp_read_map(&tables, &count);
    while (mp_read_string(&tables, &name) && mp_skip(&tables, &declared))
        add_table(fsm, name, declared);
}

/* ---- the changes of an entry ---- */

/* Appends the head of a change that has `count` elements after its kind. */
static struct buffer *begin_change(struct fsm *fsm, uint64_t index, enum rows_change kind,
                                   uint32_t count)
{
    struct fsm_rows *rows = &fsm->rows;
    if (rows->index != index) {
        if (rows->changes.capacity > KEPT_BYTES) buffer_deinit(&rows->changes);
        buffer_clear(&rows->changes);
        *rows = (struct fsm_rows){.index = index, .changes = rows->changes};
    }
    mp_write_array(&rows->changes, 1 + count);
    mp_write_u64(&rows->changes, kind);
    return &rows->changes;
}

static struct slice machine_changes(void *context, uint64_t index)
{
    const struct fsm_rows *rows = &((const struct fsm *)context)->rows;
    return rows->index == index ? buffer_slice(&rows->changes) : (struct slice){0};
}

/* Returns the system root, and makes its parts for rows if they are missing. */
static struct state_table *prepare_root(struct fsm *fsm)
{
    timers_prepare(fsm);
    struct state_table *root = state_system_root(fsm->state);
    for (int64_t part = state_length(root) + 1; part <= PART_MARKS; part++) {
        state_put(fsm->state, root, state_key_integer(part),
                  part == PART_MARKS ? state_of_table(state_build(true)) : state_integer(0));
    }
    return root;
}

static void set_mark(struct fsm *fsm, const struct table *table)
{
    uint64_t gap_ms =
        table->keep_ms / MARKS_MAX > MARK_MS_MIN ? table->keep_ms / MARKS_MAX : MARK_MS_MIN;
    uint64_t time_ms = (timers_stored_ms(fsm, fsm->entry.time_ms) + gap_ms - 1) / gap_ms * gap_ms;
    struct state_table *marks =
        state_make_table(fsm->state, timers_part(fsm, PART_MARKS), state_key_string(table->name));
    state_put(fsm->state, marks, state_key_integer((int64_t)time_ms),
              state_integer((int64_t)(fsm->entry.index + fsm->entry.fence_offset)));
}

/* The hash and the marks are written after the state's size was checked, so a full state does not
 * stop rows. */
void rows_end(struct fsm *fsm, bool commits)
{
    struct fsm_rows *rows = &fsm->rows;
    if (commits) {
        struct state_table *root = prepare_root(fsm);
        uint64_t hash = (uint64_t)state_get(root, state_key_integer(PART_ROWS_HASH)).integer;
        hash = hash_seeded(rows->changes.data + rows->committed_size,
                           rows->changes.size - rows->committed_size, hash);
        state_put(fsm->state, root, state_key_integer(PART_ROWS_HASH),
                  state_integer((int64_t)hash));
        rows->committed_size = rows->changes.size;
        rows->committed_puts += rows->puts;
    }
    for (size_t i = 0; i < table_count(fsm); i++) {
        struct table *table = table_at(fsm, i);
        if (commits && table->needs_mark && table->keep_ms > 0) set_mark(fsm, table);
        table->needs_mark = false;
    }
    rows->changes.size = rows->committed_size;
    rows->puts = 0;
}

/* ---- another schema ---- */

static void write_schema(struct buffer *out, struct fsm *fsm)
{
    mp_write_raw(out, table_count(fsm) > 0 ? fsm_schema(fsm) : slice_text("\x80"));
}

bool rows_schema_differs(struct fsm *fsm, struct fsm *next)
{
    return !slice_equal(fsm_schema(fsm), fsm_schema(next));
}

enum error_code rows_admit_schema(struct fsm *fsm, struct fsm *next, struct error *error)
{
    struct buffer change = {0};
    struct slice why;
    mp_write_array(&change, 3);
    write_schema(&change, fsm);
    write_schema(&change, next);
    mp_write_boolean(&change, next->entry.may_drop);
    enum error_code code = ERROR_OK;
    if (!fsm_convert("moonclave/schema.lua", "admit", &change, &why))
        code = error_set(error, ERROR_SCRIPT, "%.*s", SLICE_PRINTF(why));
    buffer_deinit(&change);
    return code;
}

/* Rows that have no mark, because their table had no keep_ms, count as written now. */
void rows_change_schema(struct fsm *fsm, const struct fsm *before)
{
    write_schema(begin_change(fsm, fsm->entry.index, ROWS_SCHEMA, 1), fsm);
    for (size_t i = 0; i < table_count(fsm); i++)
        table_at(fsm, i)->needs_mark = true;
    for (size_t i = 0; before && i < table_count(before); i++) {
        const struct table *was = table_at(before, i), *table = find_table(fsm, was->name);
        if (was->keep_ms > 0 && (!table || table->keep_ms == 0))
            state_put(fsm->state, timers_part(fsm, PART_MARKS), state_key_string(was->name),
                      state_nil());
    }
}

/* This change is not hashed, because the state must remain the backup's. */
void rows_declare(struct fsm *fsm)
{
    if (table_count(fsm) == 0) return;
    /* This drops the rows that the timers of the replaced state have written in this entry. */
    fsm->rows.index = 0;
    write_schema(begin_change(fsm, fsm->entry.index, ROWS_SCHEMA, 1), fsm);
    fsm->rows.committed_size = fsm->rows.changes.size;
}

/* ---- retention ---- */

static struct state_table *marks_of(const struct fsm *fsm, const struct table *table)
{
    /* null: the state is still being restored */
    const struct state_table *all = timers_part(fsm, PART_MARKS);
    return all ? state_get_table(all, state_key_string(table->name)) : NULL;
}

/* Returns the time at which the first mark is due, and its table; or MACHINE_NEVER. */
static uint64_t first_due(const struct fsm *fsm, const struct table **first)
{
    uint64_t first_ms = MACHINE_NEVER;
    for (size_t i = 0; i < table_count(fsm); i++) {
        const struct table *table = table_at(fsm, i);
        const struct state_table *marks = table->keep_ms > 0 ? marks_of(fsm, table) : NULL;
        if (!marks || state_count(marks) == 0) continue;
        uint64_t due_ms =
            timers_shown_ms(fsm, (uint64_t)state_key_at(marks, 0).integer + table->keep_ms);
        if (due_ms >= first_ms) continue;
        first_ms = due_ms;
        *first = table;
    }
    return first_ms;
}

uint64_t rows_due_ms(const struct fsm *fsm)
{
    const struct table *table;
    return first_due(fsm, &table);
}

void rows_expire(struct fsm *fsm, uint64_t index, struct machine_timer *timer)
{
    const struct table *table = NULL;
    uint64_t due_ms = first_due(fsm, &table);
    assert(table);
    *timer = (struct machine_timer){.due_ms = due_ms, .command = table->name};
    struct state_table *marks = marks_of(fsm, table);
    struct state_key mark = state_key_at(marks, 0);
    struct buffer *out = begin_change(fsm, index, ROWS_EXPIRE, 2);
    mp_write_string(out, table->name);
    mp_write_integer(out, state_get(marks, mark).integer);
    state_begin(fsm->state);
    state_put(fsm->state, marks, mark, state_nil());
    fsm_end_transaction(fsm, true);
}

/* ---- ctx.sql ---- */

static struct table *check_table(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    if (fsm->mode == FSM_QUERY) sandbox_raise(L, "a query cannot write rows: use a command");
    luaL_argexpected(L, lua_type(L, 1) == LUA_TSTRING, 1, "the name of a table");
    struct table *table = find_table(fsm, value_text(L, 1));
    if (table)
        budget_charge(L, FSM_ITEM_STEPS * (1 + table->column_count));
    else
        luaL_error(L, "fsm.sql.tables has no table '%s'", lua_tostring(L, 1));
    return table;
}

/* Appends an argument to fsm->scratch. It must be a table with names as its keys. */
static void encode_argument(lua_State *L, int at)
{
    struct buffer *scratch = &fsm_of(L)->scratch;
    luaL_argexpected(L, lua_istable(L, at) || sandbox_is_handle(L, at), at, "table");
    fsm_encode_charged(L, at, scratch);
    if (scratch->size > ROW_BYTES_MAX)
        luaL_error(L, "%s: a row has at most 16 MiB", lua_tostring(L, 1));
}

/* Reads the next table of `reader`. Returns the number of its fields, each of which read_field must
 * read. */
static uint32_t open_fields(lua_State *L, int at, struct mp_reader *reader)
{
    struct mp_item head;
    mp_read(reader, &head);
    luaL_argcheck(L, head.type == MP_MAP || head.count == 0, at,
                  "a table of names and values expected, got a list");
    return head.count;
}

/* Fields come in sorted order, so every node meets the same mistake first. */
static struct slice read_field(lua_State *L, int at, struct mp_reader *reader,
                               struct mp_item *value)
{
    struct slice name, bytes;
    luaL_argcheck(L, mp_read_string(reader, &name), at,
                  "a table of names and values expected, got an integer key");
    mp_skip(reader, &bytes);
    mp_read(&(struct mp_reader){bytes.data, bytes.data + bytes.size}, value);
    return name;
}

/* Reads a value for each column of the table from argument 2. null is the same as a missing
 * value. */
static void read_columns(lua_State *L, const struct table *table, struct mp_reader *reader,
                         struct mp_item *values)
{
    for (uint32_t i = 0; i < table->column_count; i++)
        values[i].type = MP_NIL;
    for (uint32_t left = open_fields(L, 2, reader); left > 0; left--) {
        struct mp_item value;
        struct slice name = read_field(L, 2, reader, &value);
        uint32_t position = find_column(table, name);
        if (position == table->column_count)
            luaL_error(L, "%s has no column '%s'", lua_tostring(L, 1),
                       value_push_text(L, utf8_for_message(name, ROWS_NAME_MAX)));
        values[position] = value;
    }
}

static const char *push_description(lua_State *L, struct mp_item value)
{
    switch (value.type) {
    case MP_BOOLEAN: return value.boolean ? "true" : "false";
    case MP_INTEGER: return lua_pushfstring(L, "%I", (lua_Integer)value.integer);
    case MP_FLOAT: return isnan(value.number) ? "NaN" : lua_pushfstring(L, "%f", value.number);
    case MP_STRING:
        return utf8_valid(value.string) && !memchr(value.string.data, 0, value.string.size)
                   ? "a string"
                   : "a binary string";
    default: return value.type == MP_NIL ? "missing" : "a table";
    }
}

/* Appends a value to the change that began at the offset `start`. A script may catch the error, so
 * the change is removed first. */
static void write_value(lua_State *L, size_t start, const struct column *column,
                        struct mp_item value, bool optional)
{
    struct buffer *out = &fsm_of(L)->rows.changes;
    if (value.type == MP_NIL && optional) {
        mp_write_nil(out);
    } else if (!column->type->write(out, value)) {
        out->size = start;
        luaL_error(L, "%s.%s must be %s, but it is %s", lua_tostring(L, 1),
                   value_push_text(L, column->name), column->type->wanted,
                   push_description(L, value));
    }
}

/* Returns the offset of the next change. */
static size_t next_offset(const struct fsm *fsm)
{
    return fsm->rows.index == fsm->entry.index ? fsm->rows.changes.size : 0;
}

/* Charges for the change that began at the offset `start`, which stays in memory until the entry is
 * applied. */
static int charge_change(lua_State *L, size_t start)
{
    budget_charge_bytes(L, fsm_of(L)->rows.changes.size - start);
    return 0;
}

static int write_row(lua_State *L, enum rows_change kind)
{
    struct fsm *fsm = fsm_of(L);
    struct table *table = check_table(L);
    struct mp_item values[ROWS_COLUMNS_MAX];
    buffer_clear(&fsm->scratch);
    encode_argument(L, 2);
    struct mp_reader reader = mp_reader_of(buffer_slice(&fsm->scratch));
    read_columns(L, table, &reader, values);

    const size_t start = next_offset(fsm);
    struct buffer *out = begin_change(fsm, fsm->entry.index, kind, 3 + table->column_count);
    mp_write_string(out, table->name);
    mp_write_u64(out, fsm->entry.index + fsm->entry.fence_offset);
    mp_write_u64(out, fsm->rows.committed_puts + fsm->rows.puts + 1);
    for (uint32_t i = 0; i < table->column_count; i++)
        write_value(L, start, &table->columns[i], values[i], table->columns[i].optional);
    fsm->rows.puts++;
    table->needs_mark = true;
    return charge_change(L, start);
}

int rows_put(lua_State *L)
{
    return write_row(L, ROWS_PUT);
}

int rows_add(lua_State *L)
{
    return write_row(L, ROWS_ADD);
}

/* Reads one end of a range. The infinity `open` means no limit, and becomes nil. */
static bool read_bound(struct mp_reader *reader, const char *name, double open,
                       struct mp_item *bound)
{
    struct slice key;
    if (!mp_read_string(reader, &key) || !slice_is(key, name) || !mp_read(reader, bound) ||
        bound->type == MP_NIL)
        return false;
    if (bound->type == MP_FLOAT && bound->number == open) bound->type = MP_NIL;
    return true;
}

/* Reads the argument 3, which is { column = "all" } or { column = { from =, to = } }. A value that
 * is nil by mistake must not delete more rows than intended. So both ends are required, and the
 * range names its column, which reveals a missing column of the key. */
static bool read_range(lua_State *L, struct mp_reader *reader, struct slice column,
                       struct mp_item bounds[2])
{
    struct slice name;
    struct mp_item range;
    if (open_fields(L, 3, reader) != 1 || !mp_read_string(reader, &name) ||
        !slice_equal(name, column) || !mp_read(reader, &range))
        return false;
    if (range.type == MP_STRING) return slice_is(range.string, "all");
    return range.type == MP_MAP && range.count == 2 &&
           read_bound(reader, "from", -HUGE_VAL, &bounds[0]) &&
           read_bound(reader, "to", HUGE_VAL, &bounds[1]);
}

/* Returns how many columns of the primary key have a value. A partial key needs a range. */
static uint32_t check_key(lua_State *L, const struct table *table, const struct mp_item *values,
                          bool has_range)
{
    const char *name = lua_tostring(L, 1);
    uint32_t count = 0, given = 0;
    while (count < table->key_count && values[table->key[count]].type != MP_NIL)
        count++;
    for (uint32_t i = 0; i < table->column_count; i++)
        given += values[i].type != MP_NIL;
    if (count == table->key_count) {
        if (given > count)
            luaL_error(L, "%s: rows are deleted by key: leave out the other columns", name);
        if (has_range) luaL_error(L, "%s: a whole key is one row: leave out the range", name);
    } else if (!has_range || given > count) {
        luaL_error(
            L, "%s.%s is missing: give the whole key, or its first columns and a range of the next",
            name, value_push_text(L, table->columns[table->key[count]].name));
    }
    return count;
}

int rows_delete(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    const struct table *table = check_table(L);
    const bool has_range = !lua_isnoneornil(L, 3);
    struct mp_item values[ROWS_COLUMNS_MAX], bounds[2] = {{.type = MP_NIL}, {.type = MP_NIL}};
    buffer_clear(&fsm->scratch);
    encode_argument(L, 2);
    if (has_range) encode_argument(L, 3);
    struct mp_reader reader = mp_reader_of(buffer_slice(&fsm->scratch));
    read_columns(L, table, &reader, values);
    uint32_t count = check_key(L, table, values, has_range);
    const struct column *next = &table->columns[table->key[has_range ? count : 0]];
    if (has_range && !read_range(L, &reader, next->name, bounds))
        luaL_error(L,
                   "%s.%s needs a value in the key, or a range under its name: \"all\", or both "
                   "`from` and `to`",
                   lua_tostring(L, 1), value_push_text(L, next->name));

    const size_t start = next_offset(fsm);
    mp_write_string(begin_change(fsm, fsm->entry.index, ROWS_DELETE, 3 + count), table->name);
    for (int i = 0; i < 2; i++)
        write_value(L, start, next, bounds[i], true);
    for (uint32_t i = 0; i < count; i++)
        write_value(L, start, &table->columns[table->key[i]], values[table->key[i]], false);
    return charge_change(L, start);
}

/* Each access makes a new table, so a script cannot change it for other commands. */
int rows_push_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {{"delete", rows_delete}, {"put", rows_put}, {NULL, NULL}};
    luaL_newlibtable(L, functions);
    luaL_setfuncs(L, functions, 0);
    return 1;
}

void fsm_machine_rows(struct machine *machine)
{
    machine->changes = machine_changes;
}
