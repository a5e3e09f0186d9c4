/*
 * URLs and forms contain only text, so text in the form of the declared number or boolean is
 * converted. Null means missing, except for the type "any", and in a patch.
 *
 * Tables are walked in the order of their names, so that every node reports the same mistakes and
 * charges the same steps. The message describes one mistake: a wrong value before an unknown name,
 * and that before a missing one.
 */
#include "replicated/vm/type_rules.h"

#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#define NAME_SHOWN   100 /* A path shows this many bytes of a name. */
#define MISTAKES_MAX 20
#define SORT_STEPS   4 /* for each name of a table that is sorted */

/* ---- types: each conversion pushes what the value on top stands for, or returns false. `text` is
 * that value if it is a string, and empty otherwise. ---- */

static bool to_boolean(lua_State *L, struct slice text)
{
    bool value = slice_is(text, "true");
    if (!value && !slice_is(text, "false")) return false;
    lua_pushboolean(L, value);
    return true;
}

/* From 2^53 on, several integers are rounded to the same float. */
static bool may_be_rounded(lua_State *L)
{
    if (lua_type(L, -1) != LUA_TNUMBER || lua_isinteger(L, -1)) return false;
    return isfinite(lua_tonumber(L, -1)) && fabs(lua_tonumber(L, -1)) >= 0x1p53;
}

/* 10.0 counts as 10, because some languages do not distinguish them. */
static bool to_integer(lua_State *L, struct slice text)
{
    if (may_be_rounded(L)) return false;
    int whole = false;
    int64_t integer = lua_type(L, -1) == LUA_TNUMBER ? lua_tointegerx(L, -1, &whole) : 0;
    if (!whole && !slice_integer(text, &integer)) return false;
    lua_pushinteger(L, integer);
    return true;
}

/* Only decimal text is accepted, although Lua would also read "0x10" and " 1 ". 1e999 is rejected,
 * as in JSON. */
static bool to_number(lua_State *L, struct slice text)
{
    const char *digits = (const char *)text.data;
    return strspn(digits, "0123456789+-.eE") == text.size && isfinite(strtod(digits, NULL)) &&
           lua_stringtonumber(L, digits);
}

/* Returns true if the table on top has only the keys 1 to n. */
static bool is_list(lua_State *L)
{
    const int list = lua_gettop(L);
    lua_Integer left = value_count_keys(L, list);
    for (; left > 0 && lua_rawgeti(L, list, left) != LUA_TNIL; left--)
        lua_pop(L, 1);
    lua_settop(L, list);
    return left == 0;
}

static bool to_list(lua_State *L, struct slice text)
{
    (void)text;
    if (!lua_istable(L, -1) || !is_list(L)) return false;
    lua_pushvalue(L, -1);
    return true;
}

/* Text is what a column of the type "string" can store. */
static bool is_text(struct slice text)
{
    return utf8_valid(text) && (text.size == 0 || !memchr(text.data, 0, text.size));
}

static const struct declared_type {
    const char *name;
    int accepted; /* the Lua type whose values need no conversion */
    bool (*convert)(lua_State *L, struct slice text);
} types[] = {
    [TYPE_ANY] = {"any", LUA_TNONE, NULL},
    [TYPE_BOOLEAN] = {"boolean", LUA_TBOOLEAN, to_boolean},
    [TYPE_BYTES] = {"bytes", LUA_TSTRING, NULL},
    [TYPE_INTEGER] = {"integer", LUA_TNONE, to_integer},
    [TYPE_LIST] = {"list", LUA_TNONE, to_list},
    [TYPE_MAP] = {"map", LUA_TTABLE, NULL},
    [TYPE_NUMBER] = {"number", LUA_TNUMBER, to_number},
    [TYPE_RECORD] = {"record", LUA_TTABLE, NULL},
    [TYPE_STRING] = {"string", LUA_TSTRING, NULL},
};

/* The location of a value within a call's arguments. The outermost place is the command or
 * query. */
struct place {
    const struct place *outer;
    struct slice name;
    lua_Integer position; /* the index in a list; 0: the value has a name */
};

/* The message describes the first mistake of the highest rank. */
enum rank { RANK_NONE, RANK_MISSING, RANK_UNKNOWN, RANK_WRONG };

/* One check of a value. */
struct walk {
    lua_State *L;
    int fields, message; /* stack indexes, whose values are nil until there is a mistake */
    int count;           /* of the mistakes in `fields` */
    enum rank rank;      /* of the message */
};

/* ---- texts: each function pushes its text and returns it ---- */

static const char *push_path(lua_State *L, const struct place *place)
{
    if (!place->outer) return lua_pushliteral(L, "");
    if (place->position > 0)
        return lua_pushfstring(L, "%s[%I]", push_path(L, place->outer), place->position);
    const char *name = value_push_text(L, utf8_for_message(place->name, NAME_SHOWN));
    return lua_pushfstring(L, "%s%s%s", push_path(L, place->outer), place->outer->outer ? "." : "",
                           name);
}

static const char *push_function(lua_State *L, const struct place *place)
{
    return place->outer ? push_function(L, place->outer) : value_push_text(L, place->name);
}

/* Names the type of the value on top. The value itself may be a secret that a handler has passed by
 * mistake, and the message reaches its client. */
static const char *push_shown(lua_State *L)
{
    if (value_is_null(L, -1)) return "null";
    if (lua_isinteger(L, -1)) return "an integer";
    if (lua_type(L, -1) == LUA_TNUMBER && isfinite(lua_tonumber(L, -1))) return "a float";
    if (lua_type(L, -1) == LUA_TNUMBER) return "infinite or NaN";
    if (lua_istable(L, -1) && lua_rawlen(L, -1) > 0 && is_list(L) &&
        value_tag_of(L, -1) != VALUE_OBJECT)
        return "a list";
    if (lua_type(L, -1) != LUA_TSTRING) return lua_pushfstring(L, "a %s", luaL_typename(L, -1));
    const struct slice text = value_text(L, -1);
    if (!utf8_valid(text)) return "bytes that are not UTF-8";
    return is_text(text) ? "a string" : "text with a zero byte";
}

/* ---- mistakes: the `report` functions leave the stack as they find it, apart from `shown` ---- */

/* Orders paths bytewise, except that [2] comes before [10]. */
static bool is_before(const char *a, const char *b)
{
    for (; *a != 0 && *a == *b; a++, b++) {
        if (*a != '[') continue;
        const size_t digits_a = strspn(a + 1, "0123456789"), digits_b = strspn(b + 1, "0123456789");
        if (digits_a != digits_b) return digits_a < digits_b;
    }
    return (unsigned char)*a < (unsigned char)*b;
}

static bool is_full(const struct walk *walk)
{
    return walk->count == MISTAKES_MAX;
}

/* Inserts { path, rule } into the sorted list of mistakes, and pushes it. */
static void push_mistake(struct walk *walk, const struct place *place, const char *broken)
{
    lua_State *L = walk->L;
    luaL_checkstack(L, 200, NULL); /* This is also enough for the paths in a message. */
    if (walk->count == 0) {
        lua_newtable(L);
        lua_replace(L, walk->fields);
    }

    lua_createtable(L, 0, 4);
    const int mistake = lua_gettop(L);
    lua_pushstring(L, broken);
    lua_setfield(L, mistake, "rule");
    const char *path = push_path(L, place);
    lua_setfield(L, mistake, "path");

    int at = ++walk->count;
    for (; at > 1; at--) {
        lua_rawgeti(L, walk->fields, at - 1);
        lua_getfield(L, -1, "path");
        if (!is_before(path, lua_tostring(L, -1))) break;
        lua_pop(L, 1);
        lua_rawseti(L, walk->fields, at);
    }
    lua_settop(L, mistake);
    lua_pushvalue(L, mistake);
    lua_rawseti(L, walk->fields, at);
}

/* Pops a message, and keeps it unless the present one has at least this rank. */
static void keep_message(struct walk *walk, enum rank rank)
{
    if (rank > walk->rank) lua_copy(walk->L, -1, walk->message);
    if (rank > walk->rank) walk->rank = rank;
    lua_pop(walk->L, 1);
}

/* `shown` describes the wrong value. */
static void explain(struct walk *walk, const struct type_rule *rule, const struct place *place,
                    const char *shown)
{
    lua_State *L = walk->L;
    const char *function = push_function(L, place), *path = push_path(L, place);
    if (place->outer)
        lua_pushfstring(L, "%s: the argument '%s' must be %s, not %s", function, path,
                        value_push_text(L, rule->text), shown);
    else
        lua_pushfstring(L, "%s takes named arguments, in a table, not %s", function, shown);
    keep_message(walk, RANK_WRONG);
}

/* Reports that the value on top breaks a rule. A null `shown` lets the value describe itself. */
static void report_wrong(struct walk *walk, const struct type_rule *rule, const struct place *place,
                         const char *broken, const char *shown)
{
    const int top = lua_gettop(walk->L);
    if (is_full(walk)) return;
    push_mistake(walk, place, broken);
    lua_settop(walk->L, top);
    explain(walk, rule, place, shown ? shown : push_shown(walk->L));
    lua_settop(walk->L, top);
}

static void report_missing(struct walk *walk, const struct type_rule *rule,
                           const struct place *place)
{
    lua_State *L = walk->L;
    const int top = lua_gettop(L);
    push_mistake(walk, place, "required");
    const char *function = push_function(L, place), *path = push_path(L, place);
    lua_pushfstring(L, "%s: the argument '%s' is missing: give %s", function, path,
                    value_push_text(L, rule->text));
    keep_message(walk, RANK_MISSING);
    lua_settop(L, top);
}

/* `rule` is that of the record around `place`. */
static void report_unknown(struct walk *walk, const struct type_rule *rule,
                           const struct place *place)
{
    lua_State *L = walk->L;
    const int top = lua_gettop(L);
    push_mistake(walk, place, "unknown");
    const char *function = push_function(L, place), *path = push_path(L, place);
    const char *owner = place->outer->outer ? push_path(L, place->outer) : "it";
    lua_pushfstring(L, "%s has no argument '%s': %s takes %s", function, path, owner,
                    value_push_text(L, rule->takes));
    keep_message(walk, RANK_UNKNOWN);
    lua_settop(L, top);
}

/* ---- checks: each takes the value on top, and leaves it there in its declared form ---- */

static void check(struct walk *walk, const struct type_rule *rule, const struct place *place);

static void push_default(lua_State *L, const struct type_rule *rule)
{
    struct mp_reader reader = mp_reader_of(rule->initial);
    if (rule->is_sandboxed) budget_charge_bytes(L, rule->initial.size);
    value_push_data(L, &reader);
}

static int compare_names(const void *a, const void *b)
{
    return slice_compare(*(const struct slice *)a, *(const struct slice *)b);
}

/* Pushes and returns the `count` keys of the table on top, sorted and borrowed from that table.
 * Returns null, and pushes nothing, if a key is not a string. */
static const struct slice *push_names(lua_State *L, const struct type_rule *rule, size_t count)
{
    const int table = lua_gettop(L);
    struct slice *names = lua_newuserdatauv(L, count * sizeof *names, 0);
    size_t found = 0, bytes = 0;
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) {
        if (lua_type(L, -2) != LUA_TSTRING) continue;
        names[found] = value_text(L, -2);
        bytes += names[found++].size;
    }
    if (rule->is_sandboxed) budget_charge(L, count * SORT_STEPS);
    if (rule->is_sandboxed) budget_charge_bytes(L, bytes * SORT_STEPS);
    qsort(names, found, sizeof *names, compare_names);
    if (found == count) return names;
    lua_pop(L, 1);
    return NULL;
}

/* Reports or removes the keys of a record that are not among its fields. */
static void check_unknown(struct walk *walk, const struct type_rule *rule,
                          const struct place *place)
{
    lua_State *L = walk->L;
    const int table = lua_gettop(L);
    const size_t count = (size_t)value_count_keys(L, table);
    const struct slice *names = push_names(L, rule, count);
    if (!names) report_wrong(walk, rule, place, "type", "a table with numbers as keys");

    const struct type_rule *field = rule->inner, *end = field + rule->count;
    for (size_t i = 0; names && i < count && !is_full(walk); i++) {
        while (field < end && slice_compare(field->name, names[i]) < 0)
            field++;
        if (field < end && slice_equal(field->name, names[i])) continue;
        if (rule->ignores_unknown) {
            value_push_text(L, names[i]);
            lua_pushnil(L);
            lua_rawset(L, table);
        } else {
            report_unknown(walk, rule, &(struct place){place, names[i], 0});
        }
    }

    lua_settop(L, table);
}

/* Replaces the value on top, which is nil or null, by the value that the field gets. */
static void check_absent(struct walk *walk, const struct type_rule *record,
                         const struct type_rule *field, const struct place *place)
{
    lua_State *L = walk->L;
    if (record->is_patch) {
        if (!lua_isnil(L, -1) && !field->is_optional)
            report_wrong(walk, field, place, "type", NULL);
        return;
    }
    lua_pop(L, 1);
    if (field->initial.size > 0) {
        push_default(L, field);
        check(walk, field, place); /* Its own fields may have defaults. */
        return;
    }
    lua_pushnil(L);
    if (!field->is_optional) report_missing(walk, field, place);
}

static void check_fields(struct walk *walk, const struct type_rule *rule, const struct place *place,
                         lua_Integer keys)
{
    lua_State *L = walk->L;
    const int table = lua_gettop(L);
    lua_Integer unknown = keys, kept = 0;
    if (rule->is_sandboxed) budget_charge(L, (uint64_t)keys + rule->count);

    for (const struct type_rule *field = rule->inner;
         field < rule->inner + rule->count && !is_full(walk); field++, lua_settop(L, table)) {
        const struct place inner = {place, field->name, 0};
        value_push_text(L, field->name);
        const int given = lua_rawget(L, table);
        const bool is_kept = given == types[field->kind].accepted ||
                             (field->kind == TYPE_INTEGER && lua_isinteger(L, -1));

        unknown -= given != LUA_TNIL;
        if (given == LUA_TNIL || (given == LUA_TLIGHTUSERDATA && field->kind != TYPE_ANY))
            check_absent(walk, rule, field, &inner);
        else
            check(walk, field, &inner);

        kept += is_kept;
        if (!is_kept && (given != LUA_TNIL || !lua_isnil(L, -1))) {
            value_push_text(L, field->name);
            lua_insert(L, -2);
            if (rule->is_sandboxed) order_will_assign(L, table);
            lua_rawset(L, table);
        }
    }

    if (unknown > 0 && !is_full(walk)) check_unknown(walk, rule, place);

    /* Without the tag, an empty table would be a list. */
    if (kept > 0 || (keys > 0 && value_count_keys(L, table) > 0)) return;
    value_set_tag(L, table, VALUE_OBJECT);
}

static void check_entries(struct walk *walk, const struct type_rule *rule,
                          const struct place *place, lua_Integer count)
{
    lua_State *L = walk->L;
    const int table = lua_gettop(L);
    const struct slice *names = push_names(L, rule, (size_t)count);
    if (!names) report_wrong(walk, rule, place, "type", "a table with numbers as keys");

    for (lua_Integer i = 0; names && i < count && !is_full(walk); i++) {
        if (!is_text(names[i])) {
            report_wrong(walk, rule, place, "type", "a table with a key that is not text");
            break;
        }

        value_push_text(L, names[i]);
        lua_pushvalue(L, -1);
        lua_rawget(L, table);
        check(walk, rule->inner, &(struct place){place, names[i], 0});
        lua_rawset(L, table);
    }

    lua_settop(L, table);
    if (count == 0) value_set_tag(L, table, VALUE_OBJECT);
}

static void check_items(struct walk *walk, const struct type_rule *rule, const struct place *place,
                        lua_Integer count)
{
    if (rule->is_sandboxed) budget_charge(walk->L, (uint64_t)count);
    if (count == 0) value_set_tag(walk->L, -1, VALUE_ARRAY);
    for (lua_Integer i = 1; i <= count && !is_full(walk); i++) {
        lua_rawgeti(walk->L, -1, i);
        check(walk, rule->inner, &(struct place){.outer = place, .position = i});
        lua_rawseti(walk->L, -2, i);
    }
}

static lua_Integer count_characters(struct slice text)
{
    size_t count = text.size;
    for (size_t i = 0; i < text.size; i++)
        count -= (text.data[i] & 0xc0) == 0x80;
    return (lua_Integer)count;
}

/* `size` is the number of characters, bytes or items, or negative for a number, which is compared
 * itself. Lua compares integers with floats exactly. */
static void check_range(struct walk *walk, const struct type_rule *rule, const struct place *place,
                        lua_Integer size)
{
    lua_State *L = walk->L;
    const int value = lua_gettop(L), measure = value + 1;
    if (size >= 0)
        lua_pushinteger(L, size);
    else
        lua_pushvalue(L, value);

    const bool is_below = value_push_bytes(L, rule->min) && lua_compare(L, measure, -1, LUA_OPLT);
    if (is_below || (value_push_bytes(L, rule->max) && lua_compare(L, -1, measure, LUA_OPLT))) {
        push_mistake(walk, place, is_below ? "min" : "max");
        lua_pushvalue(L, -2);
        lua_setfield(L, -2, "limit");
        lua_pushvalue(L, measure);
        if (size >= 0) lua_setfield(L, -2, "size");
        const char *side = is_below ? "a smaller one" : "a larger one";
        explain(walk, rule, place, size >= 0 ? lua_pushfstring(L, "one of %I", size) : side);
    }

    lua_settop(L, value);
}

static bool is_choice(lua_State *L, const struct type_rule *rule)
{
    struct mp_reader reader = mp_reader_of(rule->one_of);
    struct mp_item item;
    if (rule->is_sandboxed) budget_charge_bytes(L, rule->one_of.size);
    while (mp_read(&reader, &item)) {
        if (item.type == MP_STRING && slice_equal(item.string, value_text(L, -1))) return true;
        if (item.type == MP_INTEGER && item.integer == lua_tointeger(L, -1)) return true;
    }
    return false;
}

/* Returns true for an object in the place of a list, or for the opposite. Lua code cannot be
 * expected to tag its empty tables, so only a route, which gets JSON, rejects those. */
static bool is_other_table(lua_State *L, const struct type_rule *rule)
{
    const bool has_first = lua_rawgeti(L, -1, 1) != LUA_TNIL;
    lua_pop(L, 1);
    if (rule->kind == TYPE_LIST)
        return (has_first || !rule->is_sandboxed) && value_tag_of(L, -1) == VALUE_OBJECT;
    return has_first || (!rule->is_sandboxed && value_tag_of(L, -1) == VALUE_ARRAY);
}

/* Converts the value on top, or reports it and returns false if it does not have the type. */
static bool check_type(struct walk *walk, const struct type_rule *rule, const struct place *place)
{
    lua_State *L = walk->L;
    if (rule->kind == TYPE_INTEGER && lua_isinteger(L, -1)) return true;

    const struct declared_type *type = &types[rule->kind];
    const int given = lua_type(L, -1);
    bool fits = given == type->accepted;
    if (!fits && type->convert) {
        const struct slice text = given == LUA_TSTRING ? value_text(L, -1) : slice_text("");
        if (rule->is_sandboxed) budget_charge_bytes(L, text.size);
        fits = type->convert(L, text);
        if (fits) lua_replace(L, -2);
    }

    if (fits && rule->kind == TYPE_STRING) {
        if (rule->is_sandboxed) budget_charge_bytes(L, lua_rawlen(L, -1));
        fits = is_text(value_text(L, -1));
    }
    if (fits && rule->kind == TYPE_NUMBER) fits = isfinite(lua_tonumber(L, -1));
    const bool is_wrong_table = fits && given == LUA_TTABLE && is_other_table(L, rule);
    if (fits && !is_wrong_table) return true;

    const char *shown = is_wrong_table && rule->kind != TYPE_LIST ? "a list" : NULL;
    if (rule->kind == TYPE_INTEGER && may_be_rounded(L))
        shown = "a float of 2^53 or more in size, which may have been rounded: send a 64-bit "
                "integer";
    report_wrong(walk, rule, place, "type", shown);
    return false;
}

static void check(struct walk *walk, const struct type_rule *rule, const struct place *place)
{
    lua_State *L = walk->L;
    if (rule->kind == TYPE_ANY || !check_type(walk, rule, place)) return;
    if (rule->one_of.size > 0 && !is_choice(L, rule))
        report_wrong(walk, rule, place, "one_of", "another value");

    const bool has_range = rule->min.size + rule->max.size > 0;
    lua_Integer size = -1;
    if (rule->kind == TYPE_RECORD || rule->kind == TYPE_MAP)
        size = value_count_keys(L, lua_gettop(L));
    else if (rule->kind == TYPE_LIST || (has_range && rule->kind == TYPE_BYTES))
        size = (lua_Integer)lua_rawlen(L, -1);
    else if (has_range && rule->kind == TYPE_STRING)
        size = count_characters(value_text(L, -1));
    /* A number, which has no size, is always below size_min here. */
    if (has_range && (size < rule->size_min || size > rule->size_max))
        check_range(walk, rule, place, size);

    if (rule->kind != TYPE_RECORD && rule->kind != TYPE_MAP && rule->kind != TYPE_LIST) return;
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    if (rule->kind == TYPE_RECORD) check_fields(walk, rule, place, size);
    if (rule->kind == TYPE_MAP) check_entries(walk, rule, place, size);
    if (rule->kind == TYPE_LIST) check_items(walk, rule, place, size);
}

static const char *check_top(lua_State *L, const struct type_rule *rule, const struct place *place)
{
    const int value = lua_gettop(L);
    struct walk walk = {L, .fields = value + 1, .message = value + 2};
    lua_settop(L, walk.message);
    lua_pushvalue(L, value);
    check(&walk, rule, place);
    lua_settop(L, walk.count > 0 ? walk.message : value);
    return walk.count > 0 ? lua_tostring(L, -1) : NULL;
}

const char *type_rule_check(lua_State *L, const struct type_rule *rule, struct slice name)
{
    return check_top(L, rule, &(struct place){.name = name});
}

const char *type_rule_check_default(lua_State *L, const struct type_rule *rule)
{
    if (rule->initial.size == 0) return NULL;
    const struct place outer = {.name = rule->place};
    push_default(L, rule);
    const char *wrong = check_top(L, rule, &(struct place){&outer, slice_text("default"), 0});
    if (!wrong) lua_pop(L, 1);
    return wrong;
}

/* ---- reading rules ---- */

static void read_rule(struct type_rule *rule, const struct type_rule *rules, struct slice row)
{
    uint64_t first = 0;
    struct slice type;
    (void)mp_get_string(row, "type", &type);
    while (!slice_is(type, types[rule->kind].name))
        rule->kind++;

    (void)mp_get_string(row, "name", &rule->name);
    (void)mp_get_string(row, "place", &rule->place);
    (void)mp_get_string(row, "text", &rule->text);
    (void)mp_get_string(row, "takes", &rule->takes);
    (void)mp_map_get(row, "default", &rule->initial);
    (void)mp_map_get(row, "one_of", &rule->one_of);

    (void)mp_map_get(row, "min", &rule->min);
    (void)mp_map_get(row, "max", &rule->max);
    uint64_t size_min = 0, size_max = INT64_MAX;
    (void)mp_get_u64(row, "min", &size_min);
    (void)mp_get_u64(row, "max", &size_max);
    rule->size_min = (int64_t)size_min;
    rule->size_max = (int64_t)size_max;

    (void)mp_get_u64(row, "first", &first);
    (void)mp_get_u64(row, "count", &rule->count);
    rule->inner = rules + first;

    rule->is_optional = mp_is_true(row, "optional");
    rule->is_patch = mp_is_true(row, "patch");
    rule->is_result = mp_is_true(row, "is_result");
    rule->ignores_unknown = mp_is_true(row, "ignores_unknown");
}

void type_rules_read(struct type_rule *rules, uint32_t count, struct mp_reader rows)
{
    struct slice row;
    for (uint32_t i = 0; i < count && mp_skip(&rows, &row); i++)
        read_rule(&rules[i], rules, row);
}
