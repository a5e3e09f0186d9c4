/*
 * Lua values as msgpack bytes and back: nil, boolean, integer, float, string, and tables of these
 * with string and integer keys, in the canonical form of base/msgpack/mp.h. Used by every VM of
 * this folder.
 *
 * A table whose keys are exactly 1..n is an array. So is an empty table, unless it is tagged as an
 * object. JSON's null is nil by itself. Within a table it is the value `null`, a light userdata of
 * the null pointer: it equals itself in every Lua state, and is true.
 */
#ifndef MOONCLAVE_REPLICATED_VM_VALUES_H
#define MOONCLAVE_REPLICATED_VM_VALUES_H

#include "base/buffer.h"
#include "base/msgpack/mp.h"
#include "replicated/state/state.h"

#include <lua.h>

/* Returns the string at `index`, borrowed from the stack; its data is null for other types. A
 * number becomes a string. */
static inline struct slice value_text(lua_State *L, int index)
{
    struct slice text;
    text.data = (const uint8_t *)lua_tolstring(L, index, &text.size);
    return text;
}
static inline const char *value_push_text(lua_State *L, struct slice text)
{
    return lua_pushlstring(L, (const char *)text.data, text.size);
}

/* Returns the number of keys of the table at `index`, which must be absolute. */
lua_Integer value_count_keys(lua_State *L, int index);

/* Returns the most levels of tables that a value may have in this Lua state. That is
 * VALUE_DEPTH_MAX, unless value_follow_level was called. Needs one free stack slot. */
unsigned value_depth_max(lua_State *L);
/* Makes that limit depend on the level of the state's budget (sandbox/budget.h). */
void value_follow_level(lua_State *L);
/* `path` has the addresses of nested tables, the outermost first. Returns true if the table at
 * `depth` is one of those before it. This runs for each table of a deep value, so it must be fast.
 */
static inline bool value_is_within_itself(const void *const *path, unsigned depth)
{
    unsigned outer = 0;
    while (path[outer] != path[depth])
        outer++;
    return outer < depth;
}

/* Pushes the reader's next value. Returns false, and pushes nothing, if the value is malformed, is
 * nested deeper than value_depth_max, or has a key that is neither a string nor an integer. Empty
 * arrays and maps without a string key are tagged. Integers above 2^63-1 become floats. The three
 * functions differ in how they treat null in a map: */
bool value_push(lua_State *L, struct mp_reader *reader); /* omits nulls: for reports of nodes */
/* keeps them as `null`: for the data of apps */
bool value_push_data(lua_State *L, struct mp_reader *reader);
/* omits them in the outermost map only */
bool value_push_arguments(lua_State *L, struct mp_reader *reader);
/* Works like value_push_data, but allows for the envelope that a node's reply may have around a
 * value of the greatest depth, as that of a live query has. */
bool value_push_reply(lua_State *L, struct mp_reader *reader);
/* Works like value_push on the first value of the bytes, but pushes nil if it fails or the bytes
 * are empty. */
bool value_push_bytes(lua_State *L, struct slice bytes);

/* Appends the value at `index` in canonical form. Raises if it contains anything but plain data,
 * and says what and where: ".items[3]: a function is not plain data". Then `out` has a part of it,
 * which the caller removes. */
void value_encode(lua_State *L, int index, struct buffer *out);

/* value_encode_with works like value_encode, under these rules. `foreign` (may be null) gets
 * everything that is not plain data. It appends one value and returns true, or returns false. */
typedef bool value_foreign(lua_State *L, int index, struct buffer *out, int depth);
struct value_rules {
    value_foreign *foreign;
    int depth;        /* The number of containers around the value. */
    size_t bytes_max; /* The limit of the whole buffer, or 0 for none. */
    /* Decides whether a table with a metatable is plain data. If null, every table is. */
    bool (*accepts)(lua_State *L, int index);
    size_t (*expect)(lua_State *L, size_t size); /* Null, or budget_expect_result. */
};
void value_encode_with(lua_State *L, int index, struct buffer *out,
                       const struct value_rules *rules);

/* Pushes one step of a path for an error's text: ".name" or "[3]". */
void value_push_step(lua_State *L, struct state_key key);
/* Returns true for a table that has no metatable, or one that does not change how its data is
 * read. */
bool value_is_plain(lua_State *L, int index);
/* Returns true for a plain table that can lose its metatable and no data, as it does when it is
 * stored in the state. */
bool value_is_storable(lua_State *L, int index);

/* A tag is a metatable whose field __jsontype says what a table is. The library dkjson uses the
 * same field for objects and arrays. VALUE_UNDECIDED is for the copy of an undecided table of the
 * state, which is an object while it is empty. VALUE_METATABLE is for tables that serve as
 * metatables, which cannot be stored. */
enum value_tag { VALUE_UNTAGGED, VALUE_OBJECT, VALUE_ARRAY, VALUE_UNDECIDED, VALUE_METATABLE };
enum value_tag value_tag_of(lua_State *L, int index);
/* Returns true if value_set_tag has set the table's metatable. */
bool value_has_own_tag(lua_State *L, int index);
/* Replaces the metatable of a table. */
void value_set_tag(lua_State *L, int index, enum value_tag tag);
/* Tags a table as an object that calls a function as its __index, and pops that function. The
 * function must raise an error or return nothing, so the table remains plain data. */
void value_check_missing_keys(lua_State *L, int index);
/* The body of a Lua function that tags its argument, or a new table for nil, and returns it.
 * Raises. */
int value_tag_argument(lua_State *L, enum value_tag tag);
/* Pushes moonclave.object, which is such a function. */
void value_push_object_function(lua_State *L);
/* Sets `object`, `array` and `null` in the table on top. */
void value_add_constructors(lua_State *L);

/* Returns true for an app's own error: a table whose `code` is a string, or whose `status` is a
 * number. */
bool value_is_rejection(lua_State *L, int index);
/* Pushes the app's own error at `index` as clients get it: a copy of the
 * table, with a code and a message in any case. `message` is the default. */
void value_push_rejection(lua_State *L, int index, const char *message);

void value_push_null(lua_State *L);
bool value_is_null(lua_State *L, int index);
/* Gives null a metatable in this Lua state: tostring(null) is "null", and misuse raises an error
 * that explains null. */
void value_name_null(lua_State *L);

/* The error for a table with the keys 1 and "1". Its %s is the key. */
#define VALUE_DUPLICATE \
    "the key %s is there as an integer and as a string: in JSON both would have the same name"

#endif
