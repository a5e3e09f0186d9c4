/*
 * Implements range, count, at and rank. All four are built on two operations: counting the keys
 * below a given key, and finding the key at a given position. A table of the state does both in
 * O(log n). The keys of a plain table are sorted in each call. The price of that sort depends only
 * on the keys, not on the order in which Lua keeps them.
 */
#include "replicated/vm/ranges.h"

#include "replicated/state/readers.h"
#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/sandbox/write_guards/write_guards.h"
#include "replicated/vm/tree.h"
#include "replicated/vm/values.h"

#include <stdlib.h>
#include <string.h>

#define SEARCH_STEPS 20
#define SORT_STEPS   12 /* The price of sorting, in steps for each key. */

static const struct ranges_host *host_of(lua_State *L)
{
    return lua_touserdata(L, lua_upvalueindex(1));
}

void ranges_charge(lua_State *L, uint64_t steps)
{
    if (host_of(L)->charge) host_of(L)->charge(L, steps);
}

static void check_ignored(lua_State *L, const char *name, bool has_options)
{
    if (!warnings_are_wanted() || !host_of(L)->charge) return;
    warnings_check_surplus(L, name, 2, has_options);
    warnings_check_range(L, name);
}

/* ---- the keys of the table at 1 ---- */

struct keys {
    /* null for a plain table, which owns the strings of `sorted` */
    const struct state_table *table;
    struct state_key *sorted;
    lua_Integer count;
};

/* Returns the table of the handle at 1, or null for a plain table. Raises for other values. */
static const struct state_table *check_table(lua_State *L)
{
    const struct state_table *table = host_of(L)->table ? host_of(L)->table(L, 1) : NULL;
    if (!table) luaL_checktype(L, 1, LUA_TTABLE);
    return table;
}

static void take_options(lua_State *L, const char *name)
{
    if (host_of(L)->make_plain) host_of(L)->make_plain(L, 2);
    tree_take_options(L, name);
}

static void note_read(const struct state_table *table, const struct state_range *range)
{
    if (state_reading && table) state_read_range(table, range);
}

/* Returns the keys of the table at 1. It may push values, which must stay on the stack while the
 * keys are used. */
static struct keys keys_of(lua_State *L, const char *name)
{
    struct keys keys = {.table = check_table(L)};
    ranges_charge(L, SEARCH_STEPS);
    if (keys.table) {
        keys.count = (lua_Integer)state_count(keys.table);
        return keys;
    }

    /* This table keeps the strings, in case a weak table or a finalizer drops them. */
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, 1); lua_rawseti(L, -3, ++keys.count))
        lua_copy(L, -2, -1);
    ranges_charge(L, (uint64_t)keys.count * SORT_STEPS);

    keys.sorted = lua_newuserdatauv(L, (size_t)keys.count * sizeof *keys.sorted, 0);
    uint64_t bytes = 0;
    for (lua_Integer i = 0; i < keys.count; i++, lua_pop(L, 1)) {
        if (lua_rawgeti(L, -2, i + 1) == LUA_TSTRING) bytes += lua_rawlen(L, -1);
        if (!tree_to_key(L, -1, &keys.sorted[i]))
            luaL_error(L, "%s: the table has a key that is not a string or an integer", name);
    }

    ranges_charge(L, bytes / BYTES_PER_STEP);
    qsort(keys.sorted, (size_t)keys.count, sizeof *keys.sorted, tree_compare_keys);
    return keys;
}

static lua_Integer below(const struct keys *keys, struct state_key key, bool including)
{
    if (keys->table) return (lua_Integer)state_keys_below(keys->table, key, including);
    lua_Integer count = 0;
    while (count < keys->count && state_key_compare(keys->sorted[count], key) < including)
        count++;
    return count;
}

/* Returns the number of keys that have the prefix or sort before it. */
static lua_Integer through_prefix(lua_State *L, const struct keys *keys, struct slice prefix)
{
    ranges_charge(L, prefix.size / BYTES_PER_STEP);
    while (prefix.size > 0 && prefix.data[prefix.size - 1] == 0xff)
        prefix.size--;
    if (prefix.size == 0) return keys->count;
    uint8_t *above = memcpy(lua_newuserdatauv(L, prefix.size, 0), prefix.data, prefix.size);
    above[prefix.size - 1]++;
    return below(keys, state_key_string(slice_of(above, prefix.size)), false);
}

/* The keys that the options at 2 select. `first` counts from 0. */
struct span {
    lua_Integer first, count, step;
};

static struct span span_of(lua_State *L, const struct keys *keys, const char *name)
{
    struct tree_range options;
    tree_read_range(L, 2, name, &options);
    const struct state_range *range = &options.range;
    note_read(keys->table, range);
    lua_Integer low = range->from ? below(keys, *range->from, range->from == options.after) : 0;
    lua_Integer high =
        range->to ? below(keys, *range->to, range->to != options.after) : keys->count;
    if (range->prefix.size > 0) {
        lua_Integer begin = below(keys, state_key_string(range->prefix), false);
        lua_Integer end = through_prefix(L, keys, range->prefix);
        if (low < begin) low = begin;
        if (high > end) high = end;
    }
    lua_Integer count = high - low < options.limit ? high - low : options.limit;
    return (struct span){range->reverse ? high - 1 : low, count < 0 ? 0 : count,
                         range->reverse ? -1 : 1};
}

/* ---- the functions ---- */

int ranges_raise_no_fields(lua_State *L, int key)
{
    return luaL_error(L, "range: the value of the key '%s' is not a table, so it has no fields",
                      lua_tostring(L, key));
}

/* Replaces the value on top, which follows its key, by the fields that range_step selects. Returns
 * the number of the iterator's results. */
static int select_fields(lua_State *L)
{
    const int count = (int)lua_rawlen(L, lua_upvalueindex(4)), value = lua_gettop(L);
    const struct ranges_host *host = lua_touserdata(L, lua_upvalueindex(5));
    if (count == 0) return 2;
    if (!lua_istable(L, value) && lua_type(L, value) != LUA_TUSERDATA)
        return ranges_raise_no_fields(L, value - 1);
    if (host->charge) host->charge(L, (uint64_t)count);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(L, lua_upvalueindex(4), i);
        lua_gettable(L, value);
    }
    lua_remove(L, value);
    return 1 + count;
}

/* The iterator over a plain table. Its upvalues are the table, the selected keys, the position of
 * the last key, the option `fields`, and the host. It skips keys that have been deleted since. */
static int range_step(lua_State *L)
{
    for (lua_Integer position = frozen_position(L) + 1;
         lua_rawgeti(L, lua_upvalueindex(2), position) != LUA_TNIL; position++) {
        lua_pushinteger(L, position);
        lua_replace(L, lua_upvalueindex(3));
        lua_pushvalue(L, -1);
        /* The table may have become a handle. */
        if (lua_gettable(L, lua_upvalueindex(1)) != LUA_TNIL) return select_fields(L);
        lua_pop(L, 2);
    }
    return 1;
}

static int range(lua_State *L)
{
    check_ignored(L, "range", true);
    take_options(L, "range");
    if (check_table(L)) return host_of(L)->range(L);
    struct keys keys = keys_of(L, "range");
    struct span span = span_of(L, &keys, "range");
    lua_pushvalue(L, 1);
    lua_newtable(L);
    for (lua_Integer i = 0; i < span.count; i++) {
        tree_push_key(L, keys.sorted[span.first + i * span.step]);
        lua_rawseti(L, -2, i + 1);
    }
    lua_pushinteger(L, 0);
    lua_getfield(L, 2, "fields");
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushcclosure(L, range_step, 5);
    return 1;
}

static int count(lua_State *L)
{
    check_ignored(L, "count", true);
    if (lua_isnoneornil(L, 2)) {
        const struct state_table *table = check_table(L);
        note_read(table, NULL);
        lua_pushinteger(L, table ? (lua_Integer)state_count(table) : value_count_keys(L, 1));
        if (!table) ranges_charge(L, (uint64_t)lua_tointeger(L, -1));
        return 1;
    }
    take_options(L, "count");
    struct keys keys = keys_of(L, "count");
    lua_pushinteger(L, span_of(L, &keys, "count").count);
    return 1;
}

static int at(lua_State *L)
{
    check_ignored(L, "at", false);
    check_table(L);
    lua_Integer position = luaL_checkinteger(L, 2);
    if (lua_istable(L, 3)) return luaL_error(L, "at: there are no options");
    struct keys keys = keys_of(L, "at");
    note_read(keys.table, NULL);
    position += position < 0 ? keys.count : -1;
    lua_pushnil(L);
    if (position < 0 || position >= keys.count) return 1;
    tree_push_key(L, keys.table ? state_key_at(keys.table, (uint64_t)position)
                                : keys.sorted[position]);
    lua_pushvalue(L, -1);
    lua_gettable(L, 1);
    return 2;
}

static int rank(lua_State *L)
{
    check_ignored(L, "rank", false);
    luaL_checkany(L, 2);
    if (lua_istable(L, 3)) return luaL_error(L, "rank: there are no options");
    struct keys keys = keys_of(L, "rank");
    note_read(keys.table, NULL);
    struct state_key key;
    lua_pushnil(L);
    if (!tree_to_key(L, 2, &key)) return 1;
    lua_Integer position = below(&keys, key, true);
    if (position > below(&keys, key, false)) lua_pushinteger(L, position);
    return 1;
}

void ranges_functions(lua_State *L, const struct ranges_host *host)
{
    static const luaL_Reg functions[] = {
        {"range", range},    {"count", count},        {"at", at},   {"rank", rank},
        {"key", ranges_key}, {"unkey", ranges_unkey}, {NULL, NULL},
    };
    lua_pushlightuserdata(L, (void *)host);
    luaL_setfuncs(L, functions, 1);
}
