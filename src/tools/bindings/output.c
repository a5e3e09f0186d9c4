/*
 * moonclave.output: makes the JSON that the commands print, and the lines of an export
 * (lua/moonclave/cli/export), with the encoder of a node (replicated/codecs/json.h).
 *
 *   json(value) -> text
 *       Raises an error unless the value is plain data. It may be as deep as a node's reply.
 *   rows(bytes, before, after) -> text, count, last row
 *       Takes the msgpack of { columns, rows }, as a SELECT returns it. The text has the JSON of
 *       each row between two strings, without nulls, _index and _number. An empty list has no last
 *       row.
 *   csv(bytes, separator, is_verbatim, has_header) -> text, rows, formulas
 *       Takes the same msgpack, and returns CSV (protocol/csv/writer.h). `formulas` counts the
 * cells that have got an apostrophe.
 *
 * The others read a part of a state's msgpack from the position `at` on, and return the position
 * after what they have read. The bytes may end in the middle of a value.
 *
 *   value(bytes, at, size) -> text, after
 *       Returns one value as an export has it. Returns nothing if the value is incomplete, has more
 *       than `size` bytes, or needs tags and has more than LEVELS_MAX levels.
 *   entries(bytes, at, size, path, is_map, first, last) -> text, count, after
 *       Returns a line for each entry of a table, from the number `first` to `last`. It stops
 *       before an entry for which `value` would return nothing, and once the text has `size` bytes.
 *       `path` has the table's keys as JSON, each followed by a comma.
 *   skip(bytes, at, count) -> count, after
 *       Skips up to `count` values, and returns how many are left. The elements of a table that it
 *       has only begun to skip are among those.
 */
#include "node/protocol/csv/writer.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "replicated/codecs/json.h"
#include "replicated/rows/schema.h"
#include "replicated/vm/values.h"

#include <stdlib.h>

/* With tags, one level can take three of the 24 levels of JSON that the tools of 1.0 read. */
#define LEVELS_MAX 6
/* The SELECT of a page may add _index and _number. */
#define COLUMNS_MAX (ROWS_COLUMNS_MAX + 2)

static bool append_json(struct buffer *out, struct slice value)
{
    struct error error;
    return json_from_value(value, out, &error) == ERROR_OK;
}

/* ---- Lua values ---- */

static int convert_json(lua_State *L)
{
    static const struct value_rules rules = {.depth = VALUE_DEPTH_MAX - MP_SCAN_DEPTH_MAX};
    lua_settop(L, 1);
    struct buffer *bytes = new_buffer(L), text = {0};
    value_encode_with(L, 1, bytes, &rules);
    const bool is_valid = append_json(&text, buffer_slice(bytes));
    buffer_deinit(bytes);
    push_buffer(L, &text);
    luaL_argexpected(L, is_valid, 1, "plain data");
    return 1;
}

/* ---- rows ---- */

struct column {
    struct slice name;  /* needs no escapes, because it is an identifier */
    struct slice value; /* the msgpack in the current row */
};

struct page {
    struct column columns[COLUMNS_MAX];
    struct column *printed[COLUMNS_MAX]; /* sorted by name */
    uint32_t column_count, printed_count;
};

static int compare_names(const void *a, const void *b)
{
    return slice_compare((*(struct column *const *)a)->name, (*(struct column *const *)b)->name);
}

static bool read_columns(struct mp_reader *reader, struct page *page)
{
    if (!mp_read_array(reader, &page->column_count) || page->column_count > COLUMNS_MAX)
        return false;
    for (uint32_t i = 0; i < page->column_count; i++) {
        struct column *column = &page->columns[i];
        if (!mp_read_string(reader, &column->name)) return false;
        if (!slice_is_listed(column->name, "_index, _number"))
            page->printed[page->printed_count++] = column;
    }
    qsort(page->printed, page->printed_count, sizeof *page->printed, compare_names);
    return true;
}

static bool append_row(struct mp_reader *reader, struct page *page, struct buffer *out)
{
    uint32_t count;
    if (!mp_read_array(reader, &count) || count != page->column_count) return false;
    for (uint32_t i = 0; i < count; i++) {
        if (!mp_skip(reader, &page->columns[i].value)) return false;
    }

    buffer_append_byte(out, '{');
    const size_t start = out->size;
    for (uint32_t i = 0; i < page->printed_count; i++) {
        const struct column *column = page->printed[i];
        if (slice_is(column->value, "\xc0")) continue; /* nil */
        if (out->size > start) buffer_append_byte(out, ',');
        buffer_append_byte(out, '"');
        buffer_append_slice(out, column->name);
        buffer_append_byte(out, '"');
        buffer_append_byte(out, ':');
        if (!append_json(out, column->value)) return false;
    }
    buffer_append_byte(out, '}');
    return true;
}

static int convert_rows(lua_State *L)
{
    struct mp_reader reader = mp_reader_of(check_slice(L, 1));
    const struct slice before = check_slice(L, 2), after = check_slice(L, 3);
    struct page page = {0};
    struct buffer text = {0};
    uint32_t count = 0;

    /* The keys of the map are in order, so they are skipped. */
    bool is_valid = mp_read_map(&reader, &count) && mp_skip(&reader, NULL) &&
                    read_columns(&reader, &page) && mp_skip(&reader, NULL) &&
                    mp_read_array(&reader, &count);
    for (uint32_t i = 0; is_valid && i < count; i++) {
        buffer_append_slice(&text, before);
        is_valid = append_row(&reader, &page, &text);
        buffer_append_slice(&text, after);
    }
    push_buffer(L, &text);
    luaL_argexpected(L, is_valid, 1, "columns and rows");
    push_u64(L, count);
    if (count == 0) return 2;

    lua_newtable(L);
    for (uint32_t i = 0; i < page.column_count; i++) {
        push_slice(L, page.columns[i].name);
        push_data(L, page.columns[i].value);
        lua_rawset(L, -3);
    }
    return 3;
}

static int convert_csv(lua_State *L)
{
    struct cell_writer writer = {.separator = (uint8_t)luaL_checkstring(L, 2)[0],
                                 .is_verbatim = lua_toboolean(L, 3),
                                 .has_header = lua_toboolean(L, 4)};
    const bool is_valid = cell_write_page(&writer, check_slice(L, 1));
    push_buffer(L, &writer.text);
    luaL_argexpected(L, is_valid, 1, "columns and rows");
    push_u64(L, writer.row_count);
    return 2 + push_u64(L, writer.formula_count);
}

/* ---- the state ---- */

static bool contains(struct slice text, const char *part)
{
    return memchr(text.data, part[0], text.size) &&
           memmem(text.data, text.size, part, strlen(part));
}

/* Returns true if a node's JSON of a table might be inexact. That encoder writes integer keys as
 * strings, an undecided table as {}, and a map with the key $bytes as if it were bytes. Parsers
 * also reject NUL in a key. Integer keys come first in a map. */
static bool may_be_inexact(struct slice text)
{
    const uint8_t *end = text.data + text.size, *at = memchr(text.data, '{', text.size);
    if (at == NULL) return false;
    for (; at != NULL; at = memchr(at + 1, '{', (size_t)(end - at - 1))) {
        const uint8_t *first = at[1] == '"' ? at + 2 : at + 1;
        if (first < end && strchr("-0123456789}\\", *first)) return true;
    }
    return (memchr(text.data, '$', text.size) && contains(text, "\"$")) ||
           contains(text, "\\u0000");
}

/* Returns true if the `count` keys of a map would be read back from a JSON object unchanged. */
static bool has_plain_keys(struct mp_reader reader, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        struct slice key;
        if (!mp_read_string(&reader, &key) || !utf8_valid(key) || memchr(key.data, 0, key.size) ||
            contains(key, "\\u0000") || slice_take_prefix(&key, count == 1 ? "$" : JSON_BYTES_KEY))
            return false;
        mp_skip(&reader, NULL);
    }
    return true;
}

/* Appends the next value with the tags that make it exact. Returns false if it has more levels. */
static bool append_tagged(struct mp_reader *reader, int levels, struct buffer *out)
{
    const uint8_t *start = reader->at;
    struct mp_item head;
    if (!mp_read(reader, &head)) return false;
    const struct slice bytes = slice_of(start, (size_t)(reader->at - start));
    const bool is_map = head.type == MP_MAP;
    if (!is_map && head.type != MP_ARRAY) return append_json(out, bytes);

    /* An undecided table is an empty map with a long head (replicated/state/state.h). */
    if (is_map && head.count == 0 && bytes.size > 1) {
        buffer_append_text(out, "{\"$table\":\"undecided\"}");
        return true;
    }
    if (levels == 0) return false;

    static const struct punctuation {
        const char *open, *after_key, *between, *close;
    } array = {"[", NULL, ",", "]"}, object = {"{", ":", ",", "}"},
      pairs = {"{\"$pairs\":[[", ",", "],[", "]]}"};
    const struct punctuation *marks = !is_map                               ? &array
                                      : has_plain_keys(*reader, head.count) ? &object
                                                                            : &pairs;
    buffer_append_text(out, marks->open);
    for (uint32_t i = 0; i < head.count; i++) {
        if (i > 0) buffer_append_text(out, marks->between);
        if (is_map && !append_tagged(reader, 0, out)) return false;
        if (is_map) buffer_append_text(out, marks->after_key);
        if (!append_tagged(reader, levels - 1, out)) return false;
    }
    buffer_append_text(out, marks->close);
    return true;
}

/* Appends the next value, as `value` returns it. After a failure, `out` may have a part of it. */
static bool append_value(struct mp_reader *reader, size_t size_max, struct buffer *out)
{
    const size_t start = out->size;
    struct mp_reader limited = *reader;
    struct slice bytes;
    if (mp_rest(reader).size > size_max) limited.end = limited.at + size_max;
    if (!mp_skip(&limited, &bytes) || !append_json(out, bytes)) return false;
    reader->at = limited.at;
    if (out->data[start] == '"' || !may_be_inexact(buffer_from(out, start))) return true;

    out->size = start;
    limited = mp_reader_of(bytes);
    return append_tagged(&limited, LEVELS_MAX, out);
}

/* Returns a reader of the first argument, from the position in the second. */
static struct mp_reader check_reader(lua_State *L)
{
    const struct slice bytes = check_slice(L, 1);
    const uint64_t offset = check_u64(L, 2) - 1;
    luaL_argcheck(L, offset <= bytes.size, 2, "out of range");
    return mp_reader_of(slice_from(bytes, offset));
}

static int push_position(lua_State *L, struct mp_reader reader)
{
    return push_u64(L, (uint64_t)(reader.at - check_slice(L, 1).data) + 1);
}

static int convert_value(lua_State *L)
{
    struct mp_reader reader = check_reader(L);
    struct buffer text = {0};
    const bool is_done = append_value(&reader, check_u64(L, 3), &text);
    push_buffer(L, &text);
    return is_done ? 1 + push_position(L, reader) : 0;
}

static int convert_entries(lua_State *L)
{
    struct mp_reader reader = check_reader(L);
    const size_t size = check_u64(L, 3);
    const struct slice path = check_slice(L, 4);
    const bool is_map = lua_toboolean(L, 5);
    const lua_Integer first = luaL_checkinteger(L, 6), last = luaL_checkinteger(L, 7);

    struct buffer text = {0};
    lua_Integer number = first;
    for (; number <= last && text.size < size; number++) {
        const size_t start = text.size;
        struct mp_reader entry = reader;
        buffer_append_text(&text, "{\"path\":[");
        buffer_append_slice(&text, path);
        if (!is_map) buffer_append_integer(&text, number);
        const bool has_key = !is_map || append_tagged(&entry, 0, &text);
        buffer_append_text(&text, "],\"value\":");
        if (!has_key || !append_value(&entry, size, &text)) {
            text.size = start;
            break;
        }
        buffer_append_text(&text, "}\n");
        reader = entry;
    }

    push_buffer(L, &text);
    lua_pushinteger(L, number - first);
    return 2 + push_position(L, reader);
}

static int skip_values(lua_State *L)
{
    struct mp_reader reader = check_reader(L);
    uint64_t count = check_u64(L, 3);
    struct mp_item head;
    bool is_malformed = false;
    for (; count > 0 && mp_read_some(&reader, &head, &is_malformed); count--) {
        if (head.type == MP_ARRAY) count += head.count;
        if (head.type == MP_MAP) count += 2 * (uint64_t)head.count;
    }
    luaL_argexpected(L, !is_malformed, 1, "msgpack");
    push_u64(L, count);
    return 1 + push_position(L, reader);
}

int luaopen_moonclave_output(lua_State *L)
{
    static const luaL_Reg functions[] = {{"json", convert_json},
                                         {"rows", convert_rows},
                                         {"value", convert_value},
                                         {"entries", convert_entries},
                                         {"skip", skip_values},
                                         {"csv", convert_csv},
                                         {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
