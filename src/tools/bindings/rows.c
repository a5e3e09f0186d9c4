/*
 * moonclave.rows: the formats of src/replicated/rows, for the tools that replay or salvage SQL
 * tables.
 *
 * A `schema` is the decoded map of replicated/rows/schema.h, and `declared` is one of its tables. A
 * `row` has its values under the names of their columns. These four return the bytes of one change:
 *
 *   schema_change(bytes)                   takes a schema as msgpack
 *   put_change(name, declared, row)        `row` also has _index and _number
 *   delete_change(name, declared, row)     deletes the row that has the same key
 *   expired_change(name, index, number)    sets the position of the last expired row
 *   record_change(index, record)           stores the read record of an entry
 *
 *   decode_changes(schema, bytes) -> list
 *       Takes the changes of an entry, and the schema before them, which may be nil. Changes of the
 *       schema are not listed. Each element is one of these:
 *         { change = "put" or "add", table, row }     `row` lacks _index and _number
 *         { change = "delete", table, key, range }    `range` is { from, to }, or nil for one row
 *         { change = "expire", table, index }
 *   changed_keys(schema, bytes) -> list
 *       Like decode_changes, but each element is { table, low, high }: the change affects only the
 *       keys from `low` on and below `high`.
 *   key(name, values) -> bytes
 *       Encodes a key, or its first columns (replicated/rows/keys.h). It begins with the table's
 *       name.
 *   index_keys(schema, lookup, bytes) -> list
 *       Takes a lookup in an index, and rows from lookup_result. Returns the index key of each row,
 *       or "" if the index omits it.
 *   ABOVE                                  key .. ABOVE follows all keys that begin with `key`
 *   lookup_select(schema, lookup, filter) -> statement, arguments
 *       Returns the SELECT for a lookup (common/lookups.h), without a LIMIT. `filter` is nil, or a
 *       further condition in SQL.
 *   lookup_result(rows) -> bytes           encodes that SELECT's rows, which are lists of values
 *   split_rows(schema, lookup, rows) -> list, keys
 *       Like lookup_result, but encodes each row by itself. Also returns their primary keys.
 *   open(folder) -> file
 *       Reads the tables.db in a folder, whose WAL must exist. Nothing may write it, and no child
 *       process may use it, until file:close().
 *   file:look_up(lookup) -> bytes, has_more
 *       Answers a lookup as a node does, but at whatever index the file has. Raises { code,
 *       message }.
 *   is_well_formed(path) -> boolean        see tables_writer_is_well_formed
 *   RECORDS, PIECES                        the names of the SQL tables of read records
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "replicated/rows/changes.h"
#include "replicated/codecs/document.h"
#include "replicated/rows/keys.h"
#include "replicated/vm/values.h"
#include "node/tables/tables.h"

#define TABLES "moonclave.rows.tables"

/* ---- encoding changes ---- */

enum { NAME = 1, DECLARED, ROW }; /* the arguments of put_change and delete_change */

/* Pushes a list of the declaration, and returns its length. */
static uint32_t push_declared(lua_State *L, const char *list)
{
    lua_getfield(L, DECLARED, list);
    return (uint32_t)luaL_len(L, -1);
}

static void write_column(lua_State *L, struct buffer *out, const char *column)
{
    lua_getfield(L, ROW, column);
    value_encode(L, lua_gettop(L), out);
    lua_pop(L, 1);
}

static int put_change(lua_State *L)
{
    luaL_checktype(L, ROW, LUA_TTABLE);
    struct buffer *out = new_buffer(L);
    const uint32_t count = push_declared(L, "columns");
    change_begin_row(out, ROWS_PUT, check_slice(L, NAME), count);
    write_column(L, out, "_index");
    write_column(L, out, "_number");
    for (uint32_t i = 1; i <= count; i++) {
        lua_geti(L, -1, i);
        write_column(L, out, field_text(L, -1, "name"));
        lua_pop(L, 1);
    }
    return push_buffer(L, out);
}

static int delete_change(lua_State *L)
{
    luaL_checktype(L, ROW, LUA_TTABLE);
    struct buffer *out = new_buffer(L);
    const uint32_t count = push_declared(L, "key");
    change_begin_delete(out, check_slice(L, NAME), count);
    mp_write_nil(out); /* from */
    mp_write_nil(out); /* to */
    for (uint32_t i = 1; i <= count; i++) {
        lua_geti(L, -1, i);
        write_column(L, out, luaL_checkstring(L, -1));
        lua_pop(L, 1);
    }
    return push_buffer(L, out);
}

static int schema_change(lua_State *L)
{
    struct buffer out = {0};
    change_write_schema(&out, check_slice(L, 1));
    return push_buffer(L, &out);
}

static int expired_change(lua_State *L)
{
    struct buffer out = {0};
    change_write_set_expired(&out, check_slice(L, 1), check_u64(L, 2), check_u64(L, 3));
    return push_buffer(L, &out);
}

static int record_change(lua_State *L)
{
    struct buffer out = {0};
    change_write_record(&out, check_u64(L, 1), check_slice(L, 2));
    return push_buffer(L, &out);
}

/* ---- decoding changes: these functions set fields of the table on top of the stack ---- */

static void set_next_value(lua_State *L, struct slice name, struct mp_reader *values)
{
    push_slice(L, name);
    if (!value_push(L, values)) luaL_error(L, "a change of rows does not fit its table");
    lua_rawset(L, -3);
}

static void set_next_column(lua_State *L, const struct sql_column *column, struct mp_reader *values)
{
    struct mp_reader rest = *values;
    struct slice text;
    struct buffer document = {0};
    if (column->json.size == 0 || !mp_read_string(&rest, &text) ||
        !document_from_text(text, &document, NULL)) {
        set_next_value(L, column->name, values);
        return;
    }
    *values = rest;
    push_slice(L, column->name);
    push_data(L, buffer_slice(&document));
    buffer_deinit(&document);
    lua_rawset(L, -3);
}

static void set_row(lua_State *L, const struct sql_table *table, struct mp_reader *values)
{
    mp_skip(values, NULL); /* _index */
    mp_skip(values, NULL); /* _number */
    lua_createtable(L, 0, (int)table->column_count);
    for (uint32_t i = 0; i < table->column_count; i++)
        set_next_column(L, &table->columns[i], values);
    lua_setfield(L, -2, "row");
}

static void push_object(lua_State *L)
{
    lua_newtable(L);
    value_set_tag(L, lua_gettop(L), VALUE_OBJECT);
}

static void set_deletion(lua_State *L, const struct sql_table *table, struct mp_reader *values)
{
    uint32_t count = 0;
    push_object(L);
    set_next_value(L, slice_text("from"), values);
    set_next_value(L, slice_text("to"), values);
    push_object(L);
    for (; count < table->key_count && !mp_at_end(values); count++)
        set_next_value(L, table->columns[table->key[count]].name, values);
    lua_setfield(L, -3, "key");
    if (count < table->key_count)
        lua_setfield(L, -2, "range");
    else
        lua_pop(L, 1);
}

static void set_change(lua_State *L, const struct sql_table *table, const struct row_change *change)
{
    struct mp_reader values = mp_reader_of(change->values);
    set_slice(L, "table", change->table);
    if (change->kind == ROWS_DELETE) {
        set_text(L, "change", "delete");
        set_deletion(L, table, &values);
    } else if (change->kind == ROWS_EXPIRE) {
        set_text(L, "change", "expire");
        set_next_value(L, slice_text("index"), &values);
    } else {
        set_text(L, "change", change->kind == ROWS_ADD ? "add" : "put");
        set_row(L, table, &values);
    }
}

static void set_bounds(lua_State *L, const struct sql_table *table, const struct row_change *change)
{
    struct buffer low = {0}, high = {0};
    change_bounds(table, change, &low, &high);
    set_slice(L, "table", change->table);
    set_buffer(L, "low", &low);
    set_buffer(L, "high", &high);
}

static int list_changes(lua_State *L, void (*describe)(lua_State *L, const struct sql_table *table,
                                                       const struct row_change *change))
{
    struct mp_reader reader = mp_reader_of(check_slice(L, 2));
    struct buffer *tables = new_buffer(L);
    if (!lua_isnil(L, 1) && !mp_at_end(&reader)) rows_parse_schema(push_encoded(L, 1), tables);

    lua_newtable(L);
    while (!mp_at_end(&reader)) {
        struct row_change change;
        if (!change_read(&reader, &change))
            return luaL_error(L, "these bytes are not changes of rows");
        if (change.kind == ROWS_SCHEMA) {
            buffer_clear(tables);
            rows_parse_schema(change.values, tables);
            continue;
        }

        const struct sql_table *table = rows_find_table(tables, change.table);
        if (table == NULL)
            return luaL_error(L, "the schema has no table '%s'", value_push_text(L, change.table));
        lua_createtable(L, 0, 4);
        describe(L, table, &change);
        append_item(L);
    }

    buffer_deinit(tables);
    return 1;
}

static int decode_changes(lua_State *L)
{
    return list_changes(L, set_change);
}

static int changed_keys(lua_State *L)
{
    return list_changes(L, set_bounds);
}

/* ---- lookups ---- */

static int encode_key(lua_State *L)
{
    const struct sql_table table = {.name = check_slice(L, 1)};
    struct mp_reader values = mp_reader_of(push_encoded(L, 2));
    luaL_argexpected(L, mp_read_array(&values, &(uint32_t){0}), 2, "a list");
    struct buffer key = {0};
    key_begin(&key, &table);
    for (struct mp_item value; mp_read(&values, &value);)
        key_append(&key, value);
    return push_buffer(L, &key);
}

static void append_arguments(lua_State *L, const struct mp_item *values, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (values[i].type == MP_STRING)
            push_slice(L, values[i].string);
        else if (values[i].type == MP_FLOAT)
            lua_pushnumber(L, values[i].number);
        else
            lua_pushinteger(L, values[i].integer);
        append_item(L);
    }
}

static int index_select(lua_State *L, const struct key_parts *low, const struct key_parts *high,
                        bool reverse, const char *filter)
{
    struct buffer *tables = new_buffer(L), *arguments = new_buffer(L), statement = {0};
    rows_parse_schema(push_encoded(L, 1), tables);
    if (!tables_writer_write_index_lookup(&statement, arguments, tables, low, high, reverse,
                                          filter))
        return luaL_error(L, "the schema has no index '%s'", value_push_text(L, low->index));
    buffer_deinit(tables);
    push_buffer(L, &statement);
    lua_newtable(L);
    append_arguments(L, (const void *)arguments->data, arguments->size / sizeof(struct mp_item));
    return 2;
}

static int lookup_select(lua_State *L)
{
    struct key_parts low, high;
    struct buffer statement = {0};
    key_decode(field_slice(L, 2, "low"), &low);
    key_decode(field_slice(L, 2, "high"), &high);
    const bool reverse = field_boolean(L, 2, "reverse");
    const char *filter = luaL_optstring(L, 3, NULL);
    if (low.index.size > 0) return index_select(L, &low, &high, reverse, filter);
    tables_writer_write_lookup(&statement, push_encoded(L, 1), &low, &high, reverse, filter);
    push_buffer(L, &statement);
    lua_newtable(L);
    append_arguments(L, low.values, low.count);
    append_arguments(L, high.values, high.count);
    return 2;
}

static int lookup_result(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct mp_reader rows = mp_reader_of(push_encoded(L, 1));
    luaL_argexpected(L, mp_read_array(&rows, &(uint32_t){0}), 1, "a list");
    return push_slice(L, mp_rest(&rows));
}

/* Returns an encoded row without the head of its list. */
static struct slice values_of(struct slice row)
{
    struct mp_reader values = mp_reader_of(row);
    mp_read_array(&values, &(uint32_t){0});
    return mp_rest(&values);
}

static int split_rows(lua_State *L)
{
    struct buffer *tables = new_buffer(L), *key = new_buffer(L);
    rows_parse_schema(push_encoded(L, 1), tables);
    const struct sql_table *table = rows_find_table(tables, field_slice(L, 2, "table"));
    luaL_argcheck(L, table != NULL, 2, "the schema has no such table");
    struct mp_reader rows = mp_reader_of(push_encoded(L, 3));
    uint32_t count;
    luaL_argexpected(L, mp_read_array(&rows, &count), 3, "a list");

    lua_createtable(L, (int)count, 0);
    lua_createtable(L, (int)count, 0);
    struct slice row;
    for (lua_Integer i = 1; mp_skip(&rows, &row); i++) {
        push_slice(L, row);
        lua_rawseti(L, -3, i);
        key_of_row(key, table, values_of(row));
        push_slice(L, buffer_slice(key));
        lua_rawseti(L, -2, i);
    }

    buffer_deinit(tables);
    return 2;
}

static int index_keys(lua_State *L)
{
    struct mp_reader rows = mp_reader_of(check_slice(L, 3));
    struct buffer *tables = new_buffer(L), *key = new_buffer(L);
    rows_parse_schema(push_encoded(L, 1), tables);
    const struct sql_table *table = rows_find_table(tables, field_slice(L, 2, "table"));
    const struct sql_index *index =
        table ? rows_find_index(table, field_slice(L, 2, "index")) : NULL;
    luaL_argcheck(L, index != NULL, 2, "the schema has no such index");

    lua_newtable(L);
    for (struct slice row; mp_skip(&rows, &row);) {
        if (!index_key_of_row(key, table, index, values_of(row))) buffer_clear(key);
        push_slice(L, buffer_slice(key));
        append_item(L);
    }

    buffer_deinit(tables);
    return 1;
}

/* ---- files ---- */

struct file {
    struct tables_writer *tables; /* null: closed */
    uint64_t index;               /* that the last lookup has found */
};

static int open_file(lua_State *L)
{
    const struct tables_writer_options options = {.folder = luaL_checkstring(L, 1)};
    struct file *file = new_object(L, TABLES, sizeof *file, 1);
    lua_pushvalue(L, 1); /* The tables borrow this string. */
    lua_setiuservalue(L, -2, 1);
    *file = (struct file){.tables = tables_writer_new(&options)};
    tables_writer_admit_lookups(file->tables);
    return 1;
}

static int close_file(lua_State *L)
{
    struct file *file = luaL_checkudata(L, 1, TABLES);
    tables_writer_free(file->tables);
    file->tables = NULL;
    return 0;
}

static int look_up(lua_State *L)
{
    struct file *file = luaL_checkudata(L, 1, TABLES);
    luaL_argcheck(L, file->tables != NULL, 1, "it is closed");
    struct row_lookup lookup = {.applied = INT64_MAX - 1, /* Rows are wanted, never a record. */
                                .low = field_slice(L, 2, "low"),
                                .high = field_slice(L, 2, "high"),
                                .reverse = field_boolean(L, 2, "reverse"),
                                .limit = (uint32_t)field_u64(L, 2, "limit"),
                                .may_block = true};
    struct lookup_result found = {.index = file->index};

    /* The first lookup only finds the file's index. */
    do {
        lookup.base = found.index;
        tables_writer_look_up(file->tables, &lookup, &found);
    } while (found.error.code == ERROR_OK && found.index != lookup.base);
    file->index = found.index;

    push_buffer(L, &found.bytes);
    raise_if_failed(L, &found.error);
    return 1 + push_boolean(L, found.has_more);
}

static int is_well_formed(lua_State *L)
{
    return push_boolean(L, tables_writer_is_well_formed(luaL_checkstring(L, 1)));
}

int luaopen_moonclave_rows(lua_State *L)
{
    static const luaL_Reg file_methods[] = {{"look_up", look_up},
                                            {"close", close_file},
                                            {"__close", close_file},
                                            {"__gc", close_file},
                                            {NULL, NULL}};
    static const luaL_Reg functions[] = {{"schema_change", schema_change},
                                         {"put_change", put_change},
                                         {"delete_change", delete_change},
                                         {"expired_change", expired_change},
                                         {"record_change", record_change},
                                         {"decode_changes", decode_changes},
                                         {"lookup_select", lookup_select},
                                         {"lookup_result", lookup_result},
                                         {"split_rows", split_rows},
                                         {"open", open_file},
                                         {"is_well_formed", is_well_formed},
                                         {"changed_keys", changed_keys},
                                         {"key", encode_key},
                                         {"index_keys", index_keys},
                                         {NULL, NULL}};

    define_type(L, TABLES, file_methods);
    luaL_newlib(L, functions);
    set_slice(L, "ABOVE", slice_of(&(uint8_t){KEY_ABOVE}, 1));
    set_text(L, "RECORDS", ROWS_RECORDS);
    set_text(L, "PIECES", ROWS_PIECES);
    return 1;
}
