/*
 * Converts Lua values to msgpack and back. The canonical form has the keys of a map in sorted
 * order, so they are collected and sorted first. A few keys are collected on the C stack, with
 * their values on Lua's stack. More keys need a userdata, which the garbage collector frees after
 * an error.
 */
#include "replicated/vm/values.h"

#include "base/limits.h"
#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/tree.h"

#include <assert.h>
#include <lauxlib.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FEW_KEYS    16
#define METHODS_MAX 256
/* At most this many slots are reserved before the elements are read. */
#define TABLE_HINT_MAX 4096

/* The path to the current element, for error texts. It is a list on the C stack, from the innermost
 * step outwards. */
struct step {
    const struct step *up;
    struct state_key key;
};

struct member {
    struct state_key key; /* must be the first field, for tree_compare_keys */
    int value_at;         /* The stack index of the value; 0: it is not on the stack. */
};

struct encoder {
    lua_State *L;
    struct buffer *out;
    const struct value_rules *rules;
    size_t size_before;
    size_t expected;   /* The last result of rules->expect. */
    const void **path; /* for value_is_within_itself */
};

/* The address of each name is the registry's key for the metatable of that tag. */
static const char *const tag_names[] = {[VALUE_OBJECT] = "object",
                                        [VALUE_ARRAY] = "array",
                                        [VALUE_UNDECIDED] = "undecided",
                                        [VALUE_METATABLE] = "meta"};

lua_Integer value_count_keys(lua_State *L, int index)
{
    lua_Integer count = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1))
        count++;
    return count;
}

/* ---- depth ---- */

static const char follows_level; /* Its address is a key in the registry. */

void value_follow_level(lua_State *L)
{
    lua_pushboolean(L, true);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &follows_level);
}

unsigned value_depth_max(lua_State *L)
{
    const bool follows = lua_rawgetp(L, LUA_REGISTRYINDEX, &follows_level) != LUA_TNIL;
    lua_pop(L, 1);
    return follows ? value_depth_at(budget_of(L)->level) : VALUE_DEPTH_MAX;
}

/* ---- null ---- */

void value_push_null(lua_State *L)
{
    lua_pushlightuserdata(L, NULL);
}

bool value_is_null(lua_State *L, int index)
{
    return lua_type(L, index) == LUA_TLIGHTUSERDATA && lua_touserdata(L, index) == NULL;
}

static int null_text(lua_State *L)
{
    lua_pushstring(L, value_is_null(L, 1) ? "null" : "userdata");
    return 1;
}

static int null_misused(lua_State *L)
{
    return luaL_error(L, "null is a value without fields that nothing can be done with");
}

void value_name_null(lua_State *L)
{
    static const char *const events[] = {"__index", "__newindex", "__call", "__len", "__unm",
                                         "__add",   "__sub",      "__mul",  "__div", "__idiv",
                                         "__mod",   "__pow",      "__lt",   "__le",  "__concat"};
    value_push_null(L);
    lua_createtable(L, 0, 2 + sizeof events / sizeof *events);
    for (size_t i = 0; i < sizeof events / sizeof *events; i++) {
        lua_pushcfunction(L, null_misused);
        lua_setfield(L, -2, events[i]);
    }
    lua_pushcfunction(L, null_text);
    lua_setfield(L, -2, "__tostring");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_setmetatable(L, -2);
    lua_pop(L, 1);
}

/* ---- an app's own errors ---- */

bool value_is_rejection(lua_State *L, int index)
{
    index = lua_absindex(L, index);
    if (!lua_istable(L, index)) return false;
    lua_pushliteral(L, "code");
    bool coded = lua_rawget(L, index) == LUA_TSTRING;
    lua_pushliteral(L, "status");
    bool has_status = lua_rawget(L, index) == LUA_TNUMBER;
    lua_pop(L, 2);
    return coded || has_status;
}

/* Sets a field of the table on top, if it is missing. */
static void default_field(lua_State *L, const char *name, const char *text)
{
    if (lua_getfield(L, -1, name) == LUA_TNIL) {
        /* lua_pushstring is avoided, because its cache would make the steps differ between
         * nodes. */
        lua_pushfstring(L, "%s", text);
        lua_setfield(L, -3, name);
    }
    lua_pop(L, 1);
}

void value_push_rejection(lua_State *L, int index, const char *message)
{
    lua_newtable(L);
    lua_pushnil(L);
    while (lua_next(L, index)) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, -4);
    }

    /* Readers ignore a status that is not an integer, so 429.0 would lose its meaning. */
    int is_whole = false;
    lua_Integer status =
        lua_getfield(L, -1, "status") == LUA_TNUMBER ? lua_tointegerx(L, -1, &is_whole) : 0;
    lua_pop(L, 1);
    if (is_whole) {
        lua_pushinteger(L, status);
        lua_setfield(L, -2, "status");
    }

    default_field(L, "code", error_name(ERROR_REJECTED));
    default_field(L, "message", message);
}

/* ---- metatables ---- */

static bool has_any_event(lua_State *L, int index, const char *const events[3])
{
    if (!lua_getmetatable(L, index)) return false;
    lua_pop(L, 1);
    for (int i = 0; i < 3; i++) {
        if (luaL_getmetafield(L, index, events[i]) == LUA_TNIL) continue;
        lua_pop(L, 1);
        return true;
    }
    return false;
}

/* Returns true for a list whose class only gives it methods, like Penlight's List. The elements of
 * such a list are all of its data. Fields that begin with "_" belong to the class itself. A list
 * class has `..`, which distinguishes an empty list from an empty object. */
static bool is_list_with_methods(lua_State *L, int index)
{
    static const char *const events[] = {"__newindex", "__pairs", "__len"};
    index = lua_absindex(L, index);
    const int top = lua_gettop(L), class = top + 2;
    lua_Integer count = 0, last = 0;
    bool is = lua_checkstack(L, 6) && !has_any_event(L, index, events) &&
              luaL_getmetafield(L, index, "__concat") != LUA_TNIL &&
              luaL_getmetafield(L, index, "__index") == LUA_TTABLE &&
              luaL_getmetafield(L, class, "__index") == LUA_TNIL;

    for (lua_pushnil(L); is && lua_next(L, class); lua_pop(L, 1)) {
        is = ++count <= METHODS_MAX && lua_type(L, -2) == LUA_TSTRING &&
             (lua_isfunction(L, -1) || lua_rawequal(L, -1, class) || *lua_tostring(L, -2) == '_');
    }

    for (count = 0, lua_pushnil(L); is && lua_next(L, index); lua_pop(L, 1), count++) {
        is = lua_isinteger(L, -2) && lua_tointeger(L, -2) > 0;
        if (is && lua_tointeger(L, -2) > last) last = lua_tointeger(L, -2);
    }

    lua_settop(L, top);
    return is && last == count;
}

bool value_is_plain(lua_State *L, int index)
{
    static const char *const events[] = {"__index", "__pairs", "__len"};
    return value_has_own_tag(L, index) || !has_any_event(L, index, events) ||
           is_list_with_methods(L, index);
}

/* A stored table may lose the class of a list, or the tag of its JSON type. If a library's tag has
 * metamethods that are not listed here, their loss leads to an error, never to a wrong result. */
bool value_is_storable(lua_State *L, int index)
{
    static const char *const events[] = {"__newindex", "__eq", "__tostring"};
    if (!lua_getmetatable(L, index)) return true;
    lua_pop(L, 1);
    enum value_tag tag = value_tag_of(L, index);
    if (tag == VALUE_UNTAGGED || tag == VALUE_METATABLE) return is_list_with_methods(L, index);
    return value_is_plain(L, index) && !has_any_event(L, index, events);
}

static void push_new_tag(lua_State *L, enum value_tag tag)
{
    lua_createtable(L, 0, 2);
    lua_pushstring(L, tag_names[tag]);
    lua_setfield(L, -2, "__jsontype");
    lua_pushboolean(L, true);
    lua_rawsetp(L, -2, tag_names);
}

void value_check_missing_keys(lua_State *L, int index)
{
    index = lua_absindex(L, index);
    push_new_tag(L, VALUE_OBJECT);
    lua_insert(L, -2);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, index);
}

static void push_tag(lua_State *L, enum value_tag tag)
{
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &tag_names[tag]) == LUA_TTABLE) return;
    lua_pop(L, 1);
    push_new_tag(L, tag);
    lua_pushvalue(L, -1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &tag_names[tag]);
}

void value_set_tag(lua_State *L, int index, enum value_tag tag)
{
    index = lua_absindex(L, index);
    push_tag(L, tag);
    lua_setmetatable(L, index);
}

enum value_tag value_tag_of(lua_State *L, int index)
{
    if (!lua_istable(L, index) || luaL_getmetafield(L, index, "__jsontype") == LUA_TNIL)
        return VALUE_UNTAGGED;
    const char *name = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : "";
    enum value_tag tag = VALUE_METATABLE;
    while (tag > VALUE_UNTAGGED && (*name != *tag_names[tag] || strcmp(name, tag_names[tag]) != 0))
        tag--;
    lua_pop(L, 1);
    return tag;
}

bool value_has_own_tag(lua_State *L, int index)
{
    if (!lua_getmetatable(L, index)) return false;
    bool own = lua_rawgetp(L, -1, tag_names) != LUA_TNIL;
    lua_pop(L, 2);
    return own;
}

int value_tag_argument(lua_State *L, enum value_tag tag)
{
    lua_settop(L, 1);
    if (lua_isnil(L, 1)) {
        lua_newtable(L);
        lua_replace(L, 1);
    }
    luaL_checktype(L, 1, LUA_TTABLE);
    if (lua_getmetatable(L, 1) && !value_has_own_tag(L, 1))
        return luaL_error(L, "the table has a metatable already");
    value_set_tag(L, 1, tag);
    lua_settop(L, 1);
    return 1;
}

static int object(lua_State *L)
{
    return value_tag_argument(L, VALUE_OBJECT);
}

static int array(lua_State *L)
{
    return value_tag_argument(L, VALUE_ARRAY);
}

void value_add_constructors(lua_State *L)
{
    luaL_setfuncs(L, (const luaL_Reg[]){{"object", object}, {"array", array}, {NULL, NULL}}, 0);
    value_push_null(L);
    lua_setfield(L, -2, "null");
}

void value_push_object_function(lua_State *L)
{
    lua_pushcfunction(L, object);
}

/* ---- bytes to Lua ---- */

static int table_hint(uint32_t count)
{
    return count < TABLE_HINT_MAX ? (int)count : TABLE_HINT_MAX;
}

static bool push_item(lua_State *L, struct mp_reader *reader, const struct mp_item *item, int depth,
                      int nulls_from);

static bool push_array(lua_State *L, struct mp_reader *reader, uint32_t count, int depth,
                       int nulls_from)
{
    lua_createtable(L, table_hint(count), 0);
    for (uint32_t i = 1; i <= count; i++) {
        struct mp_item item;
        if (!mp_read(reader, &item)) return false;
        if (item.type == MP_NIL)
            value_push_null(L);
        else if (!push_item(L, reader, &item, depth + 1, nulls_from))
            return false;
        lua_rawseti(L, -2, i);
    }
    if (count == 0) value_set_tag(L, -1, VALUE_ARRAY);
    return true;
}

static bool push_map(lua_State *L, struct mp_reader *reader, uint32_t count, int depth,
                     int nulls_from)
{
    bool has_name = false; /* A table with a string key needs no tag to stay a map. */
    lua_createtable(L, 0, table_hint(count));
    for (uint32_t i = 0; i < count; i++) {
        struct mp_item item;
        if (!mp_read(reader, &item) || (item.type != MP_STRING && item.type != MP_INTEGER))
            return false;
        bool is_name = item.type == MP_STRING;
        tree_push_key(L, is_name ? state_key_string(item.string) : state_key_integer(item.integer));

        if (!mp_read(reader, &item)) return false;
        if (is_name && (item.type != MP_NIL || depth >= nulls_from)) has_name = true;
        if (item.type == MP_NIL && depth >= nulls_from)
            value_push_null(L);
        else if (!push_item(L, reader, &item, depth + 1, nulls_from))
            return false;
        lua_rawset(L, -3);
    }

    if (!has_name) value_set_tag(L, -1, VALUE_OBJECT);
    return true;
}

/* Checks the depth, and reserves stack slots for a table, a key, a value and a new tag. */
static bool may_nest(lua_State *L, int depth)
{
    return lua_checkstack(L, 6) && (depth < VALUE_DEPTH_1_0 || depth < (int)value_depth_max(L));
}

static bool push_item(lua_State *L, struct mp_reader *reader, const struct mp_item *item, int depth,
                      int nulls_from)
{
    switch (item->type) {
    case MP_NIL: lua_pushnil(L); return true;
    case MP_BOOLEAN: lua_pushboolean(L, item->boolean); return true;
    case MP_INTEGER: lua_pushinteger(L, item->integer); return true;
    case MP_UNSIGNED: lua_pushnumber(L, (lua_Number)item->unsigned_integer); return true;
    case MP_FLOAT: lua_pushnumber(L, item->number); return true;
    case MP_STRING: value_push_text(L, item->string); return true;
    case MP_ARRAY:
        return may_nest(L, depth) && push_array(L, reader, item->count, depth, nulls_from);
    case MP_MAP: return may_nest(L, depth) && push_map(L, reader, item->count, depth, nulls_from);
    }
    return false;
}

/* The value itself has this `depth`. Maps keep their nulls from the depth `nulls_from` on. */
static bool push(lua_State *L, struct mp_reader *reader, int depth, int nulls_from)
{
    int top = lua_gettop(L);
    struct mp_item item;
    if (lua_checkstack(L, 4) && mp_read(reader, &item) &&
        push_item(L, reader, &item, depth, nulls_from))
        return true;
    lua_settop(L, top);
    return false;
}

bool value_push(lua_State *L, struct mp_reader *reader)
{
    return push(L, reader, 0, VALUE_DEPTH_MAX);
}

bool value_push_bytes(lua_State *L, struct slice bytes)
{
    struct mp_reader reader = mp_reader_of(bytes);
    bool valid = bytes.size > 0 && value_push(L, &reader);
    if (!valid) lua_pushnil(L);
    return valid;
}

bool value_push_data(lua_State *L, struct mp_reader *reader)
{
    return push(L, reader, 0, 0);
}

bool value_push_reply(lua_State *L, struct mp_reader *reader)
{
    const int depth = VALUE_DEPTH_MAX - MP_SCAN_DEPTH_MAX;
    return push(L, reader, depth, depth);
}

bool value_push_arguments(lua_State *L, struct mp_reader *reader)
{
    return push(L, reader, 0, 1);
}

/* ---- Lua to bytes ---- */

void value_encode(lua_State *L, int index, struct buffer *out)
{
    value_encode_with(L, index, out, &(struct value_rules){0});
}

static void encode(struct encoder *encoder, int index, int depth, const struct step *where);

static void encode_array(struct encoder *encoder, int index, lua_Integer count, int depth,
                         const struct step *where)
{
    lua_State *L = encoder->L;
    mp_write_array(encoder->out, (uint32_t)count);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_rawgeti(L, index, i);
        encode(encoder, lua_gettop(L), depth + 1, &(struct step){where, state_key_integer(i)});
        lua_pop(L, 1);
    }
}

/* A key may contain any bytes, so only short texts are shown. */
void value_push_step(lua_State *L, struct state_key key)
{
    if (!key.is_string) {
        lua_pushfstring(L, "[%I]", (LUAI_UACINT)key.integer);
    } else if (utf8_valid(key.string) && key.string.size <= 64) {
        lua_pushliteral(L, ".");
        value_push_text(L, key.string);
        lua_concat(L, 2);
    } else {
        lua_pushliteral(L, "[...]");
    }
}

/* Adds the path from the outside in, such as ".items[3]", and returns its number of steps. A long
 * path is cut, so that the reason after it stays in the message. */
static unsigned add_path(luaL_Buffer *text, const struct step *where)
{
    if (!where) return 0;
    const unsigned before = add_path(text, where->up);
    if (before < VALUE_DEPTH_1_0) {
        value_push_step(text->L, where->key);
        luaL_addvalue(text);
    }
    if (before == VALUE_DEPTH_1_0) luaL_addstring(text, "...");
    return before + 1;
}

static _Noreturn void reject(struct encoder *encoder, const struct step *where, const char *format,
                             const char *what)
{
    lua_State *L = encoder->L;
    luaL_Buffer text;
    luaL_where(L, 1);
    lua_pushfstring(L, format, what);
    luaL_buffinit(L, &text);
    add_path(&text, where);
    if (where) luaL_addstring(&text, ": ");
    luaL_pushresult(&text);
    lua_insert(L, -2);
    lua_concat(L, 3);
    lua_error(L);
    abort(); /* lua_error does not return, but its prototype does not say so */
}

/* Raises if the table has both 1 and "1". The members are sorted, with the integers first. */
static void reject_duplicates(struct encoder *encoder, const struct member *members, size_t count,
                              const struct step *where)
{
    size_t integers = 0;
    while (integers < count && !members[integers].key.is_string)
        integers++;
    for (size_t i = integers; integers > 0 && i < count; i++) {
        struct state_key integer_key = {.is_string = false};
        if (!slice_integer(members[i].key.string, &integer_key.integer)) continue;
        if (!bsearch(&integer_key, members, integers, sizeof *members, tree_compare_keys)) continue;
        reject(encoder, where, VALUE_DUPLICATE, (const char *)members[i].key.string.data);
    }
}

/* Pushes a userdata with the sorted keys of a table, which are all valid. */
static struct member *push_members(lua_State *L, int index, size_t count)
{
    struct member *members = lua_newuserdatauv(L, count * sizeof *members, 0);
    lua_pushnil(L);
    for (size_t i = 0; i < count && lua_next(L, index); i++, lua_pop(L, 1)) {
        members[i].value_at = 0;
        tree_to_key(L, -2, &members[i].key);
    }
    qsort(members, count, sizeof *members, tree_compare_keys);
    return members;
}

static void encode_map(struct encoder *encoder, int index, const struct member *members,
                       size_t count, int depth, const struct step *where)
{
    lua_State *L = encoder->L;
    reject_duplicates(encoder, members, count, where);
    mp_write_map(encoder->out, (uint32_t)count);
    for (const struct member *member = members; member < members + count; member++) {
        tree_write_key(member->key, encoder->out);
        if (!member->value_at) {
            tree_push_key(L, member->key);
            lua_rawget(L, index);
        }
        encode(encoder, member->value_at ? member->value_at : lua_gettop(L), depth + 1,
               &(struct step){where, member->key});
        if (!member->value_at) lua_pop(L, 1);
    }
}

/* Inserts a member into the `count` sorted ones. */
static void insert_member(struct member *members, size_t count, struct member member)
{
    for (; count > 0 && state_key_compare(members[count - 1].key, member.key) > 0; count--)
        members[count] = members[count - 1];
    members[count] = member;
}

/* Only deep tables are compared with those around them. So shallow values cost nothing, and a walk
 * goes round a cycle no more often than it does at level 5. */
static bool is_too_deep(struct encoder *encoder, int index, int depth)
{
    lua_State *L = encoder->L;
    const unsigned own_depth = (unsigned)(depth - encoder->rules->depth);
    if (depth >= VALUE_DEPTH_1_0 && (!lua_checkstack(L, 1) || depth >= (int)value_depth_max(L)))
        return true;
    encoder->path[own_depth] = lua_topointer(L, index);
    return depth >= VALUE_DEPTH_1_0 && value_is_within_itself(encoder->path, own_depth);
}

/* One pass counts the keys, finds the largest, and collects the first few. The keys are 1..n if the
 * count and the largest are equal and all keys are positive integers. */
static void encode_table(struct encoder *encoder, int index, int depth, const struct step *where)
{
    lua_State *L = encoder->L;
    if (is_too_deep(encoder, index, depth))
        reject(encoder, where, "nested too deep, or within itself", NULL);
    luaL_checkstack(L, 2 * FEW_KEYS + 12, "in a nested value");
    const struct value_rules *rules = encoder->rules;
    const int top = lua_gettop(L);

    const bool has_metatable = lua_getmetatable(L, index);
    const enum value_tag tag = has_metatable ? value_tag_of(L, index) : VALUE_UNTAGGED;
    if (has_metatable) lua_pop(L, 1);
    if (has_metatable && rules->accepts && !rules->accepts(L, index)) {
        if (rules->foreign && rules->foreign(L, index, encoder->out, depth)) return;
        reject(encoder, where, "%s is not plain data",
               tag == VALUE_METATABLE ? "a metatable" : "a table with a metatable");
    }

    struct member few[FEW_KEYS];
    size_t count = 0;
    int64_t last = 0;
    bool array = true, valid = true;
    for (lua_pushnil(L); lua_next(L, index); count++) {
        struct state_key key = state_key_integer(0);
        valid &= tree_to_key(L, -2, &key);
        array = array && !key.is_string && key.integer > 0;
        if (array && key.integer > last) last = key.integer;
        if (count < FEW_KEYS) {
            insert_member(few, count, (struct member){key, top + 2 * (int)count + 2});
            lua_pushvalue(L, -2);
        } else {
            lua_pop(L, 1);
        }
    }
    if (count > UINT32_MAX) reject(encoder, where, "a table of over 2^32 keys is too large", NULL);
    if (!valid) reject(encoder, where, "a key is a string or an integer, nothing else", NULL);

    if (array && last == (int64_t)count && tag != VALUE_OBJECT &&
        !(tag == VALUE_UNDECIDED && count == 0))
        encode_array(encoder, index, last, depth, where);
    else
        encode_map(encoder, index, count > FEW_KEYS ? push_members(L, index, count) : few, count,
                   depth, where);
    lua_settop(L, top);
}

static void encode(struct encoder *encoder, int index, int depth, const struct step *where)
{
    lua_State *L = encoder->L;
    const struct value_rules *rules = encoder->rules;
    int type = lua_type(L, index);
    struct slice text = type == LUA_TSTRING ? value_text(L, index) : (struct slice){0};
    if (rules->bytes_max > 0 && encoder->out->size + text.size > rules->bytes_max) {
        char limit[ERROR_TEXT_MAX];
        snprintf(limit, sizeof limit, "%zu", rules->bytes_max - encoder->size_before);
        reject(encoder, where, "the value is too large: value_bytes_max is %s", limit);
    }
    if (rules->expect && encoder->out->size + text.size > encoder->expected)
        encoder->expected = rules->expect(L, encoder->out->size + text.size);

    if (type == LUA_TSTRING) {
        if (text.size > UINT32_MAX)
            reject(encoder, where, "a string of over 4 GiB is too large", NULL);
        mp_write_string(encoder->out, text);
    } else if (type == LUA_TNUMBER) {
        if (lua_isinteger(L, index))
            mp_write_integer(encoder->out, lua_tointeger(L, index));
        else
            mp_write_float(encoder->out, lua_tonumber(L, index));
    } else if (type == LUA_TTABLE) {
        encode_table(encoder, index, depth, where);
    } else if (type == LUA_TBOOLEAN) {
        mp_write_boolean(encoder->out, lua_toboolean(L, index));
    } else if (type == LUA_TNIL || value_is_null(L, index)) {
        mp_write_nil(encoder->out);
    } else if (!rules->foreign || !rules->foreign(L, index, encoder->out, depth)) {
        reject(encoder, where, "a %s is not plain data", lua_typename(L, type));
    }
}

void value_encode_with(lua_State *L, int index, struct buffer *out, const struct value_rules *rules)
{
    const void *path[MP_SCAN_DEPTH_MAX];
    assert(VALUE_DEPTH_MAX - rules->depth <= MP_SCAN_DEPTH_MAX);
    struct encoder encoder = {L, out, rules, .size_before = out->size, .path = path};
    encode(&encoder, lua_absindex(L, index), rules->depth, NULL);
}
