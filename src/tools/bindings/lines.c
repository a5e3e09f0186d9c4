/*
 * moonclave.lines: examines the lines of an import, without turning each of them into Lua tables
 * (lua/moonclave/cli/import).
 *
 * A `line` is the canonical msgpack of a line. A *run* is a series of valid lines that differ only
 * in their row, or in their value and the last key of their path. The functions that scan a run
 * take a list of lines, the position of the first, and the most bytes that a line may have. They
 * stop before the first line that does not belong to the run, and do not say why. Their result
 * `ids` has a string for each line, which is equal for equal keys. `numbers` has those keys of all
 * the lines that are integers, or strings that begin with a digit.
 *
 *   from_json(text, at, size, tables) -> bytes, count, tagged, after
 *       Converts whole lines of JSON from a position on, until it has read `size` bytes. It stops
 *       before a line that is invalid, or has an integer of more than 64 bits. `bytes` has each
 *       line as a msgpack string, which is empty for a blank line. `tagged` is the set of the
 *       positions of the lines that may have tags. If `tables` is given, it also stops before
 *       a line for an SQL table in that set, if the line may have a tag or a rounded number.
 *   checker(schema) -> checker
 *       Takes a schema (replicated/rows/schema.h) with one table.
 *   checker:check(line) -> id
 *       Checks the row of a line as a node does. If it does not fit, returns nil, the name of a
 *       column, and a description of that column's values, or nil if there is no such column.
 *       For a document, the fourth result has the path of the fault in it, and the reason.
 *   checker:rule_keys(line) -> list
 *       Takes a line with a valid row. Returns its primary key (replicated/rows/keys.h), then the
 *       bound of its values in each unique index, and then the value of each column that has a
 *       reference. An element is false if that rule does not apply to the row.
 *   checker:scan_rows(lines, first, bytes_max) -> ids, numbers
 *       Scans a run of rows of the checker's table.
 *   scan_records(path, lines, first, bytes_max) -> ids, numbers, keys, shapes
 *       Scans a run of values without tags or expiries, for the table that holds the key at `path`.
 *       An id is the msgpack of a path. `keys` has the last key of each path, and `shapes` has the
 *       shape of each value (shape.lua).
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "replicated/codecs/json.h"
#include "replicated/codecs/document.h"
#include "replicated/rows/keys.h"

#include <float.h>

#define CHECKER "moonclave.lines.checker"

/* ---- parsing ---- */

static bool may_have_tags(struct slice json)
{
    static const char escaped[] = "\\u0024";
    if (memchr(json.data, '$', json.size)) return true;
    return memchr(json.data, '\\', json.size) &&
           memmem(json.data, json.size, escaped, sizeof escaped - 1);
}

/* A float keeps DBL_DIG digits, unless its exponent is near the lowest. */
static bool may_have_rounded(struct slice json)
{
    size_t digits = 0;
    for (size_t i = 0; i < json.size; i++) {
        const uint8_t byte = json.data[i];
        if (byte != '.') digits = byte >= '0' && byte <= '9' ? digits + 1 : 0;
        if (digits > DBL_DIG) return true;
        if (digits == 3 && i >= 4 && json.data[i - 3] == '-' && (json.data[i - 4] | 0x20) == 'e')
            return true;
    }
    return false;
}

/* `line` is the msgpack of `json`, and the set of tables is the argument 4. */
static bool may_change_document(lua_State *L, struct slice json, struct slice line)
{
    struct slice name;
    if (!lua_istable(L, 4) || !mp_get_string(line, "table", &name)) return false;
    push_slice(L, name);
    const bool has_documents = lua_rawget(L, 4) != LUA_TNIL;
    lua_pop(L, 1);
    return has_documents && (may_have_tags(json) || may_have_rounded(json));
}

static int from_json(lua_State *L)
{
    lua_settop(L, 4);
    const struct slice text = check_slice(L, 1);
    const size_t first = (size_t)luaL_checkinteger(L, 2) - 1,
                 size = (size_t)luaL_checkinteger(L, 3);
    luaL_argcheck(L, first <= text.size, 2, "out of range");

    struct buffer lines = {0}, line = {0};
    struct error error;
    lua_Integer count = 0;
    size_t at = first;
    lua_newtable(L);
    while (at - first < size) {
        const uint8_t *end = memchr(text.data + at, '\n', text.size - at);
        if (end == NULL) break;
        const struct slice json = slice_of(text.data + at, (size_t)(end - text.data) - at);

        bool rounded = false;
        buffer_clear(&line);
        const bool is_blank = strspn((const char *)json.data, " \t\v\f\r") == json.size;
        if (!is_blank &&
            (json_to_data_noting(json, &rounded, &line, &error) != ERROR_OK || rounded))
            break;
        if (!is_blank && may_change_document(L, json, buffer_slice(&line))) break;

        mp_write_string(&lines, buffer_slice(&line));
        at += json.size + 1;
        count++;
        if (!may_have_tags(json)) continue;
        lua_pushboolean(L, true);
        lua_rawseti(L, -2, count);
    }

    buffer_deinit(&line);
    push_buffer(L, &lines);
    lua_pushinteger(L, count);
    lua_pushvalue(L, -3);
    return 3 + push_u64(L, at + 1);
}

/* ---- runs ---- */

enum { LINES = 2, FIRST, BYTES_MAX, IDS, NUMBERS, KEYS, SHAPES }; /* the stack during a scan */

/* Pushes the empty results, up to the one at the stack index `last`. */
static void begin_scan(lua_State *L, int last)
{
    luaL_checktype(L, LINES, LUA_TTABLE);
    lua_settop(L, BYTES_MAX);
    while (lua_gettop(L) < last)
        lua_newtable(L);
}

/* Borrows the line at this position of a run, from 1. It has no bytes if it is missing or large. */
static struct mp_reader line_at(lua_State *L, lua_Integer position)
{
    struct slice line = {0};
    if (lua_rawgeti(L, LINES, luaL_checkinteger(L, FIRST) + position - 1) == LUA_TSTRING)
        line = check_slice(L, -1);
    lua_pop(L, 1);
    if ((lua_Integer)line.size > luaL_checkinteger(L, BYTES_MAX)) line.size = 0;
    return mp_reader_of(line);
}

static bool read_name(struct mp_reader *reader, struct slice wanted)
{
    struct slice name;
    return mp_read_string(reader, &name) && slice_equal(name, wanted);
}

/* Reads up to the first value of a line, which must have two fields. */
static bool open_line(struct mp_reader *line, const char *first_field)
{
    uint32_t count;
    return mp_read_map(line, &count) && count == 2 && read_name(line, slice_text(first_field));
}

/* Pushes a string or an integer, and false for any other value. */
static void push_key(lua_State *L, struct mp_item key)
{
    if (key.type == MP_STRING)
        push_slice(L, key.string);
    else if (key.type == MP_INTEGER)
        lua_pushinteger(L, key.integer);
    else
        lua_pushboolean(L, false);
}

static uint8_t first_byte(struct mp_item key)
{
    return key.type == MP_STRING && key.string.size > 0 ? key.string.data[0] : 0;
}

static void note_number(lua_State *L, struct mp_item key)
{
    if (key.type != MP_INTEGER && (first_byte(key) < '0' || first_byte(key) > '9')) return;
    push_key(L, key);
    lua_rawseti(L, NUMBERS, (lua_Integer)lua_rawlen(L, NUMBERS) + 1);
}

/* ---- rows ---- */

struct checker {
    struct buffer tables; /* borrows from the string in the user value */
    const struct sql_table *table;
    struct buffer row, key;
    struct mp_item values[ROWS_COLUMNS_MAX]; /* of the last valid row; they borrow from `row` */
    struct slice unfit;                      /* the column at fault in the last invalid row */
    struct error fault;                      /* has a code if that column's document is invalid */
};

static int new_checker(lua_State *L)
{
    struct checker *checker = new_object(L, CHECKER, sizeof *checker, 1);
    rows_parse_schema(push_encoded(L, 1), &checker->tables);
    lua_setiuservalue(L, -2, 1);
    checker->table = rows_table_at(&checker->tables, 0);
    luaL_argcheck(L, checker->table != NULL, 1, "the schema has no table");
    return 1;
}

static int free_checker(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    buffer_deinit(&checker->tables);
    buffer_deinit(&checker->row);
    buffer_deinit(&checker->key);
    return 0;
}

/* Replaces the values by those that the table would store. Returns false if one does not fit. */
static bool convert_values(struct checker *checker)
{
    const struct sql_table *table = checker->table;
    buffer_clear(&checker->row);
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct sql_column *column = &table->columns[i];
        const struct mp_item value = checker->values[i];
        checker->unfit = column->name;
        if (value.type == MP_NIL && (column->optional || column->is_filled))
            mp_write_nil(&checker->row);
        else if (value.type == MP_NIL && column->initial.size > 0)
            mp_write_raw(&checker->row, column->initial);
        else if (!column->type->write(&checker->row, value))
            return false;
    }

    struct mp_reader stored = mp_reader_of(buffer_slice(&checker->row));
    for (uint32_t i = 0; i < table->column_count; i++)
        mp_read(&stored, &checker->values[i]);
    return true;
}

/* No key or rule has a document, so an empty string stands for a valid one in checker.values. */
static bool read_document(struct checker *checker, uint32_t position, struct slice bytes)
{
    const struct sql_column *column = &checker->table->columns[position];
    checker->values[position] = (struct mp_item){.type = MP_STRING, .string = slice_text("")};
    checker->fault.code = document_check(column->json, bytes, &checker->fault);
    return checker->fault.code == ERROR_OK;
}

/* Reads a row into checker.values. Returns false if it does not fit the table. */
static bool read_row(struct checker *checker, struct mp_reader *reader)
{
    const struct sql_table *table = checker->table;
    struct mp_item head;
    checker->unfit = slice_text("");
    checker->fault.code = ERROR_OK;
    if (!mp_read(reader, &head)) return false;
    if (head.type != MP_MAP && (head.type != MP_ARRAY || head.count > 0)) return false;
    for (uint32_t i = 0; i < table->column_count; i++)
        checker->values[i].type = MP_NIL;
    while (head.count-- > 0) {
        struct slice bytes;
        if (!mp_read_string(reader, &checker->unfit) || !mp_skip(reader, &bytes)) return false;
        const uint32_t position = rows_find_column(table, checker->unfit);
        if (position == table->column_count) return false;
        struct mp_reader value = mp_reader_of(bytes);
        mp_read(&value, &checker->values[position]);
        const bool is_document =
            table->columns[position].json.size > 0 && checker->values[position].type != MP_NIL;
        if (is_document && !read_document(checker, position, bytes)) return false;
    }
    return convert_values(checker);
}

/* Like read_row, for the line in the argument 2. */
static bool read_argument(lua_State *L, struct checker *checker)
{
    struct slice row = {0};
    luaL_argcheck(L, mp_map_get(check_slice(L, 2), "row", &row), 2, "the line has no row");
    struct mp_reader reader = mp_reader_of(row);
    return read_row(checker, &reader);
}

static int push_primary_key(lua_State *L, struct checker *checker)
{
    key_begin(&checker->key, checker->table);
    for (uint32_t i = 0; i < checker->table->key_count; i++)
        key_append(&checker->key, checker->values[checker->table->key[i]]);
    return push_slice(L, buffer_slice(&checker->key));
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

static int check_row(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    const struct sql_table *table = checker->table;
    if (read_argument(L, checker)) return push_primary_key(L, checker);
    const uint32_t position = rows_find_column(table, checker->unfit);
    lua_pushnil(L);
    push_slice(L, checker->unfit);
    if (position == table->column_count) return 2;

    const struct sql_column *column = &table->columns[position];
    struct slice json = column->json;
    push_text(L, json.size == 0                     ? column->type->wanted
                 : slice_take_prefix(&json, "list") ? "a list"
                                                    : "a map");
    push_text(L, checker->fault.code != ERROR_OK ? checker->fault.text : NULL);
    return 4;
}

static int rule_keys(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    const struct sql_table *table = checker->table;
    luaL_argcheck(L, read_argument(L, checker), 2, "the row does not fit its table");

    lua_createtable(L, 1 + (int)table->named_count, 0);
    push_primary_key(L, checker);
    append_item(L);

    for (uint32_t i = 0; i < table->named_count; i++) {
        if (!table->named[i].unique) continue;
        push_unique_key(L, checker, &table->named[i]);
        append_item(L);
    }

    for (uint32_t i = 0; i < table->column_count; i++) {
        if (table->columns[i].references.size == 0) continue;
        push_key(L, checker->values[i]);
        append_item(L);
    }
    return 1;
}

static int scan_rows(lua_State *L)
{
    struct checker *checker = luaL_checkudata(L, 1, CHECKER);
    const struct sql_table *table = checker->table;
    begin_scan(L, NUMBERS);
    for (lua_Integer position = 1;; position++) {
        struct mp_reader line = line_at(L, position);
        if (!open_line(&line, "row") || !read_row(checker, &line) ||
            !read_name(&line, slice_text("table")) || !read_name(&line, table->name))
            return 2;
        push_primary_key(L, checker);
        lua_rawseti(L, IDS, position);
        for (uint32_t i = 0; i < table->key_count; i++)
            note_number(L, checker->values[table->key[i]]);
    }
}

/* ---- records of the state ---- */

/* Reads the rest of the value with this head, notes its keys, and pushes its shape. Returns false,
 * and leaves any values on the stack, if the value may have a tag, or is too deep for some level.
 */
static bool push_shape(lua_State *L, struct mp_reader *reader, struct mp_item head, int depth)
{
    const bool is_table = head.type == MP_MAP || head.type == MP_ARRAY;
    if (depth > VALUE_DEPTH_1_0 || !lua_checkstack(L, 3)) return false;

    lua_pushboolean(L, is_table);
    for (uint32_t i = 0; is_table && i < head.count; i++) {
        struct mp_item key = {.type = MP_INTEGER, .integer = i + 1}, inner;
        if (head.type == MP_MAP && (!mp_read(reader, &key) || first_byte(key) == '$')) return false;
        if (!mp_read(reader, &inner)) return false;
        note_number(L, key);

        if (inner.type != MP_MAP && inner.type != MP_ARRAY) continue;
        if (!lua_istable(L, -1)) {
            lua_pop(L, 1);
            lua_newtable(L);
        }
        push_key(L, key);
        if (!push_shape(L, reader, inner, depth + 1)) return false;
        lua_rawset(L, -3);
    }
    return true;
}

/* Reads the last key of a path, and sets *parent to the bytes before it. Returns false if there is
 * no valid last key. */
static bool split_path(struct slice path, struct slice *parent, struct mp_item *key)
{
    struct mp_reader keys = mp_reader_of(path);
    uint32_t depth;
    if (!mp_read_array(&keys, &depth)) return false;
    for (uint32_t i = 1; i < depth; i++)
        mp_skip(&keys, NULL);
    *parent = slice_of(path.data, (size_t)(keys.at - path.data));
    return mp_read(&keys, key) && (key->type == MP_STRING || key->type == MP_INTEGER);
}

/* Adds the line at this position to the results. Returns false if the run has ended before it. */
static bool scan_record(lua_State *L, struct slice wanted_parent, lua_Integer position)
{
    struct mp_reader line = line_at(L, position);
    struct slice path, parent;
    struct mp_item key, head;
    uint32_t keys;
    if (!open_line(&line, "path") || !mp_skip(&line, &path) || !split_path(path, &parent, &key) ||
        !slice_equal(parent, wanted_parent) || !read_name(&line, slice_text("value")) ||
        !mp_read_array((struct mp_reader[]){mp_reader_of(path)}, &keys) || !mp_read(&line, &head) ||
        !push_shape(L, &line, head, (int)keys + 1))
        return false;
    lua_rawseti(L, SHAPES, position);
    push_key(L, key);
    lua_rawseti(L, KEYS, position);
    push_slice(L, path);
    lua_rawseti(L, IDS, position);
    note_number(L, key);
    return true;
}

/* `numbers` may also get keys of the line that ends the run, from before its first tag. */
static int scan_records(lua_State *L)
{
    struct slice parent = {0};
    begin_scan(L, SHAPES);
    luaL_argexpected(L, split_path(push_encoded(L, 1), &parent, &(struct mp_item){0}), 1, "a path");
    lua_Integer position = 1;
    while (scan_record(L, parent, position))
        position++;
    lua_settop(L, SHAPES);
    return 4;
}

int luaopen_moonclave_lines(lua_State *L)
{
    static const luaL_Reg methods[] = {{"check", check_row},
                                       {"rule_keys", rule_keys},
                                       {"scan_rows", scan_rows},
                                       {"__gc", free_checker},
                                       {NULL, NULL}};
    static const luaL_Reg functions[] = {{"from_json", from_json},
                                         {"checker", new_checker},
                                         {"scan_records", scan_records},
                                         {NULL, NULL}};
    define_type(L, CHECKER, methods);
    luaL_newlib(L, functions);
    return 1;
}
