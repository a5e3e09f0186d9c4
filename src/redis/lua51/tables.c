/*
 * The tables of a script in Lua 5.1. Nothing here depends on how Lua 5.4 lays a table out, which
 * differs between nodes.
 *
 * Every table has a private metatable: at first one that all tables share, then its own. Its
 * __newindex sees each new key. Keys are visited in sorted order. Tables, functions and null cannot
 * be sorted, so the private metatable lists such keys, and they are visited last, in the order in
 * which they were first set.
 *
 * A metatable that the script sets is never the table's real metatable: the private one consults it
 * at each event. So a script cannot make a table weak, and the events that are new in Lua 5.4 mean
 * nothing.
 */
#include "redis/lua51/lua51.h"

#include "script/sandbox/write_guards/bytecode.h"

/* Fields of a private metatable. From 1 on it lists the keys that cannot be sorted, and it maps
 * each of them to true. */
enum {
    OWN = 0,        /* true; nil in the shared one */
    METATABLE = -1, /* the script's */
    /* for next: each key's successor; the private metatable stands for the beginning and the end */
    SUCCESSORS = -2,
    CURRENT = -3, /* true: no key was added since */
    FACADE = -4,  /* true: the table is empty, and shows __index */
    /* the key 0 as the script has set it: Lua 5.1 keeps the sign of -0, and Lua 5.4 does not */
    ZERO = -5,
};

static int assign(lua_State *L);

/* ---- private metatables ---- */

static void push_private(lua_State *L, lua_CFunction newindex)
{
    lua_createtable(L, 0, 4);
    lua_pushcfunction(L, newindex);
    lua_setfield(L, -2, "__newindex");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
}

void lua51_tables_open(lua_State *L)
{
    push_private(L, assign);
    lua51_set(L, SLOT_SHARED_METATABLE);
}

/* Pushes a field of the private metatable; nil if the value has none. */
static int push_field(lua_State *L, int at, int field)
{
    if (!lua_istable(L, at) || !lua_getmetatable(L, at)) {
        lua_pushnil(L);
        return LUA_TNIL;
    }
    int type = lua_rawgeti(L, -1, field);
    lua_replace(L, -2);
    return type;
}

static bool has_field(lua_State *L, int at, int field)
{
    bool has = push_field(L, at, field) != LUA_TNIL;
    lua_pop(L, 1);
    return has;
}

void lua51_push_own(lua_State *L, int at)
{
    if (lua_getmetatable(L, at)) {
        bool own = lua_rawgeti(L, -1, OWN) != LUA_TNIL;
        lua_pop(L, 2 - own);
        if (own) return;
    }
    budget_charge(L, 8);
    push_private(L, assign);
    lua_pushboolean(L, true);
    lua_rawseti(L, -2, OWN);
    lua_pushvalue(L, -1);
    lua_setmetatable(L, at);
}

bool lua51_is_table(lua_State *L, int at)
{
    if (luaL_getmetafield(L, at, "__newindex") == LUA_TNIL) return false;
    bool is_private = lua_tocfunction(L, -1) == assign;
    lua_pop(L, 1);
    return is_private;
}

void lua51_new_table(lua_State *L, int elements, int fields)
{
    lua_createtable(L, elements, fields);
    lua51_get(L, SLOT_SHARED_METATABLE);
    lua_setmetatable(L, -2);
}

/* ---- facades ---- */

static int reject_change(lua_State *L)
{
    return luaL_error(L, "Attempt to modify a readonly table");
}

void lua51_make_facade(lua_State *L)
{
    lua_newtable(L);
    push_private(L, reject_change);
    lua_pushboolean(L, true);
    lua_rawseti(L, -2, FACADE);
    lua_rotate(L, -3, -1);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
}

bool lua51_push_shown(lua_State *L, int at)
{
    return has_field(L, at, FACADE) && luaL_getmetafield(L, at, "__index") == LUA_TTABLE;
}

/* Replaces a facade by a table with the same contents. The globals are two tables, one behind the
 * other. */
static void copy_facade(lua_State *L, int at)
{
    int copy = lua_gettop(L) + 1;
    lua51_new_table(L, 0, 0);
    for (; luaL_getmetafield(L, at, "__index") == LUA_TTABLE; lua_settop(L, copy)) {
        lua_replace(L, at);
        for (lua_Integer i = 1, count = sandbox_push_keys(L, at); i <= count; i++) {
            lua_rawgeti(L, copy + 1, i);
            lua_pushvalue(L, -1);
            lua_rawget(L, at);
            lua51_put(L, copy);
        }
    }
    lua_settop(L, copy);
    lua_replace(L, at);
}

/* ---- changes ---- */

static bool is_sortable(lua_State *L, int at)
{
    int type = lua_type(L, at);
    return type == LUA_TNUMBER || type == LUA_TSTRING || type == LUA_TBOOLEAN;
}

void lua51_will_change(lua_State *L, int at)
{
    if (!lua_getmetatable(L, at)) return;
    if (lua_rawgeti(L, -1, FACADE) != LUA_TNIL) {
        lua_pushliteral(L, "Attempt to modify a readonly table");
        lua_error(L);
    }
    if (lua_rawgeti(L, -2, CURRENT) != LUA_TNIL) {
        lua_pushnil(L);
        lua_rawseti(L, -4, CURRENT);
    }
    lua_pop(L, 3);
}

/* Adds the key to the list in the table's own metatable, unless the list has it. */
static void list_key(lua_State *L, int at, int key)
{
    lua51_push_own(L, at);
    int own = lua_gettop(L);
    lua_pushvalue(L, key);
    if (lua_rawget(L, own) == LUA_TNIL) {
        lua_pushvalue(L, key);
        lua_rawseti(L, own, (lua_Integer)lua_rawlen(L, own) + 1);
        lua_pushvalue(L, key);
        lua_pushboolean(L, true);
        lua_rawset(L, own);
    }
    lua_settop(L, own - 1);
}

static void keep_sign_of_zero(lua_State *L, int at, int key)
{
    int top = lua_gettop(L);
    if (lua_rawgeti(L, at, 0) == LUA_TNIL) {
        lua51_push_own(L, at);
        lua_pushvalue(L, key);
        lua_rawseti(L, -2, ZERO);
    }
    lua_settop(L, top);
}

void lua51_put(lua_State *L, int at)
{
    int key = lua_gettop(L) - 1;
    lua51_will_change(L, at);
    if (lua_isnil(L, key)) luaL_error(L, "table index is nil");
    if (lua_type(L, key) == LUA_TNUMBER && !lua_rawequal(L, key, key))
        luaL_error(L, "table index is NaN");
    if (!is_sortable(L, key) && !lua_isnil(L, key + 1)) list_key(L, at, key);
    if (lua_type(L, key) == LUA_TNUMBER && lua_tonumber(L, key) == 0) keep_sign_of_zero(L, at, key);
    budget_charge(L, 4);
    lua_rawset(L, at);
}

static int assign(lua_State *L)
{
    if (!lua51_push_handler(L, 1, "__newindex")) {
        lua51_put(L, 1);
    } else if (lua_isfunction(L, 4)) {
        lua_insert(L, 1);
        lua_call(L, 3, 0);
    } else {
        lua_replace(L, 1);
        lua_settable(L, 1);
    }
    return 0;
}

/* ---- the script's metatables ---- */

bool lua51_push_handler(lua_State *L, int at, const char *event)
{
    if (push_field(L, at, METATABLE) == LUA_TTABLE && budget_of(L)->lua51) {
        lua_pushstring(L, event);
        bool found = lua_rawget(L, -2) != LUA_TNIL;
        lua_replace(L, -2);
        if (found) return true;
    }
    lua_pop(L, 1);
    return false;
}

static int call_handler(lua_State *L)
{
    lua_insert(L, 1);
    budget_charge(L, (uint64_t)lua_gettop(L));
    lua_call(L, lua_gettop(L) - 1, LUA_MULTRET);
    return lua_gettop(L);
}

static int on_index(lua_State *L)
{
    budget_charge(L, 4);
    if (!lua51_push_handler(L, 1, "__index")) return 0;
    if (lua_isfunction(L, 3)) return call_handler(L);
    lua_pushvalue(L, 2);
    lua_gettable(L, 3);
    return 1;
}

static int on_call(lua_State *L)
{
    return lua51_push_handler(L, 1, "__call") ? call_handler(L)
                                              : luaL_error(L, "attempt to call a table value");
}

static int on_concat(lua_State *L)
{
    for (int at = 1; at <= 2; at++) {
        if (!lua_isinteger(L, at)) continue; /* An integer comes from lua51_prepare_operand. */
        lua51_push_whole(L, lua_tointeger(L, at));
        lua_replace(L, at);
    }
    if (lua51_push_handler(L, 1, "__concat") || lua51_push_handler(L, 2, "__concat"))
        return call_handler(L);
    return luaL_error(L, "attempt to concatenate a %s value",
                      luaL_typename(L, lua_isstring(L, 1) ? 2 : 1));
}

/* A comparison needs the same handler on both sides. Leaves its result on top, or returns false if
 * there is none. */
static bool compare(lua_State *L, const char *event)
{
    bool same =
        lua51_push_handler(L, 1, event) && lua51_push_handler(L, 2, event) && lua_rawequal(L, 3, 4);
    lua_settop(L, 2 + same);
    if (same) call_handler(L);
    if (same) lua_settop(L, 1);
    return same;
}

static int on_equal(lua_State *L)
{
    return compare(L, "__eq");
}

static int on_less(lua_State *L)
{
    if (compare(L, "__lt")) return 1;
    if (lua_type(L, 1) == lua_type(L, 2))
        return luaL_error(L, "attempt to compare two table values");
    return luaL_error(L, "attempt to compare %s with %s", luaL_typename(L, 1), luaL_typename(L, 2));
}

static int on_less_or_equal(lua_State *L)
{
    if (compare(L, "__le")) return 1;
    lua_insert(L, 1);
    on_less(L);
    lua_pushboolean(L, !lua_toboolean(L, -1));
    return 1;
}

int lua51_getmetatable(lua_State *L)
{
    luaL_checkany(L, 1);
    if (!lua51_push_handler(L, 1, "__metatable")) push_field(L, 1, METATABLE);
    return 1;
}

int lua51_setmetatable(lua_State *L)
{
    static const luaL_Reg events[] = {
        {"__index", on_index}, {"__call", on_call}, {"__concat", on_concat},
        {"__eq", on_equal},    {"__lt", on_less},   {"__le", on_less_or_equal},
        {NULL, NULL},
    };
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_argcheck(L, lua_isnil(L, 2) || lua_istable(L, 2), 2, "nil or table expected");
    if (lua51_push_handler(L, 1, "__metatable"))
        return luaL_error(L, "cannot change a protected metatable");
    lua51_will_change(L, 1);
    budget_charge(L, 64);
    lua51_push_own(L, 1);
    luaL_setfuncs(L, events, 0);
    lua51_arithmetic(L);
    lua_pushvalue(L, 2);
    lua_rawseti(L, -2, METATABLE);
    lua_settop(L, 1);
    return 1;
}

/* ---- the order of keys ---- */

/* Pushes a table that has only the sortable keys of the table at `at`. */
static void push_sortable(lua_State *L, int at)
{
    uint64_t steps = 0;
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1), steps += 4) {
        if (!is_sortable(L, -2)) continue;
        lua_pushvalue(L, -2);
        lua_pushboolean(L, true);
        lua_rawset(L, -5);
    }
    budget_charge(L, steps);
}

/* On top are the sorted keys of the table at `at`. Turns integers into floats, and charges for the
 * strings' length. */
static void finish_sorted(lua_State *L, int at, lua_Integer count)
{
    uint64_t bytes = 0;
    for (lua_Integer i = 1; i <= count; i++, lua_pop(L, 1)) {
        if (lua_rawgeti(L, -1, i) == LUA_TSTRING) bytes += lua_rawlen(L, -1);
        if (!lua_isinteger(L, -1)) continue;
        if (lua_tointeger(L, -1) == 0 && has_field(L, at, ZERO))
            push_field(L, at, ZERO);
        else
            lua51_push_whole(L, lua_tointeger(L, -1));
        lua_rawseti(L, -3, i);
    }
    budget_charge(L, 8 + bytes / BYTES_PER_STEP);
}

lua_Integer lua51_push_keys(lua_State *L, int at)
{
    luaL_checkstack(L, LUA_MINSTACK, NULL);
    if (has_field(L, at, FACADE)) copy_facade(L, at);
    int top = lua_gettop(L);
    lua_Integer listed =
        has_field(L, at, OWN) && lua_getmetatable(L, at) ? (lua_Integer)lua_rawlen(L, -1) : 0;
    if (listed > 0) push_sortable(L, at);
    lua_Integer count = sandbox_push_keys(L, listed > 0 ? top + 2 : at);
    finish_sorted(L, at, count);
    budget_charge(L, 4 * (uint64_t)listed);
    for (lua_Integer i = 1; i <= listed; i++) {
        lua_rawgeti(L, top + 1, i);
        lua_rawseti(L, -2, ++count);
    }
    lua_copy(L, -1, top + 1);
    lua_settop(L, top + 1);
    return count;
}

/* Pushes new successors for the table at 1, whose own metatable is at 3. */
static void push_successors(lua_State *L)
{
    lua_settop(L, 3);
    lua_Integer count = lua51_push_keys(L, 1);
    lua_newtable(L);
    for (lua_Integer i = 0; i <= count; i++) {
        for (lua_Integer index = i; index <= i + 1; index++) {
            if (lua_rawgeti(L, 4, index) == LUA_TNIL) lua_copy(L, 3, -1);
        }
        lua_rawset(L, 5);
    }
    lua_replace(L, 4);
    lua_pushvalue(L, 4);
    lua_rawseti(L, 3, SUCCESSORS);
    lua_pushboolean(L, true);
    lua_rawseti(L, 3, CURRENT);
}

static bool push_successor(lua_State *L)
{
    lua_pushvalue(L, 2);
    return lua_istable(L, 4) && lua_rawget(L, 4) != LUA_TNIL;
}

/* A traversal keeps the order that it began with. */
int lua51_next(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 2);
    if (has_field(L, 1, FACADE)) copy_facade(L, 1);
    lua51_push_own(L, 1);
    bool outdated = lua_isnil(L, 2) && !has_field(L, 1, CURRENT);
    if (lua_isnil(L, 2)) lua_copy(L, 3, 2);
    lua_rawgeti(L, 3, SUCCESSORS);
    if (outdated || !push_successor(L)) {
        push_successors(L);
        if (!push_successor(L)) return luaL_error(L, "invalid key to 'next'");
    }
    for (; !lua_rawequal(L, 5, 3); lua_rawget(L, 4)) {
        budget_charge(L,
                      4 + (lua_type(L, 5) == LUA_TSTRING ? lua_rawlen(L, 5) / BYTES_PER_STEP : 0));
        lua_pushvalue(L, 5);
        if (lua_rawget(L, 1) != LUA_TNIL) return 2;
        lua_pop(L, 1);
    }
    lua_pushnil(L);
    return 1;
}

/* ---- what compiled code calls ---- */

/* (event, value) */
int lua51_event(lua_State *L)
{
    int event = (int)lua_tointeger(L, 1), type = lua_type(L, 2);
    if (event == EVENT_WEIGH) {
        if (type == LUA_TSTRING) budget_charge(L, lua_rawlen(L, 2) / 64);
        if (type == LUA_TTABLE) lua51_check_known(L, 2);
    } else if (event == EVENT_CONCAT) {
        if (type == LUA_TNUMBER) lua51_prepare_operand(L);
    } else if (event == EVENT_LENGTH) {
        if (type == LUA_TSTRING) return lua51_push_whole(L, (int64_t)lua_rawlen(L, 2));
        if (type == LUA_TTABLE) return lua51_push_whole(L, sandbox_border(L, 2));
        return luaL_error(L, "attempt to get length of a %s value", luaL_typename(L, 2));
    } else {
        lua51_get(L, SLOT_SHARED_METATABLE);
        lua_setmetatable(L, 2);
    }
    return 1;
}
