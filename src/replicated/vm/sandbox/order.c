/*
 * pairs and next, which visit the keys of a Lua table in sorted order.
 *
 * pairs sorts the keys when its loop begins. next has no loop to keep them in, so at first it scans
 * the whole table in each call. A table that is scanned often gets an index, which is the sorted
 * list of its keys. The write guards report assignments to such a table, and a new key discards the
 * index. So an index only saves steps, and never changes a result.
 *
 * Indexes and the counts of scans end with the command or query, even those of frozen tables. The
 * collector frees them earlier only if no script can reach their table.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/values.h"

#include <stdlib.h>

/* This many scans cost as much as sorting, so an index that is discarded at once has at most
 * doubled the steps. */
#define SCANS_BEFORE_INDEX 12
#define INDEXED_KEYS_MIN   16 /* A smaller table is always scanned. */
#define INDEX_SEARCH_STEPS 8

/* ---- sorting keys ---- */

/* A key of a Lua table, for sorting. The table owns the string. `at` is the key's index in the list
 * of keys. */
struct sort_key {
    enum { SORT_NUMBER, SORT_STRING, SORT_BOOLEAN, SORT_OTHER } kind;
    uint32_t at;
    union {
        struct {
            lua_Number number;
            lua_Integer integer;
            bool is_integer;
        };
        struct slice string;
        bool boolean;
    };
};

/* Raises for a key that has no order. Nodes may meet that key at different times, so all keys are
 * charged. */
static void reject_key(lua_State *L, int table)
{
    budget_charge(L, 4 * (uint64_t)value_count_keys(L, table));
    violation_error(L, "the keys of this table have no order that is the same on every node");
}

/* Returns false if the value has no order. */
static bool to_sort_key(lua_State *L, int at, struct sort_key *key)
{
    switch (lua_type(L, at)) {
    case LUA_TNUMBER:
        key->kind = SORT_NUMBER;
        key->is_integer = lua_isinteger(L, at);
        key->number = lua_tonumber(L, at);
        key->integer = key->is_integer ? lua_tointeger(L, at) : 0;
        break;
    case LUA_TSTRING:
        key->kind = SORT_STRING;
        key->string = value_text(L, at);
        break;
    case LUA_TBOOLEAN:
        key->kind = SORT_BOOLEAN;
        key->boolean = lua_toboolean(L, at);
        break;
    default: key->kind = SORT_OTHER; return false;
    }
    return true;
}

/* Compares numbers as floats first: a float key is never equal to an integer key, but an integer
 * may round to it. */
static int compare_numbers(const struct sort_key *a, const struct sort_key *b)
{
    if (a->is_integer && b->is_integer)
        return (a->integer > b->integer) - (a->integer < b->integer);
    if (a->number != b->number) return a->number < b->number ? -1 : 1;
    return b->is_integer - a->is_integer;
}

static int compare_keys(const void *left, const void *right)
{
    const struct sort_key *a = left, *b = right;
    if (a->kind != b->kind) return a->kind < b->kind ? -1 : 1;
    if (a->kind == SORT_NUMBER) return compare_numbers(a, b);
    if (a->kind == SORT_STRING) return slice_compare(a->string, b->string);
    return a->kind == SORT_BOOLEAN ? a->boolean - b->boolean : 0;
}

/* Replaces the list of keys on top by a sorted one. */
static void sort_list(lua_State *L, lua_Integer count)
{
    int list = lua_gettop(L);
    struct sort_key *keys = lua_newuserdatauv(L, (size_t)count * sizeof *keys, 0);
    for (lua_Integer i = 0; i < count; i++, lua_pop(L, 1)) {
        lua_rawgeti(L, list, i + 1);
        to_sort_key(L, -1, &keys[i]);
        keys[i].at = (uint32_t)i + 1;
    }
    qsort(keys, (size_t)count, sizeof *keys, compare_keys);
    lua_createtable(L, count < INT32_MAX ? (int)count : 0, 0);
    for (lua_Integer i = 0; i < count; i++) {
        lua_rawgeti(L, list, keys[i].at);
        lua_rawseti(L, -2, i + 1);
    }
    lua_replace(L, list);
    lua_settop(L, list);
}

/* Whether Lua yields the keys in order differs between processes. So every table whose keys are not
 * 1..n pays for sorting, needed or not. */
lua_Integer sandbox_push_keys(lua_State *L, int at)
{
    struct sort_key last = {.kind = SORT_NUMBER}, key = last;
    bool sorted = true;
    uint64_t highest = 0;
    lua_Integer count = 0;

    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, at); lua_rawseti(L, -3, ++count)) {
        lua_copy(L, -2, -1);
        if (!to_sort_key(L, -1, &key)) reject_key(L, at);
        if (count > 0 && compare_keys(&last, &key) > 0) sorted = false;
        last = key;
        uint64_t index =
            key.kind == SORT_NUMBER && key.integer > 0 ? (uint64_t)key.integer : UINT64_MAX;
        if (index > highest) highest = index;
    }

    budget_charge(L, (uint64_t)count * (highest > (uint64_t)count ? 12 : 4));
    if (!sorted) sort_list(L, count);
    return count;
}

void order_push_any_keys(lua_State *L, int at)
{
    struct sort_key last = {.kind = SORT_NUMBER}, key = last;
    bool sorted = true;
    lua_Integer count = 0;
    lua_createtable(L, 4, 0);
    for (lua_pushnil(L); lua_next(L, at); lua_rawseti(L, -3, ++count), last = key) {
        lua_copy(L, -2, -1);
        if (!sorted) continue;
        to_sort_key(L, -1, &key);
        sorted = count == 0 || compare_keys(&last, &key) <= 0;
    }
    if (!sorted) sort_list(L, count);
}

/* ---- pairs ---- */

/* Returns true if the table at 1 is a proxy, like _G or `math`, whose fields are in its __index. */
static bool is_proxy(lua_State *L)
{
    if (!sandbox_sealed(L, 1)) return false;
    const int type = luaL_getmetafield(L, 1, "__index");
    if (type != LUA_TNIL) lua_pop(L, 1);
    return type == LUA_TTABLE;
}

/* The iterator of pairs. Its upvalues are the table, its keys, and the index of the last key. It
 * skips keys that have been deleted since. Lua's own iterator is `next`, so a call with another
 * table or key is passed on to next. */
static int pairs_step(lua_State *L)
{
    lua_settop(L, 2);
    bool has_table = !lua_isnil(L, 1);
    if (has_table && !lua_rawequal(L, 1, lua_upvalueindex(1))) return sandbox_next(L);
    lua_Integer at = frozen_position(L);
    lua_rawgeti(L, lua_upvalueindex(2), at);
    if (has_table && !lua_rawequal(L, 2, 3)) return sandbox_next(L);

    for (;;) {
        if (lua_rawgeti(L, lua_upvalueindex(2), ++at) == LUA_TNIL) return 1;
        lua_pushvalue(L, -1);
        if (lua_rawget(L, lua_upvalueindex(1)) != LUA_TNIL) break;
        lua_copy(L, -2, -1); /* The loop may have stored the table in the state. */
        if (sandbox_is_handle(L, lua_upvalueindex(1)) &&
            lua_gettable(L, lua_upvalueindex(1)) != LUA_TNIL)
            break;
        lua_pop(L, 2);
        budget_charge(L, 1);
    }

    lua_pushinteger(L, at);
    lua_replace(L, lua_upvalueindex(3));
    return 2;
}

int sandbox_pairs(lua_State *L)
{
    if (sandbox_is_handle(L, 1)) return budget_of(L)->handles->pairs(L);
    if (luaL_getmetafield(L, 1, "__pairs") != LUA_TNIL) {
        lua_pushvalue(L, 1);
        lua_call(L, 1, 3);
        return 3;
    }

    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    if (is_proxy(L)) {
        lua_pushcfunction(L, sandbox_next);
        lua_insert(L, 1);
        lua_pushnil(L);
        return 3;
    }

    sandbox_push_keys(L, 1);
    lua_pushinteger(L, 0);
    lua_pushvalue(L, 1);
    lua_insert(L, 1);
    lua_pushcclosure(L, pairs_step, 3);
    lua_insert(L, 1);
    lua_pushnil(L);
    return 3;
}

/* ---- indexes ---- */

/* Under this address, the registry has a table with weak keys. It maps each scanned table to its
 * count of scans, or to its index. */
static const char scanned_key;

/* A userdata, whose user value is the list of keys. Deleted keys stay in that list. */
struct key_index {
    lua_Integer count;
    lua_Integer first;   /* The keys before this position are deleted. */
    lua_Integer skipped; /* How often a deleted key was skipped. */
};

/* Pushes the table's count of scans, its index, or nil. Returns the index, or null. */
static struct key_index *push_note(lua_State *L, int table)
{
    if (!budget_of(L)->has_scanned_tables) {
        lua_pushnil(L);
        return NULL;
    }
    lua_rawgetp(L, LUA_REGISTRYINDEX, &scanned_key);
    lua_pushvalue(L, table);
    lua_rawget(L, -2);
    lua_remove(L, -2);
    return lua_touserdata(L, -1);
}

/* Pops the value that push_note will find for the table. */
static void set_note(lua_State *L, int table)
{
    sandbox_push_registered(L, &scanned_key, true);
    budget_of(L)->has_scanned_tables = true;
    lua_pushvalue(L, table);
    lua_rotate(L, -3, -1);
    lua_rawset(L, -3);
    lua_pop(L, 1);
}

static void count_scan(lua_State *L, int table)
{
    push_note(L, table);
    const lua_Integer scans = lua_tointeger(L, -1) + 1;
    lua_pop(L, 1);
    if (scans < SCANS_BEFORE_INDEX) {
        lua_pushinteger(L, scans);
    } else {
        struct key_index *index = lua_newuserdatauv(L, sizeof *index, 1);
        *index = (struct key_index){.count = sandbox_push_keys(L, table), .first = 1};
        lua_setiuservalue(L, -2, 1);
    }
    set_note(L, table);
}

bool order_has_index(lua_State *L, int at)
{
    const bool has_index = push_note(L, at) != NULL;
    lua_pop(L, 1);
    return has_index;
}

static void discard_index(lua_State *L, int at)
{
    if (!order_has_index(L, at)) return;
    lua_pushnil(L);
    set_note(L, at);
}

void order_will_assign(lua_State *L, int at)
{
    if (!budget_of(L)->has_scanned_tables || lua_isnil(L, -1)) return;
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    lua_pushvalue(L, -2);
    if (lua_rawget(L, at) == LUA_TNIL) discard_index(L, at);
    lua_pop(L, 1);
}

void order_end_call(lua_State *L)
{
    lua_pushnil(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &scanned_key);
    budget_of(L)->has_scanned_tables = false;
}

/* ---- next: the table is at 1, and `last` is null for its first key ---- */

static int next_by_scan(lua_State *L, const struct sort_key *last)
{
    struct sort_key smallest = {.kind = SORT_NUMBER}, key = smallest;
    bool found = false;
    uint64_t count = 0;
    bool may_index = true;
    if (is_proxy(L)) {
        luaL_getmetafield(L, 1, "__index");
        lua_replace(L, 1);
        may_index = false; /* An assignment through the proxy would not discard the index. */
    }

    lua_pushnil(L); /* The smallest key so far. */
    for (lua_pushnil(L); lua_next(L, 1); count++) {
        lua_pop(L, 1);
        if (!to_sort_key(L, -1, &key)) reject_key(L, 1);
        if (last && compare_keys(&key, last) <= 0) continue;
        if (found && compare_keys(&key, &smallest) > 0) continue;
        found = true;
        smallest = key;
        lua_copy(L, -1, -2);
    }

    budget_charge(L, count);
    if (count >= INDEXED_KEYS_MIN && may_index) count_scan(L, 1);

    if (!found) return 1;
    lua_pushvalue(L, -1);
    lua_rawget(L, 1);
    return 2;
}

/* Returns the position of the first key after `last`. The index's list is on top. */
static lua_Integer position_after(lua_State *L, const struct key_index *index,
                                  const struct sort_key *last)
{
    lua_Integer low = index->first, high = index->count + 1;
    for (struct sort_key key = *last; low < high; lua_pop(L, 1)) {
        const lua_Integer middle = low + (high - low) / 2;
        lua_rawgeti(L, -1, middle);
        to_sort_key(L, -1, &key);
        if (compare_keys(&key, last) > 0)
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

/* The index is on top. It is discarded once its deleted keys have cost as much as a new index. */
static int next_by_index(lua_State *L, struct key_index *index, const struct sort_key *last)
{
    lua_getiuservalue(L, -1, 1);
    const lua_Integer start = last ? position_after(L, index, last) : index->first;
    lua_Integer at = start;
    for (; lua_rawgeti(L, -1, at) != LUA_TNIL; at++, lua_pop(L, 2)) {
        lua_pushvalue(L, -1);
        if (lua_rawget(L, 1) != LUA_TNIL) break;
    }
    budget_charge(L, INDEX_SEARCH_STEPS + (uint64_t)(at - start));
    if (start == index->first) index->first = at;
    index->skipped += at - start;
    if (index->skipped > SCANS_BEFORE_INDEX * index->count) discard_index(L, 1);
    return at > index->count ? 1 : 2;
}

int sandbox_next(lua_State *L)
{
    lua_settop(L, 2);
    if (sandbox_is_handle(L, 1)) return budget_of(L)->handles->next(L);
    luaL_checktype(L, 1, LUA_TTABLE);
    struct sort_key key = {.kind = SORT_NUMBER};
    const struct sort_key *last = lua_isnil(L, 2) ? NULL : &key;
    if (last && !to_sort_key(L, 2, &key)) reject_key(L, 1);
    if (!lua_rawequal(L, 2, 2)) return luaL_error(L, "invalid key to 'next'"); /* NaN */
    struct key_index *index = push_note(L, 1);
    return index ? next_by_index(L, index, last) : next_by_scan(L, last);
}
