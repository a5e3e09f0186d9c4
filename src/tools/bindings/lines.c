/*
 * moonclave.lines: examines the lines of an import, without turning each of them into Lua tables
 * (lua/moonclave/cli/import).
 *
 * A `line` is the canonical msgpack of a line. A `row` is a msgpack array: the number of its line,
 * and a value or nil for each declared column. `rows` are such arrays, one after the other.
 *
 *   from_json(text, at, size, first, checkers) -> bytes, count, after, tagged, table
 *       Converts whole lines of JSON from a position on, until it has read `size` bytes. The first
 *       of them has the number `first`. It stops before a line that is invalid, or has an integer
 *       of more than 64 bits. `checkers` has a checker for each SQL table. If the lines are plain
 *       rows of one of them, `table` is its name, and `bytes` has the rows. Otherwise `bytes` has
 *       each line as a msgpack string, which is empty for a blank line, and `tagged` is the set of
 *       the positions of the lines that may have tags. With a true sixth argument, it also stops
 *       before a line for a table with documents, if the line may have a tag or a rounded number.
 *       Raises an error message if the first line is too large for any cluster.
 *   scan_records(path, lines, first, bytes_max, key_set, number) -> keys, shapes
 *       Scans a *run* in the list `lines`, from the position `first` on: values without tags or
 *       expiries, for the table that holds the key at `path`. It stops before any other line, and
 *       before one of more than `bytes_max` bytes. `keys` has the last key of each path, and
 *       `shapes` has the shape of each value (shape.lua). Unless `key_set` is nil, it gets the
 *       paths, the first of them with `number`.
 *   hash(text, seed) -> integer          See hash_seeded in base/hash.h.
 *   keeps_digits(float, text) -> boolean See cell_float_keeps_digits in cells/cells.h.
 *   checker(schema, level) -> checker    See import/checker.h.
 *   key_set() -> key_set                 See import/key_set.h.
 */
#include "base/hash.h"
#include "tools/bindings/cells/cells.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/import/checker.h"
#include "tools/bindings/import/key_set.h"
#include "tools/bindings/modules.h"
#include "replicated/codecs/json.h"

#include <float.h>

/* ---- parsing ---- */

static bool may_have_tags(struct slice json)
{
    static const char escaped[] = "\\u0024";
    if (memchr(json.data, '$', json.size)) return true;
    return memchr(json.data, '\\', json.size) &&
           memmem(json.data, json.size, escaped, sizeof escaped - 1);
}

static int keeps_digits(lua_State *L)
{
    return push_boolean(L, cell_float_keeps_digits(luaL_checknumber(L, 1), check_slice(L, 2)));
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

/* The arguments of from_json, and its result `tagged`. */
enum { TEXT = 1, AT, SIZE, FIRST_NUMBER, CHECKERS, GUARDS_DOCUMENTS, TAGGED };

/* Returns the SQL table that a line names, or null. It is usually the `previous` one. */
static const struct sql_table *table_of(lua_State *L, struct slice line,
                                        const struct sql_table *previous)
{
    struct slice name;
    if (!mp_get_string(line, "table", &name)) return NULL;
    if (previous != NULL && slice_equal(name, previous->name)) return previous;
    push_slice(L, name);
    const struct sql_table *table = lua_rawget(L, CHECKERS) ? checker_table(L, -1) : NULL;
    lua_pop(L, 1);
    return table;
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

static int from_json(lua_State *L)
{
    const struct slice text = check_slice(L, TEXT);
    const size_t first = (size_t)luaL_checkinteger(L, AT) - 1,
                 size = (size_t)luaL_checkinteger(L, SIZE);
    const lua_Integer number = luaL_checkinteger(L, FIRST_NUMBER);
    const bool guards_documents = lua_toboolean(L, GUARDS_DOCUMENTS);
    luaL_argcheck(L, first <= text.size, AT, "out of range");
    luaL_checktype(L, CHECKERS, LUA_TTABLE);
    lua_settop(L, GUARDS_DOCUMENTS);
    lua_newtable(L);

    struct buffer out = {0}, line = {0};
    struct error error;
    const struct sql_table *run = NULL; /* the table of the rows in `out` */
    bool is_too_large = false;
    lua_Integer count = 0;
    size_t at = first;
    for (struct slice json; at - first < size; at += json.size + 1, count++) {
        const uint8_t *end = memchr(text.data + at, '\n', text.size - at);
        if (end == NULL) break;
        json = slice_of(text.data + at, (size_t)(end - text.data) - at);
        if (strspn((const char *)json.data, " \t\v\f\r") == json.size) {
            if (run == NULL) mp_write_text(&out, "");
            continue;
        }

        bool rounded = false;
        buffer_clear(&line);
        if (json_to_data_noting(json, &rounded, &line, &error) != ERROR_OK || rounded) break;
        is_too_large = cell_check_size(line.size, &error) != ERROR_OK;
        if (is_too_large) break;
        const struct sql_table *table = table_of(L, buffer_slice(&line), run);
        if (guards_documents && table != NULL && table->has_documents &&
            (may_have_tags(json) || may_have_rounded(json)))
            break;

        /* The result has either rows of one table, or other lines. */
        struct mp_reader fields = mp_reader_of(buffer_slice(&line));
        const size_t size_before = out.size;
        const bool is_row = table != NULL && open_line(&fields, "row") &&
                            row_from_fields(&out, table, number + count, fields, NULL);
        if (count == 0 && is_row) run = table;
        if (run != (is_row ? table : NULL)) {
            out.size = size_before;
            break;
        }

        if (is_row) continue;
        mp_write_string(&out, buffer_slice(&line));
        if (!may_have_tags(json)) continue;
        lua_pushboolean(L, true);
        lua_rawseti(L, TAGGED, count + 1);
    }

    buffer_deinit(&line);
    push_buffer(L, &out);
    if (is_too_large && count == 0) {
        push_text(L, error.text);
        return lua_error(L);
    }
    lua_pushinteger(L, count);
    push_u64(L, at + 1);
    lua_pushvalue(L, TAGGED);
    return 4 + (run != NULL ? push_slice(L, run->name) : 0);
}

/* ---- records of the state ---- */

enum { LINES = 2, FIRST, BYTES_MAX, KEY_SET, NUMBER, KEYS, SHAPES }; /* the stack during a scan */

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

static uint8_t first_byte(struct mp_item key)
{
    return key.type == MP_STRING && key.string.size > 0 ? key.string.data[0] : 0;
}

/* Reads the rest of the value with this head, notes its keys, and pushes its shape. Returns false,
 * and leaves any values on the stack, if the value may have a tag, or is too deep for some level.
 */
static bool push_shape(lua_State *L, struct key_set *set, struct mp_reader *reader,
                       struct mp_item head, int depth)
{
    const bool is_table = head.type == MP_MAP || head.type == MP_ARRAY;
    if (depth > VALUE_DEPTH_1_0 || !lua_checkstack(L, 3)) return false;

    lua_pushboolean(L, is_table);
    for (uint32_t i = 0; is_table && i < head.count; i++) {
        struct mp_item key = {.type = MP_INTEGER, .integer = i + 1}, inner;
        if (head.type == MP_MAP && (!mp_read(reader, &key) || first_byte(key) == '$')) return false;
        if (!mp_read(reader, &inner)) return false;
        if (set != NULL) key_set_note(set, key);

        if (inner.type != MP_MAP && inner.type != MP_ARRAY) continue;
        if (!lua_istable(L, -1)) {
            lua_pop(L, 1);
            lua_newtable(L);
        }
        push_key(L, key);
        if (!push_shape(L, set, reader, inner, depth + 1)) return false;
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
static bool scan_record(lua_State *L, struct key_set *set, struct slice wanted_parent,
                        lua_Integer position)
{
    struct mp_reader line = line_at(L, position);
    struct slice path, parent;
    struct mp_item key, head;
    uint32_t keys;
    if (!open_line(&line, "path") || !mp_skip(&line, &path) || !split_path(path, &parent, &key) ||
        !slice_equal(parent, wanted_parent) || !read_name(&line, slice_text("value")) ||
        !mp_read_array((struct mp_reader[]){mp_reader_of(path)}, &keys) || !mp_read(&line, &head) ||
        !push_shape(L, set, &line, head, (int)keys + 1))
        return false;
    lua_rawseti(L, SHAPES, position);
    push_key(L, key);
    lua_rawseti(L, KEYS, position);
    if (set == NULL) return true;

    key_set_note(set, key);
    key_set_add(set, path, luaL_checkinteger(L, NUMBER) + position - 1);
    return true;
}

/* The key set may also note keys of the line that ends the run, from before its first tag. */
static int scan_records(lua_State *L)
{
    struct slice parent = {0};
    struct key_set *set = key_set_optional(L, KEY_SET);
    luaL_checktype(L, LINES, LUA_TTABLE);
    lua_settop(L, NUMBER);
    lua_newtable(L);
    lua_newtable(L);
    luaL_argexpected(L, split_path(push_encoded(L, 1), &parent, &(struct mp_item){0}), 1, "a path");

    lua_Integer position = 1;
    while (scan_record(L, set, parent, position))
        position++;
    lua_settop(L, SHAPES);
    return 2;
}

static int hash(lua_State *L)
{
    const struct slice text = check_slice(L, 1);
    const uint64_t seed = (uint64_t)luaL_checkinteger(L, 2);
    lua_pushinteger(L, (lua_Integer)hash_seeded(text.data, text.size, seed));
    return 1;
}

int luaopen_moonclave_lines(lua_State *L)
{
    static const luaL_Reg functions[] = {{"from_json", from_json},
                                         {"keeps_digits", keeps_digits},
                                         {"scan_records", scan_records},
                                         {"checker", checker_new},
                                         {"key_set", key_set_new},
                                         {"hash", hash},
                                         {NULL, NULL}};
    checker_define(L);
    key_set_define(L);
    luaL_newlib(L, functions);
    return 1;
}
