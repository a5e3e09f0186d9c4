/*
 * moonclave.jsonrows: reads JSON objects as the rows of a table, for `moonclave import`
 * (lua/moonclave/cli/import/json.lua). The objects are on lines, or are the elements of one array.
 * Only one object is parsed at a time, so the memory does not depend on the size of the file.
 *
 *   new(schema, options, learn, is_array) -> reader
 *       Takes a schema (replicated/rows/schema.h) with one table, and the command's options. For a
 *       row with new keys, it calls learn(keys, number). That returns a list with the position of
 *       each key's column, or 0, and the name of a column that gets 1, 2, ..., if any.
 *       If the schema is empty, each row is only the text of its object, as a msgpack string.
 *   reader:read(text) -> rows, fault
 *       Takes the next piece of the text, or nil after the last. Returns the rows that have ended,
 *       in the form that formats.lua describes. `fault` is nil, or describes the row after them as
 *       { number, why }.
 *   reader:problems() -> list    See cell_push_problems in cells/cells.h.
 *   reader:absent() -> names, uneven
 *       Returns the columns that a row has lacked so far, and one of them that another row has had.
 *   reader:time_columns() -> names
 */
#include "tools/bindings/cells/values.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "base/text.h"
#include "replicated/codecs/json.h"
#include "replicated/codecs/json_tokens.h"

#include <stdlib.h>

#define READER        "moonclave.jsonrows.reader"
#define NEW_KEYS_MAX  1000 /* that `learn` gets at once */
#define KEY_BYTES_MAX 1000 /* Only so much of a key counts. */

enum { SCHEMA = 1, STYLE, LEARN, USER_VALUES = LEARN };

struct key {
    size_t start, size; /* in the reader's `key_texts` */
    lua_Integer column; /* counted from 1; 0: none, or not learnt yet */
};

/* The progress of a search for the end of a value. */
struct scan {
    size_t at, depth;
    bool in_string;
};

struct reader {
    struct buffer tables; /* This and the next two borrow from the user values. */
    const struct sql_table *table;
    const struct cell_style *style;
    lua_State *lua;
    struct buffer keys, key_texts;
    size_t learnt_count;
    size_t next_key;   /* Most rows have their keys in the same order. */
    uint32_t numbered; /* the position of that column, or one that the table lacks */
    int64_t row_count;

    enum { LINES, BEFORE_ARRAY, IN_ARRAY, AFTER_ARRAY } state;
    struct buffer pending; /* the text from the beginning of the next row on */
    struct scan scan;
    int64_t number;     /* of the last line or element */
    size_t line_breaks; /* before the next element */

    bool was_given[ROWS_COLUMNS_MAX], was_absent[ROWS_COLUMNS_MAX];

    /* The row that is being read. */
    struct slice text;
    size_t depth;
    struct field_value {
        bool is_given;
        struct mp_item item; /* `string` has the JSON text of a float, a list or a map. */
    } values[ROWS_COLUMNS_MAX], *current;
    struct buffer strings;

    struct buffer rows;
    struct error error;
};

static bool reject_row(struct reader *reader, const char *why)
{
    error_set(&reader->error, ERROR_BAD_REQUEST, "%s", why);
    return false;
}

static bool has_failed(const struct reader *reader)
{
    return reader->error.code != ERROR_OK;
}

static size_t count_blanks(struct slice text)
{
    size_t count = 0;
    while (count < text.size && memchr(" \t\r\n", text.data[count], 4))
        count++;
    return count;
}

static bool is_blank(struct slice text)
{
    return count_blanks(text) == text.size;
}

/* Advances to the comma or the bracket that follows a value. Returns false if the text ends before
 * that. Only the parser checks the syntax. */
static bool find_end(struct scan *scan, struct slice text)
{
    for (; scan->at < text.size; scan->at++) {
        const uint8_t byte = text.data[scan->at];
        const bool closes = byte == ']' || byte == '}';
        if (byte == '"')
            scan->in_string = !scan->in_string;
        else if (scan->in_string)
            scan->at += byte == '\\';
        else if (scan->depth == 0 && (closes || byte == ','))
            return true;
        else
            scan->depth = scan->depth + (byte == '[' || byte == '{') - closes;
    }
    return false;
}

/* ---- one row ---- */

static size_t count_keys(const struct reader *reader)
{
    return reader->keys.size / sizeof(struct key);
}

static struct slice text_of(const struct reader *reader, const struct key *key)
{
    return slice_of(reader->key_texts.data + key->start, key->size);
}

/* Returns the column of a key, as in struct key. Adds the key if it is new. */
static lua_Integer find_column(struct reader *reader, struct slice text)
{
    const struct key *keys = (const void *)reader->keys.data;
    const size_t count = count_keys(reader);
    if (count - reader->learnt_count == NEW_KEYS_MAX) return 0;
    for (size_t tries = 0; tries < count; tries++) {
        if (reader->next_key == count) reader->next_key = 0;
        const struct key *key = &keys[reader->next_key++];
        if (slice_equal(text_of(reader, key), text)) return key->column;
    }
    buffer_append(&reader->keys, &(struct key){reader->key_texts.size, text.size, 0}, sizeof *keys);
    buffer_append_slice(&reader->key_texts, text);
    return 0;
}

static bool begin_value(struct reader *reader, struct slice key)
{
    if (key.size > KEY_BYTES_MAX) key.size = utf8_prefix_size(key, KEY_BYTES_MAX);
    const lua_Integer column = find_column(reader, key);
    reader->current = column > 0 ? &reader->values[column - 1] : NULL;
    if (reader->current == NULL) return true;
    if (reader->current->is_given) {
        cell_reject(&reader->error, key, "is a key that the row has twice");
        return false;
    }
    reader->current->is_given = true;
    return true;
}

static void learn_keys(struct reader *reader)
{
    lua_State *L = reader->lua;
    struct key *keys = (void *)reader->keys.data;
    lua_getiuservalue(L, 1, LEARN);
    lua_newtable(L);
    for (size_t i = reader->learnt_count; i < count_keys(reader); i++, append_item(L))
        push_slice(L, text_of(reader, &keys[i]));
    lua_pushinteger(L, reader->number);
    lua_call(L, 2, 2);

    reader->numbered =
        lua_toboolean(L, -1) ? rows_find_column(reader->table, check_slice(L, -1)) : UINT32_MAX;
    for (lua_Integer i = 1; reader->learnt_count < count_keys(reader); i++) {
        lua_geti(L, -2, i);
        keys[reader->learnt_count++].column = luaL_checkinteger(L, -1);
        lua_pop(L, 1);
    }
    lua_pop(L, 2);
}

/* Returns the text of the value that begins at a token. */
static struct slice text_at(const struct reader *reader, const struct json_token *token)
{
    struct slice text = slice_from(reader->text, token->offset);
    struct scan scan = {0};
    if (find_end(&scan, text)) text.size = scan.at;
    while (is_blank(slice_from(text, text.size - 1)))
        text.size--;
    return text;
}

static struct mp_item item_of(struct reader *reader, const struct json_token *token)
{
    const size_t start = reader->strings.size;
    switch (token->type) {
    case JSON_FALSE: return (struct mp_item){.type = MP_BOOLEAN, .boolean = false};
    case JSON_TRUE: return (struct mp_item){.type = MP_BOOLEAN, .boolean = true};
    case JSON_INTEGER: return (struct mp_item){.type = MP_INTEGER, .integer = token->integer};
    case JSON_FLOAT:
    case JSON_LARGE_INTEGER: /* Only the text has all the digits. */
        return (struct mp_item){.type = MP_FLOAT, .string = text_at(reader, token)};
    case JSON_STRING:
        buffer_append(&reader->strings, token->string, token->string_size);
        return (struct mp_item){.type = MP_STRING, .string = buffer_from(&reader->strings, start)};
    case JSON_ARRAY:
    case JSON_OBJECT: return (struct mp_item){.type = MP_MAP, .string = text_at(reader, token)};
    default: return (struct mp_item){.type = MP_NIL};
    }
}

static bool visit(void *context, const struct json_token *token)
{
    struct reader *reader = context;
    if (token->type == JSON_END) {
        reader->depth--;
        return true;
    }
    if (reader->depth == 0 && token->type != JSON_OBJECT)
        return reject_row(reader, "a row must be an object, as in {\"id\": 1}");
    if (reader->depth == 1 && token->type == JSON_KEY)
        return begin_value(reader, slice_of(token->string, token->string_size));
    if (reader->depth == 1 && reader->current) reader->current->item = item_of(reader, token);
    reader->depth += token->type == JSON_ARRAY || token->type == JSON_OBJECT;
    return reader->depth <= VALUE_DEPTH_MAX;
}

/* The converter to msgpack has the messages. Its positions count from the beginning of the row. */
static bool reject_syntax(struct reader *reader)
{
    struct error error = {0};
    buffer_clear(&reader->strings);
    if (json_to_plain_data(reader->text, &reader->strings, &error) == ERROR_OK)
        return reject_row(reader, "this is not JSON");

    char *rest;
    const size_t line = strtoul(error.text + strlen("line "), &rest, 10);
    if (strstr(rest, "invalid UTF-8"))
        error_set(&reader->error, error.code,
                  "line %zu is not UTF-8. Either it is damaged: correct it. Or the whole file has "
                  "another encoding: name it, as in --encoding windows-1252",
                  reader->state == LINES ? (size_t)reader->number : reader->line_breaks + line);
    else if (reader->state == LINES)
        error_set(&reader->error, error.code, "this is not JSON:%s", rest);
    else
        error_set(&reader->error, error.code, "this is not JSON: line %zu%s",
                  reader->line_breaks + line, line > 1 ? rest : strchr(rest, ':'));
    return false;
}

static enum error_code write_value(struct reader *reader, const struct sql_column *column,
                                   struct mp_item value, struct error *error)
{
    if (value.type == MP_FLOAT) {
        struct cell_style style = *reader->style;
        style.decimal_mark = '.'; /* --decimal is only about strings. */
        return cell_read(&style, column, value.string, &reader->rows, error);
    }
    if (value.type != MP_MAP)
        return cell_convert(reader->style, column, value, &reader->rows, error);
    if (column->json.size > 0)
        return cell_read(reader->style, column, value.string, &reader->rows, error);
    return json_to_data(value.string, &reader->rows, error); /* {"$bytes": ...} */
}

static bool parse_row(struct reader *reader, struct slice text)
{
    reader->text = text;
    reader->depth = 0;
    memset(reader->values, 0, reader->table->column_count * sizeof *reader->values);
    buffer_clear(&reader->strings);
    buffer_reserve(&reader->strings, text.size + 1); /* The strings must not move. */
    if (json_parse(text.data, text.size, visit, reader, &(size_t){0}) == JSON_PARSED) return true;
    return !has_failed(reader) && reject_syntax(reader);
}

static bool write_values(struct reader *reader)
{
    for (uint32_t i = 0; i < reader->table->column_count; i++) {
        const struct sql_column *column = &reader->table->columns[i];
        struct field_value *value = &reader->values[i];
        if (i == reader->numbered)
            *value =
                (struct field_value){true, {.type = MP_INTEGER, .integer = ++reader->row_count}};
        (value->is_given ? reader->was_given : reader->was_absent)[i] = true;

        struct error error;
        if (write_value(reader, column, value->item, &error) == ERROR_OK) continue;
        error_set(&reader->error, error.code, "column %.*s: %s", SLICE_PRINTF(column->name),
                  error.text);
        if (!cell_defer(reader->style, (uint64_t)reader->number, &reader->error)) return false;
        reader->error.code = ERROR_OK;
        mp_write_nil(&reader->rows);
    }
    return true;
}

static bool read_row(struct reader *reader, struct slice text)
{
    if (reader->table == NULL) {
        mp_write_string(&reader->rows, text);
        return true;
    }
    while (parse_row(reader, text) && reader->learnt_count < count_keys(reader))
        learn_keys(reader);
    if (has_failed(reader)) return false;

    const size_t start = reader->rows.size;
    mp_write_array(&reader->rows, 1 + reader->table->column_count);
    mp_write_integer(&reader->rows, reader->number);
    if (write_values(reader) &&
        cell_check_size(reader->rows.size - start, &reader->error) == ERROR_OK)
        return true;
    reader->rows.size = start;
    return false;
}

/* ---- the file ---- */

/* These read one part of the file, and remove it from *rest. They return false if they need more
 * text, or have found a fault. */

static bool take_line(struct reader *reader, struct slice *rest, bool is_last)
{
    if (rest->size == 0) return false;
    const bool has_end = memchr(rest->data + reader->scan.at, '\n', rest->size - reader->scan.at);
    reader->scan.at = has_end ? 0 : rest->size;
    if (!has_end && !is_last) return false;
    const struct slice line = slice_split(rest, '\n');
    reader->number++;
    return is_blank(line) || read_row(reader, line);
}

static void pass(struct reader *reader, struct slice *rest, size_t size)
{
    for (size_t i = 0; i < size; i++)
        reader->line_breaks += rest->data[i] == '\n';
    *rest = slice_from(*rest, size);
}

static bool take_element(struct reader *reader, struct slice *rest, bool is_last)
{
    const bool has_end = find_end(&reader->scan, *rest);
    if (!has_end && !is_last) return false;
    const struct slice text = slice_of(rest->data, has_end ? reader->scan.at : rest->size);
    const uint8_t after = has_end ? rest->data[text.size] : 0;
    reader->scan = (struct scan){0};

    const bool is_absent = is_blank(text) && (!has_end || (reader->number == 0 && after == ']'));
    reader->number += !is_absent;
    if (!is_absent && is_blank(text))
        return reject_row(reader, "this is not JSON: the array has a comma too many");
    if (!is_absent && !read_row(reader, text)) return false;
    if (after == '}') return reject_row(reader, "this is not JSON: a } too many follows the row");
    if (!has_end) return reject_row(reader, "the file is cut short: the array's ] is missing");
    pass(reader, rest, text.size + 1);
    if (after == ']') reader->state = AFTER_ARRAY;
    return true;
}

static bool take_outside(struct reader *reader, struct slice *rest)
{
    pass(reader, rest, count_blanks(*rest));
    if (rest->size == 0) return false;
    if (reader->state == AFTER_ARRAY || !slice_take_prefix(rest, "["))
        return reject_row(reader, "other text follows the array: a file may have only one array");
    reader->state = IN_ARRAY;
    return true;
}

static bool take(struct reader *reader, struct slice *rest, bool is_last)
{
    if (reader->state == LINES) return take_line(reader, rest, is_last);
    if (reader->state == IN_ARRAY) return take_element(reader, rest, is_last);
    return take_outside(reader, rest);
}

static int read_piece(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    luaL_argcheck(L, !has_failed(reader), 1, "it has failed");
    const bool is_last = lua_isnoneornil(L, 2);
    if (!is_last) buffer_append_slice(&reader->pending, check_slice(L, 2));
    reader->lua = L;

    struct slice rest = buffer_slice(&reader->pending);
    buffer_clear(&reader->rows);
    while (take(reader, &rest, is_last))
        continue;
    if (!has_failed(reader) && rest.size > CELL_TEXT_BYTES_MAX) {
        reader->number++;
        reject_row(reader, "it is too long, or a bracket or a quotation mark is missing");
    }
    buffer_consume(&reader->pending, reader->pending.size - rest.size);

    push_slice(L, buffer_slice(&reader->rows));
    if (!has_failed(reader)) return 1;
    lua_newtable(L);
    set_u64(L, "number", (uint64_t)reader->number);
    set_text(L, "why", reader->error.text);
    return 2;
}

static int new_reader(lua_State *L)
{
    const bool is_array = lua_toboolean(L, 4);
    struct reader *reader = new_object(L, READER, sizeof *reader, USER_VALUES);
    reader->numbered = UINT32_MAX;
    reader->state = is_array ? BEFORE_ARRAY : LINES;
    buffer_reserve(&reader->pending, 1);
    buffer_reserve(&reader->key_texts, 1);
    rows_parse_schema(push_encoded(L, 1), &reader->tables);
    lua_setiuservalue(L, -2, SCHEMA);
    lua_pushvalue(L, 3);
    lua_setiuservalue(L, -2, LEARN);
    reader->table = rows_table_at(&reader->tables, 0);
    reader->style = cell_push_style(L, 2, reader->table);
    lua_setiuservalue(L, -2, STYLE);
    return 1;
}

static int free_reader(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    buffer_deinit(&reader->tables);
    buffer_deinit(&reader->keys);
    buffer_deinit(&reader->key_texts);
    buffer_deinit(&reader->pending);
    buffer_deinit(&reader->strings);
    buffer_deinit(&reader->rows);
    return 0;
}

static int absent(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    const struct sql_column *uneven = NULL;
    lua_newtable(L);
    for (uint32_t i = 0; i < reader->table->column_count; i++) {
        if (!reader->was_absent[i]) continue;
        push_slice(L, reader->table->columns[i].name);
        append_item(L);
        if (reader->was_given[i]) uneven = &reader->table->columns[i];
    }
    return uneven == NULL ? 1 : 1 + push_slice(L, uneven->name);
}

static int problems(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    return cell_push_problems(L, reader->style);
}

static int time_columns(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    return cell_push_time_columns(L, reader->style);
}

int luaopen_moonclave_jsonrows(lua_State *L)
{
    static const luaL_Reg methods[] = {{"read", read_piece},   {"absent", absent},
                                       {"problems", problems}, {"time_columns", time_columns},
                                       {"__gc", free_reader},  {NULL, NULL}};
    static const luaL_Reg functions[] = {{"new", new_reader}, {NULL, NULL}};
    define_type(L, READER, methods);
    luaL_newlib(L, functions);
    return 1;
}
