/* See checker.h. */
#include "tools/bindings/import/checker.h"

#include "replicated/codecs/document.h"
#include "replicated/rows/keys.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/import/key_set.h"
#include "tools/bindings/import/sorter.h"

#define CHECKER "moonclave.lines.checker"

#define WRITE_BYTES 48 /* the most that a write has besides names of the schema and values */
#define NAME_BYTES  2  /* the most that msgpack adds to a name */

#define SORTED_BYTES 65536 /* `sorted` returns about this much at once. */

struct checker {
    struct buffer tables; /* borrows from the string in the user value */
    const struct sql_table *table;
    bool shares_names;  /* The level lets one write have many rows. */
    size_t names_bytes; /* the most that a write has besides its values */
    struct buffer stored, key;
    struct sorter sorter;
    struct mp_item values[ROWS_COLUMNS_MAX]; /* of the last valid row; they borrow from `stored` */
    uint32_t unfit;                          /* the column at fault in the last invalid row */
    struct error fault;                      /* has a code if that column's document is invalid */
};

/* ---- rows ---- */

struct row {
    int64_t number;
    struct slice bytes;
    struct slice values; /* the end of `bytes` */
};

/* The arguments of a method: a checker, and the rows that it has not read yet. */
struct cursor {
    lua_State *L;
    struct checker *checker;
    const uint8_t *start;
    struct mp_reader rest;
    int64_t number; /* of the last row that next_values has read */
};

/* `at` is the position of the first row. */
static struct cursor open_rows(lua_State *L, lua_Integer at)
{
    const struct slice rows = check_slice(L, 2);
    luaL_argcheck(L, at >= 1 && (size_t)at - 1 <= rows.size, 3, "out of range");
    return (struct cursor){L, luaL_checkudata(L, 1, CHECKER), rows.data,
                           .rest = mp_reader_of(slice_from(rows, (size_t)at - 1))};
}

/* Returns false at the end. */
static bool next_row(struct cursor *cursor, struct row *row)
{
    if (mp_at_end(&cursor->rest)) return false;
    uint32_t count = 0;
    const bool is_whole = mp_skip(&cursor->rest, &row->bytes);
    struct mp_reader reader = mp_reader_of(is_whole ? row->bytes : (struct slice){0});
    luaL_argcheck(cursor->L,
                  mp_read_array(&reader, &count) &&
                      count == 1 + cursor->checker->table->column_count &&
                      mp_read_integer(&reader, &row->number),
                  2, "a row is malformed");
    row->values = mp_rest(&reader);
    return true;
}

static int push_position(const struct cursor *cursor)
{
    return push_u64(cursor->L, (uint64_t)(cursor->rest.at - cursor->start) + 1);
}

/* The columns are sorted by name, like the fields. */
bool row_from_fields(struct buffer *out, const struct sql_table *table, int64_t number,
                     struct mp_reader fields, struct slice *unknown)
{
    struct slice name = {0}, value = {0};
    uint32_t left;
    if (!mp_read_map(&fields, &left)) return false;
    const size_t size_before = out->size;
    mp_write_array(out, 1 + table->column_count);
    mp_write_integer(out, number);

    bool has_name = left > 0 && mp_read_string(&fields, &name);
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!has_name || !slice_equal(name, table->columns[i].name)) {
            mp_write_nil(out);
            continue;
        }
        mp_skip(&fields, &value);
        mp_write_raw(out, value);
        has_name = --left > 0 && mp_read_string(&fields, &name);
    }

    if (left == 0) return true;
    if (unknown != NULL) *unknown = name;
    out->size = size_before;
    return false;
}

void push_key(lua_State *L, struct mp_item key)
{
    if (key.type == MP_STRING)
        push_slice(L, key.string);
    else if (key.type == MP_INTEGER)
        lua_pushinteger(L, key.integer);
    else
        lua_pushboolean(L, false);
}

/* ---- checking ---- */

/* Appends the next value to checker.stored, as its column would store it. No key or rule has a
 * document, so nil stands for a valid one. */
static bool store_value(struct checker *checker, const struct sql_column *column,
                        struct mp_reader *values)
{
    struct mp_reader whole = *values;
    struct mp_item value = {.type = MP_NIL};
    mp_read(values, &value);
    if (column->json.size > 0 && value.type != MP_NIL) {
        struct slice document = {0};
        mp_skip(&whole, &document);
        *values = whole;
        mp_write_nil(&checker->stored);
        checker->fault.code = document_check(column->json, document, &checker->fault);
        return checker->fault.code == ERROR_OK;
    }

    if (value.type == MP_NIL && (column->optional || column->is_filled))
        mp_write_nil(&checker->stored);
    else if (value.type == MP_NIL && column->initial.size > 0)
        mp_write_raw(&checker->stored, column->initial);
    else
        return column->type->write(&checker->stored, value);
    return true;
}

/* Reads a row into checker.values. Returns false if it does not fit the table. */
static bool read_values(struct checker *checker, const struct row *row)
{
    const struct sql_table *table = checker->table;
    struct mp_reader given = mp_reader_of(row->values);
    buffer_clear(&checker->stored);
    checker->fault.code = ERROR_OK;
    for (checker->unfit = 0; checker->unfit < table->column_count; checker->unfit++) {
        if (!store_value(checker, &table->columns[checker->unfit], &given)) return false;
    }

    struct mp_reader stored = mp_reader_of(buffer_slice(&checker->stored));
    for (uint32_t i = 0; i < table->column_count; i++)
        mp_read(&stored, &checker->values[i]);
    return true;
}

static int push_unfit(lua_State *L, const struct checker *checker)
{
    const struct sql_column *column = &checker->table->columns[checker->unfit];
    struct slice json = column->json;
    lua_pushnil(L);
    push_slice(L, column->name);
    push_text(L, json.size == 0                     ? column->type->wanted
                 : slice_take_prefix(&json, "list") ? "a list"
                                                    : "a map");
    push_text(L, checker->fault.code != ERROR_OK ? checker->fault.text : NULL);
    return 4;
}

static int check(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    const int64_t number = luaL_checkinteger(L, 3);
    struct slice fields = {0}, unknown = slice_text("");
    luaL_argcheck(L, mp_map_get(check_slice(L, 2), "row", &fields), 2, "the line has no row");
    if (slice_is(fields, "\x90")) fields = slice_text("\x80"); /* [] is an empty table too. */

    struct buffer bytes = {0};
    const bool is_row =
        row_from_fields(&bytes, checker->table, number, mp_reader_of(fields), &unknown);
    push_buffer(L, &bytes);
    if (!is_row) {
        lua_pushnil(L);
        return 1 + push_slice(L, unknown);
    }
    lua_replace(L, 2);

    struct cursor cursor = open_rows(L, 1);
    struct row row;
    if (!next_row(&cursor, &row) || !read_values(checker, &row)) return push_unfit(L, checker);
    lua_settop(L, 2);
    return 1;
}

static void add_key(struct checker *checker, struct key_set *set, int64_t number)
{
    const struct sql_table *table = checker->table;
    buffer_clear(&checker->key);
    mp_write_map(&checker->key, 1);
    mp_write_string(&checker->key, table->name);
    mp_write_array(&checker->key, table->key_count);
    for (uint32_t i = 0; i < table->key_count; i++) {
        const struct mp_item value = checker->values[table->key[i]];
        table->columns[table->key[i]].type->write(&checker->key, value);
        key_set_note(set, value);
    }
    key_set_add(set, buffer_slice(&checker->key), number);
}

/* The rows that `scan` or `cut` has passed. */
struct span {
    lua_Integer count;
    int64_t first, last;
};

static void extend_span(struct span *span, const struct row *row)
{
    if (span->count++ == 0) span->first = row->number;
    span->last = row->number;
}

static int push_span(const struct cursor *cursor, struct span span)
{
    lua_pushinteger(cursor->L, span.count);
    push_position(cursor);
    lua_pushinteger(cursor->L, span.first);
    lua_pushinteger(cursor->L, span.last);
    return 4;
}

static int scan(lua_State *L)
{
    struct cursor cursor = open_rows(L, luaL_checkinteger(L, 3));
    struct checker *checker = cursor.checker;
    const lua_Integer bytes_max = luaL_checkinteger(L, 4);
    struct key_set *set = key_set_optional(L, 5);
    struct span span = {0};

    for (struct row row; next_row(&cursor, &row); extend_span(&span, &row)) {
        if ((lua_Integer)(checker->names_bytes + row.values.size) > bytes_max ||
            !read_values(checker, &row)) {
            cursor.rest.at = row.bytes.data;
            break;
        }
        if (set != NULL) add_key(checker, set, row.number);
    }
    return push_span(&cursor, span);
}

/* ---- parts of valid rows ---- */

static int cut(lua_State *L)
{
    struct cursor cursor = open_rows(L, luaL_checkinteger(L, 3));
    const lua_Integer count_max = luaL_checkinteger(L, 4), wanted = luaL_checkinteger(L, 5);
    struct span span = {0};
    size_t bytes = 0;

    for (struct row row;
         span.count < count_max && (lua_Integer)bytes < wanted && next_row(&cursor, &row);
         extend_span(&span, &row)) {
        if (span.count == 0 || !cursor.checker->shares_names) bytes += cursor.checker->names_bytes;
        bytes += row.bytes.size;
    }
    const int results = push_span(&cursor, span);
    return results + push_u64(L, bytes);
}

static int split(lua_State *L)
{
    struct cursor cursor = open_rows(L, 1);
    struct row row;
    lua_newtable(L);
    lua_newtable(L);
    for (lua_Integer position = 1; next_row(&cursor, &row); position++) {
        push_slice(L, row.bytes);
        lua_rawseti(L, -3, position);
        lua_pushinteger(L, row.number);
        lua_rawseti(L, -2, position);
    }
    return 2;
}

/* Reads the next row into checker.values. Returns false at the end. */
static bool next_values(struct cursor *cursor)
{
    struct row row;
    if (!next_row(cursor, &row)) return false;
    luaL_argcheck(cursor->L, read_values(cursor->checker, &row), 2, "a row does not fit its table");
    cursor->number = row.number;
    return true;
}

static int keys(lua_State *L)
{
    struct cursor cursor = open_rows(L, 1);
    const struct sql_table *table = cursor.checker->table;
    lua_newtable(L);
    while (next_values(&cursor)) {
        lua_createtable(L, 0, (int)table->key_count);
        for (uint32_t i = 0; i < table->key_count; i++) {
            push_slice(L, table->columns[table->key[i]].name);
            push_key(L, cursor.checker->values[table->key[i]]);
            lua_rawset(L, -3);
        }
        append_item(L);
    }
    return 1;
}

static struct slice primary_key(struct checker *checker)
{
    key_begin(&checker->key, checker->table);
    for (uint32_t i = 0; i < checker->table->key_count; i++)
        key_append(&checker->key, checker->values[checker->table->key[i]]);
    return buffer_slice(&checker->key);
}

static int push_unique_key(lua_State *L, struct checker *checker, const struct sql_index *index)
{
    if (!index_has_row(checker->table, index, checker->values)) return push_boolean(L, false);
    key_begin_index(&checker->key, checker->table, index);
    for (uint32_t i = 0; i < index->column_count; i++) {
        const struct mp_item value = checker->values[index->columns[i]];
        if (value.type == MP_NIL) return push_boolean(L, false);
        key_append_indexed(&checker->key, checker->table, index, i, value);
    }
    return push_slice(L, buffer_slice(&checker->key));
}

static int rule_keys(lua_State *L)
{
    struct cursor cursor = open_rows(L, 1);
    struct checker *checker = cursor.checker;
    const struct sql_table *table = checker->table;
    lua_Integer count = 0;
    lua_newtable(L);

    while (next_values(&cursor)) {
        lua_pushinteger(L, cursor.number);
        lua_rawseti(L, -2, ++count);
        push_slice(L, primary_key(checker));
        lua_rawseti(L, -2, ++count);
        for (uint32_t i = 0; i < table->named_count; i++) {
            if (!table->named[i].unique) continue;
            push_unique_key(L, checker, &table->named[i]);
            lua_rawseti(L, -2, ++count);
        }
        for (uint32_t i = 0; i < table->column_count; i++) {
            if (table->columns[i].references.size == 0) continue;
            push_key(L, checker->values[i]);
            lua_rawseti(L, -2, ++count);
        }
    }
    return 1;
}

/* ---- sorting ---- */

static int sort(lua_State *L)
{
    struct cursor cursor = open_rows(L, 1);
    struct checker *checker = cursor.checker;
    for (const uint8_t *at = cursor.rest.at; next_values(&cursor); at = cursor.rest.at)
        sorter_add(&checker->sorter,
                   slice_from(primary_key(checker), checker->table->name.size + 1),
                   slice_of(at, (size_t)(cursor.rest.at - at)));
    return 0;
}

static int sorted(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    int64_t position = luaL_checkinteger(L, 2);
    struct buffer *rows = &checker->stored, *numbers = &checker->key;
    buffer_clear(rows);
    buffer_clear(numbers);

    for (struct slice bytes;
         rows->size < SORTED_BYTES && (bytes = sorter_next(&checker->sorter)).size > 0;) {
        struct mp_reader row = mp_reader_of(bytes);
        uint32_t count = 0;
        int64_t number = 0;
        mp_read_array(&row, &count);
        mp_read_integer(&row, &number);
        buffer_append(numbers, &number, sizeof number);
        mp_write_array(rows, count);
        mp_write_integer(rows, position++);
        buffer_append_slice(rows, mp_rest(&row));
    }

    if (checker->sorter.failure != 0) return push_reason(L, strerror(checker->sorter.failure));
    if (rows->size == 0) sorter_deinit(&checker->sorter);
    push_slice(L, buffer_slice(rows));
    return 1 + push_slice(L, buffer_slice(numbers));
}

/* ---- writes ---- */

/* Sets `values` to the bytes of those that are not nil, and `names` to their columns. Returns how
 * many there are. */
static uint32_t list_values(const struct sql_table *table, const struct row *row,
                            struct slice *names, struct slice *values)
{
    struct mp_reader reader = mp_reader_of(row->values);
    uint32_t count = 0;
    for (uint32_t i = 0; i < table->column_count && mp_skip(&reader, &values[count]); i++) {
        if (!slice_is(values[count], "\xc0")) names[count++] = table->columns[i].name;
    }
    return count;
}

/* `fields` is a msgpack map of further fields, or has no bytes. */
static struct mp_map begin_write(struct buffer *out, struct slice fields)
{
    struct mp_map write = mp_map_begin(out);
    struct mp_reader reader = mp_reader_of(fields);
    struct slice name, value;
    mp_read_map(&reader, &(uint32_t){});
    while (mp_skip(&reader, &name) && mp_skip(&reader, &value)) {
        mp_write_raw(mp_put_pair(&write), name);
        mp_write_raw(out, value);
    }
    return write;
}

/* Appends {row, table}. */
static void write_line(struct buffer *out, const struct sql_table *table, const struct row *row,
                       struct slice fields)
{
    struct slice names[ROWS_COLUMNS_MAX], values[ROWS_COLUMNS_MAX];
    const uint32_t count = list_values(table, row, names, values);
    struct mp_map write = begin_write(out, fields);
    mp_write_map(mp_put(&write, "row"), count);
    for (uint32_t i = 0; i < count; i++) {
        mp_write_string(out, names[i]);
        mp_write_raw(out, values[i]);
    }
    mp_write_string(mp_put(&write, "table"), table->name);
}

/* Appends {columns, rows, table} for one row. It leaves out nil values, as `row` does, so that the
 * size of the largest row does not depend on the names of the other columns. */
static void write_alone(struct buffer *out, const struct sql_table *table, const struct row *row,
                        struct slice fields)
{
    struct slice names[ROWS_COLUMNS_MAX], values[ROWS_COLUMNS_MAX];
    const uint32_t count = list_values(table, row, names, values);
    struct mp_map write = begin_write(out, fields);
    mp_write_array(mp_put(&write, "columns"), count);
    for (uint32_t i = 0; i < count; i++)
        mp_write_string(out, names[i]);
    mp_write_array(mp_put(&write, "rows"), 1);
    mp_write_array(out, count);
    for (uint32_t i = 0; i < count; i++)
        mp_write_raw(out, values[i]);
    mp_write_string(mp_put(&write, "table"), table->name);
}

/* Appends {columns, rows, table} for `count` rows, which are in `lists` without their numbers. */
static void write_together(struct buffer *out, const struct sql_table *table, struct slice lists,
                           uint32_t count, struct slice fields)
{
    struct mp_map write = begin_write(out, fields);
    mp_write_array(mp_put(&write, "columns"), table->column_count);
    for (uint32_t i = 0; i < table->column_count; i++)
        mp_write_string(out, table->columns[i].name);
    mp_write_array(mp_put(&write, "rows"), count);
    buffer_append_slice(out, lists);
    mp_write_string(mp_put(&write, "table"), table->name);
}

static int writes(lua_State *L)
{
    struct cursor cursor = open_rows(L, 1);
    struct checker *checker = cursor.checker;
    const struct sql_table *table = checker->table;
    struct slice fields = {0};
    if (!lua_isnoneornil(L, 3)) fields = push_encoded(L, 3);
    struct buffer *out = &checker->key, *lists = &checker->stored;
    struct row row = {0};
    uint32_t count = 0;
    buffer_clear(out);
    buffer_clear(lists);

    for (; next_row(&cursor, &row); count++) {
        if (checker->shares_names) {
            mp_write_array(lists, table->column_count);
            buffer_append_slice(lists, row.values);
        } else {
            write_line(out, table, &row, fields);
        }
    }

    if (checker->shares_names && count == 1)
        write_alone(out, table, &row, fields);
    else if (checker->shares_names)
        write_together(out, table, buffer_slice(lists), count, fields);
    push_slice(L, buffer_slice(out));
    return 1 + push_u64(L, checker->shares_names ? 1 : count);
}

static int line(lua_State *L)
{
    struct cursor cursor = open_rows(L, luaL_checkinteger(L, 3));
    struct buffer bytes = {0};
    struct row row = {0};
    luaL_argcheck(L, next_row(&cursor, &row), 3, "out of range");
    write_line(&bytes, cursor.checker->table, &row, (struct slice){});
    push_buffer(L, &bytes);
    lua_pushinteger(L, row.number);
    return 2 + push_position(&cursor);
}

/* ---- the userdata ---- */

int checker_new(lua_State *L)
{
    const bool shares_names = luaL_optinteger(L, 2, level_newest()) >= LEVEL_1_2;
    struct checker *checker = new_object(L, CHECKER, sizeof *checker, 1);
    rows_parse_schema(push_encoded(L, 1), &checker->tables);
    lua_setiuservalue(L, -2, 1);
    const struct sql_table *table = checker->table = rows_table_at(&checker->tables, 0);
    if (table == NULL) return luaL_argerror(L, 1, "the schema has no table");

    checker->shares_names = shares_names;
    checker->names_bytes = WRITE_BYTES + table->name.size;
    for (uint32_t i = 0; i < table->column_count; i++)
        checker->names_bytes += NAME_BYTES + table->columns[i].name.size;
    return 1;
}

static int free_checker(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    buffer_deinit(&checker->tables);
    buffer_deinit(&checker->stored);
    buffer_deinit(&checker->key);
    sorter_deinit(&checker->sorter);
    return 0;
}

void checker_define(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"check", check}, {"line", line},     {"scan", scan},           {"cut", cut},
        {"split", split}, {"keys", keys},     {"rule_keys", rule_keys}, {"writes", writes},
        {"sort", sort},   {"sorted", sorted}, {"__gc", free_checker},   {NULL, NULL}};
    define_type(L, CHECKER, methods);
}

const struct sql_table *checker_table(lua_State *L, int at)
{
    return ((const struct checker *)luaL_checkudata(L, at, CHECKER))->table;
}
