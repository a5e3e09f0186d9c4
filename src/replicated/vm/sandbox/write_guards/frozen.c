/*
 * Prevents an app from keeping data outside the replicated state. When the app has loaded, every
 * table, upvalue and iterator that it can reach goes into one set. The guards of bytecode.c and the
 * library's functions reject any change to a member of that set. The tables stay as they are, so
 * reading costs nothing. The values that a command creates cannot be stored in them, and so end
 * with the command.
 *
 * There are two exceptions. Many classes install their metamethods when their first object is made.
 * Such a lazy field lasts until the call ends, so every call on every node finds the class as it
 * was loaded, and installs it again. And an app may name libraries that write to themselves
 * (reset.h).
 */
#include "replicated/vm/sandbox/write_guards/write_guards.h"

#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/values.h"

#define POSITION   3
#define LAZY_STEPS 50 /* The price of an assignment to a lazy field. */

/* The record of an assignment to a lazy field is a list. The registry has the latest under the
 * address of lazy_key. */
enum { LAZY_KEY = 1, LAZY_OLD_VALUE, LAZY_CLASS, LAZY_PREVIOUS };
static const char lazy_key;

/* A hash set of addresses with linear probing, which is at most a quarter full. It is a userdata in
 * the registry, whose user value keeps the members alive, so that no address is used again. */
struct frozen_set {
    size_t mask; /* The number of slots is a power of two, and this is one less. */
    const void *slots[];
};

/* Returns the position of the address, or of the empty slot where it would be. */
static size_t slot_of_address(const struct frozen_set *set, const void *address)
{
    size_t at = (size_t)((uintptr_t)address * UINT64_C(0x9E3779B97F4A7C15) >> 32) & set->mask;
    while (set->slots[at] && set->slots[at] != address)
        at = (at + 1) & set->mask;
    return at;
}

/* ---- rejecting ---- */

bool frozen_is_closed(lua_State *L)
{
    return budget_of(L)->frozen != NULL;
}

bool frozen_has(lua_State *L, const void *address)
{
    const struct frozen_set *set = budget_of(L)->frozen;
    return set && set->slots[slot_of_address(set, address)];
}

void frozen_reject(lua_State *L)
{
    violation_raise(L, "this table is outside the state and cannot be changed after loading");
}

/* Works like frozen_reject, but names the table's module if that is known. */
static void reject_table(lua_State *L, int at)
{
    const char *module = reset_unselected_module(L, lua_topointer(L, at));
    if (module) violation_error(L, "this table of the module " FROZEN_VARIABLE, module);
    frozen_reject(L);
}

void frozen_check_raw(lua_State *L, int at)
{
    if (!lua_istable(L, at) || !frozen_has(L, lua_topointer(L, at))) return;
    if (!reset_allows(L, lua_topointer(L, at))) reject_table(L, at);
    reset_save_metatable(L, at);
}

/* A frozen table that is empty and has a __newindex is a proxy: the assignment never changes it. */
enum frozen_target frozen_target_of(lua_State *L, int at)
{
    int top = lua_gettop(L);
    enum frozen_target target = TARGET_ORDINARY;
    for (int i = 0; i <= NEWINDEX_CHAIN_MAX && lua_istable(L, at); i++) {
        if (target == TARGET_ORDINARY && metatables_has(L, at)) target = TARGET_METATABLE;
        if (budget_of(L)->has_scanned_tables && target != TARGET_FROZEN && order_has_index(L, at))
            target = TARGET_INDEXED;

        bool is_frozen = frozen_has(L, lua_topointer(L, at));
        if (luaL_getmetafield(L, at, "__newindex") == LUA_TNIL) {
            if (is_frozen) target = TARGET_FROZEN;
            break;
        }

        int next = lua_gettop(L);
        lua_pushnil(L);
        if (is_frozen && lua_next(L, at)) target = TARGET_FROZEN;
        lua_copy(L, next, at = top + 1);
        lua_settop(L, at);
        budget_charge(L, 1);
    }

    lua_settop(L, top);
    return target;
}

lua_Integer frozen_position(lua_State *L)
{
    int usable;
    lua_Integer position = lua_tointegerx(L, lua_upvalueindex(POSITION), &usable);
    if (!usable) violation_raise(L, "this iterator keeps its position outside the state");
    return position;
}

/* ---- lazy fields ---- */

/* metatables.c explains why __call, __gc and __mode are left out. */
#define LAZY_METAMETHODS \
    "__add, __band, __bnot, __bor, __bxor, __close, __concat, __div, __eq, __idiv, __index, " \
    "__le, __len, __lt, " \
    "__mod, __mul, __newindex, __pairs, __pow, __shl, __shr, __sub, __tostring, __unm"
/* TypeScriptToLua's errors note that they have installed __tostring. */
#define LAZY_MARK "__errorToStringPatched"

/* Returns true if assigning the key and the value on top only completes a class. That holds for
 * `Class.__index = Class`. It also holds for a metamethod or the mark, if the table is a class
 * already. Any other field could be data, whose loss must not go unnoticed. */
static bool is_lazy_field(lua_State *L, int class)
{
    const struct slice key = lua_type(L, -2) == LUA_TSTRING ? value_text(L, -2) : slice_text("");
    if (slice_is(key, "__index") && lua_rawequal(L, -1, class)) return true;
    const bool is_true = lua_isboolean(L, -1) && lua_toboolean(L, -1);
    if (!(is_true || lua_isfunction(L, -1)) ||
        !slice_is_listed(key, is_true ? LAZY_MARK : LAZY_METAMETHODS))
        return false;
    lua_pushliteral(L, "__index");
    const bool is_class = lua_rawget(L, class) == LUA_TFUNCTION || lua_rawequal(L, -1, class);
    lua_pop(L, 1);
    return is_class;
}

void frozen_rawset(lua_State *L, int at)
{
    if (!reset_allows(L, lua_topointer(L, at)) && !is_lazy_field(L, at)) reject_table(L, at);
    if (reset_has(L, lua_topointer(L, at))) {
        reset_rawset(L, at);
        return;
    }

    const int key = lua_gettop(L) - 1, value = key + 1, old_value = key + 2;
    budget_charge(L, LAZY_STEPS);
    lua_pushvalue(L, key);
    lua_rawget(L, at);
    if (!lua_rawequal(L, value, old_value)) {
        const int fields[] = {[LAZY_KEY] = key, [LAZY_OLD_VALUE] = old_value, [LAZY_CLASS] = at};
        lua_createtable(L, LAZY_PREVIOUS, 0);
        for (int field = LAZY_KEY; field <= LAZY_CLASS; field++) {
            lua_pushvalue(L, fields[field]);
            lua_rawseti(L, -2, field);
        }
        lua_rawgetp(L, LUA_REGISTRYINDEX, &lazy_key);
        lua_rawseti(L, -2, LAZY_PREVIOUS);
        lua_rawsetp(L, LUA_REGISTRYINDEX, &lazy_key);
        budget_of(L)->has_frozen_writes = true;
    }

    lua_pop(L, 1);
    lua_rawset(L, at);
}

/* This runs outside of protected calls. The loop allocates nothing, because it only stores nil, or
 * at a key that exists. */
void frozen_undo_writes(lua_State *L)
{
    const int record = lua_gettop(L) + 1;
    for (lua_rawgetp(L, LUA_REGISTRYINDEX, &lazy_key); !lua_isnil(L, record);
         lua_settop(L, record)) {
        lua_rawgeti(L, record, LAZY_CLASS);
        lua_rawgeti(L, record, LAZY_KEY);
        lua_rawgeti(L, record, LAZY_OLD_VALUE);
        lua_rawset(L, record + 1);
        lua_rawgeti(L, record, LAZY_PREVIOUS);
        lua_replace(L, record);
    }
    lua_rawsetp(L, LUA_REGISTRYINDEX, &lazy_key);
    reset_undo(L);
    budget_of(L)->has_frozen_writes = false;
}

/* ---- freezing ---- */

struct walk {
    /* Stack indexes. The keys of the set are addresses; the queue lists the values. */
    int set, queue;
    lua_Integer count;
};

/* Pops a value. A table or function that is new to the walk joins the set and the queue. */
static void visit(lua_State *L, struct walk *walk)
{
    int at = lua_gettop(L);
    const void *address = lua_topointer(L, at);
    if ((lua_istable(L, at) || lua_isfunction(L, at)) &&
        lua_rawgetp(L, walk->set, address) == LUA_TNIL) {
        lua_copy(L, at, -1);
        lua_rawsetp(L, walk->set, address);
        lua_rawseti(L, walk->queue, ++walk->count);
    }
    lua_settop(L, at - 1);
}

static void freeze_table(lua_State *L, struct walk *walk, int at)
{
    /* setmetatable would remove this field, and must not change a frozen table. */
    lua_pushliteral(L, "__mode");
    lua_pushnil(L);
    lua_rawset(L, at);
    if (lua_getmetatable(L, at)) visit(L, walk);
    for (lua_pushnil(L); lua_next(L, at);) {
        visit(L, walk);
        lua_pushvalue(L, -1);
        visit(L, walk);
    }
}

static void freeze_function(lua_State *L, struct walk *walk, int at)
{
    for (int i = 1; lua_getupvalue(L, at, i); i++) {
        bool is_position = i == POSITION && lua_iscfunction(L, at) && lua_isinteger(L, -1);
        visit(L, walk);
        lua_pushboolean(L, true);
        if (is_position)
            lua_setupvalue(L, at, i);
        else
            lua_rawsetp(L, walk->set, lua_upvalueid(L, at, i));
    }
}

/* Of several errors, this raises the first in sorted order, so that all nodes agree. */
void frozen_reject_writers(lua_State *L, int functions)
{
    lua_pushnil(L);
    int first = lua_gettop(L), upvalue = 0;
    lua_rawgeti(L, LUA_REGISTRYINDEX, functions);
    for (lua_pushnil(L); lua_next(L, first + 1); lua_settop(L, first + 2)) {
        int line = bytecode_find_write(L, &upvalue);
        if (line == 0) continue;
        lua_Debug where;
        const char *name = lua_getupvalue(L, -1, upvalue);
        lua_pop(L, 1);
        lua_getinfo(L, ">S", &where);
        lua_pushfstring(L, "%s:%d: " FROZEN_VARIABLE, where.short_src, line, name);
        if (lua_isnil(L, first) || lua_compare(L, -1, first, LUA_OPLT)) lua_replace(L, first);
    }
    lua_settop(L, first);
    if (!lua_isnil(L, first)) lua_error(L);
    lua_pop(L, 1);
}

/* Pushes the keys of the table at `at` as a frozen_set. */
static struct frozen_set *push_set(lua_State *L, int at)
{
    size_t slots = 1;
    for (size_t count = (size_t)value_count_keys(L, at); slots < 4 * count;)
        slots *= 2;
    struct frozen_set *set = lua_newuserdatauv(L, sizeof *set + slots * sizeof *set->slots, 1);
    set->mask = slots - 1;
    memset(set->slots, 0, slots * sizeof *set->slots);
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1))
        set->slots[slot_of_address(set, lua_touserdata(L, -2))] = lua_touserdata(L, -2);
    return set;
}

void frozen_close(lua_State *L)
{
    struct walk walk = {.set = lua_gettop(L), .queue = lua_gettop(L) + 1};
    lua_newtable(L);
    lua_newtable(L);
    lua_rotate(L, walk.set, -1);
    visit(L, &walk);
    for (lua_Integer i = 1; i <= walk.count; i++) {
        (lua_rawgeti(L, walk.queue, i) == LUA_TTABLE ? freeze_table
                                                     : freeze_function)(L, &walk, walk.queue + 1);
        lua_pop(L, 1);
    }
    const struct frozen_set *set = push_set(L, walk.set);
    lua_insert(L, walk.queue);
    lua_setiuservalue(L, walk.queue, 1);
    luaL_ref(L, LUA_REGISTRYINDEX);
    lua_pop(L, 1);
    budget_of(L)->frozen = set;
}
