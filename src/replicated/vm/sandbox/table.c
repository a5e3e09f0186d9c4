/*
 * The table library and the length of a table, for Lua tables and handles. Work on many elements is
 * charged. sort is a stable merge sort, because the pivot of Lua's own quicksort depends on the
 * clock.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/sandbox/write_guards/reset.h"

#define HOLES_MAX  4  /* `#` looks past up to this many consecutive nils. */
#define PROBES_MAX 64 /* One round of find_border pushes fewer values. */

/* ---- length ---- */

/* Returns true if the table has a value at this index. The value stays on the stack, because one
 * pop for a whole round is faster. */
static bool has_item(lua_State *L, int at, lua_Integer index)
{
    return lua_rawgeti(L, at, index) != LUA_TNIL;
}

/* Any border is a valid length. Lua's own choice depends on the table's layout, which differs
 * between nodes. This one lies after small holes, as the length of `{ 1, nil, 3 }` does in Lua. */
static lua_Integer find_border(lua_State *L, int at)
{
    int top = lua_gettop(L);
    luaL_checkstack(L, PROBES_MAX, NULL);
    for (lua_Integer low = 0, stride = 1;; stride = 1) {
        while (stride <= HOLES_MAX + 1 && !has_item(L, at, low + stride))
            stride++;
        if (stride > HOLES_MAX + 1) {
            lua_settop(L, top);
            return low;
        }

        uint64_t steps = 4;
        for (low += stride, stride = 1; low < INT32_MAX && has_item(L, at, low + stride); steps++) {
            low += stride;
            stride *= stride < 16 ? 2 : 8;
        }

        while ((stride /= 2) > 0)
            low += has_item(L, at, low + stride) ? stride : 0;
        lua_settop(L, top);
        budget_charge(L, steps);
    }
}

lua_Integer sandbox_length(lua_State *L, int at)
{
    const lua_Integer length =
        sandbox_is_handle(L, at) ? budget_of(L)->handles->length(L, at) : find_border(L, at);
    if (warnings_are_wanted()) warnings_check_length(L, at, length);
    return length;
}

bool sandbox_has_own_length(lua_State *L, int at)
{
    if (luaL_getmetafield(L, at, "__len") == LUA_TNIL) return false;
    lua_pop(L, 1);
    return true;
}

/* Returns the length of the table or handle at `at`. Respects metamethods of Lua tables. */
static lua_Integer check_list(lua_State *L, int at)
{
    if (sandbox_is_handle(L, at)) return budget_of(L)->handles->length(L, at);
    luaL_checktype(L, at, LUA_TTABLE);
    return sandbox_has_own_length(L, at) ? luaL_len(L, at) : find_border(L, at);
}

/* Works like check_list, for a function whose result depends on the length. */
static lua_Integer measure_list(lua_State *L, int at)
{
    const lua_Integer length = check_list(L, at);
    if (warnings_are_wanted() && (sandbox_is_handle(L, at) || !sandbox_has_own_length(L, at)))
        warnings_check_length(L, at, length);
    return length;
}

/* ---- insert and remove ---- */

/* Pops a value into the list. Each element is checked, because a metamethod may have redirected
 * assignments. */
static void set(lua_State *L, int list, lua_Integer index)
{
    const enum frozen_target target = frozen_target_of(L, list);
    if (target != TARGET_FROZEN && target != TARGET_INDEXED) {
        lua_seti(L, list, index);
        return;
    }
    if (target == TARGET_FROZEN && !reset_is_enabled(L)) frozen_reject(L);
    metatables_push_checker(L, list);
    lua_insert(L, -2);
    lua_seti(L, -2, index);
    lua_pop(L, 1);
}

static int table_insert(lua_State *L)
{
    /* __len may return any integer, so the arithmetic is unsigned and wraps around. */
    const lua_Integer length = measure_list(L, 1), end = (lua_Integer)((lua_Unsigned)length + 1u);
    lua_Integer at = end;
    int arguments = lua_gettop(L);
    if (arguments != 2 && arguments != 3)
        return luaL_error(L, "wrong number of arguments to 'insert'");
    if (arguments == 3) {
        at = luaL_checkinteger(L, 2);
        luaL_argcheck(L, (lua_Unsigned)at - 1u < (lua_Unsigned)length + 1u, 2,
                      "position out of bounds");
    }

    if (sandbox_is_handle(L, 1)) {
        budget_of(L)->handles->insert(L, length, at);
        return 0;
    }

    /* A negative __len allows a position beyond the end, where nothing moves. */
    if (at <= length) budget_charge(L, (uint64_t)end - (uint64_t)at);
    for (lua_Integer i = end; i > at; i--) {
        lua_geti(L, 1, i - 1);
        set(L, 1, i);
    }
    set(L, 1, at);
    return 0;
}

static int table_remove(lua_State *L)
{
    lua_Integer length = measure_list(L, 1);
    lua_Integer at = luaL_optinteger(L, 2, length);
    luaL_argcheck(L, at == length || (lua_Unsigned)at - 1u <= (lua_Unsigned)length, 2,
                  "position out of bounds");
    if (sandbox_is_handle(L, 1)) return budget_of(L)->handles->remove(L, length, at);
    lua_geti(L, 1, at);
    if (at < length) budget_charge(L, (uint64_t)length - (uint64_t)at);
    for (; at < length; at++) {
        lua_geti(L, 1, at + 1);
        set(L, 1, at);
    }
    lua_pushnil(L);
    set(L, 1, at);
    return 1;
}

/* ---- concat, unpack, pack and move ---- */

static int table_concat(lua_State *L)
{
    lua_Integer last = lua_isnoneornil(L, 4) ? measure_list(L, 1) : check_list(L, 1);
    size_t separator_size;
    numbers_prepare_text(L, 2);
    const char *separator = luaL_optlstring(L, 2, "", &separator_size);
    lua_Integer first = luaL_optinteger(L, 3, 1);
    last = luaL_optinteger(L, 4, last);

    luaL_Buffer text;
    luaL_buffinit(L, &text);
    for (lua_Integer i = first; i <= last; i++) {
        budget_charge(L, 1 + separator_size / BYTES_PER_STEP);
        lua_geti(L, 1, i);
        if (!lua_isstring(L, -1))
            return luaL_error(L, "invalid value (at index %I) in table for 'concat'",
                              (LUAI_UACINT)i);
        numbers_prepare_text(L, -1);
        budget_charge_text(L, &text, lua_rawlen(L, -1));
        luaL_addvalue(&text);
        if (i == last) break; /* i + 1 could overflow */
        luaL_addlstring(&text, separator, separator_size);
    }

    luaL_pushresult(&text);
    return 1;
}

static int table_unpack(lua_State *L)
{
    lua_Integer first = luaL_optinteger(L, 2, 1);
    lua_Integer last = lua_isnoneornil(L, 3) ? measure_list(L, 1) : luaL_checkinteger(L, 3);
    if (first > last) return 0;
    lua_Unsigned count = (lua_Unsigned)last - (lua_Unsigned)first;
    if (count >= RESULTS_MAX || !lua_checkstack(L, (int)count + 1))
        return luaL_error(L, "too many results to unpack");
    budget_charge(L, count);
    for (; first < last; first++)
        lua_geti(L, 1, first);
    lua_geti(L, 1, last);
    return (int)count + 1;
}

static int table_pack(lua_State *L)
{
    int count = lua_gettop(L);
    budget_charge(L, (uint64_t)count);
    lua_createtable(L, count, 1);
    lua_insert(L, 1);
    for (int i = count; i >= 1; i--)
        lua_rawseti(L, 1, i);
    lua_pushinteger(L, count);
    lua_setfield(L, 1, "n");
    return 1;
}

/* Checks a table of table.move, and returns its length if it is a handle. Lua's own function does
 * not call __len. */
static lua_Integer check_moved(lua_State *L, int at)
{
    if (sandbox_is_handle(L, at)) return check_list(L, at);
    luaL_checktype(L, at, LUA_TTABLE);
    return 0;
}

/* Compares the tables of table.move as `==` does. Lua calls no __eq for a table and a userdata, but
 * the table may be a proxy for that handle. */
static bool equals_source(lua_State *L, int target)
{
    if (lua_type(L, 1) == lua_type(L, target)) return lua_compare(L, 1, target, LUA_OPEQ);
    if (luaL_getmetafield(L, lua_istable(L, 1) ? 1 : target, "__eq") == LUA_TNIL) return false;
    lua_pushvalue(L, 1);
    lua_pushvalue(L, target);
    lua_call(L, 2, 1);
    const bool is_equal = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return is_equal;
}

static int table_move(lua_State *L)
{
    lua_Integer first = luaL_checkinteger(L, 2), last = luaL_checkinteger(L, 3),
                to = luaL_checkinteger(L, 4);
    int target = lua_isnoneornil(L, 5) ? 1 : 5;
    lua_Integer length = check_moved(L, 1);
    check_moved(L, target);

    if (last >= first) {
        luaL_argcheck(L, first > 0 || last < LUA_MAXINTEGER + first, 3,
                      "too many elements to move");
        lua_Integer count = last - first + 1;
        luaL_argcheck(L, to <= LUA_MAXINTEGER - count + 1, 4, "destination wrap around");
        bool backward = to > first && to <= last && equals_source(L, target);

        /* The elements whose destination is within a list of the state are shifted in one
         * operation, after those that extend the list have been assigned. */
        bool may_shift = sandbox_is_handle(L, 1) && lua_rawequal(L, 1, target) && first >= 1 &&
                         to >= 1 && last <= length;
        lua_Integer within = !may_shift                   ? 0
                             : to + (count - 1) <= length ? count
                             : backward                   ? length + 1 - to
                                                          : 0;

        for (lua_Integer i = 0; i < count; i++) {
            if (count - i == within && budget_of(L)->handles->shift(L, first, within, to)) break;
            lua_Integer at = backward ? count - 1 - i : i;
            budget_charge(L, 2);
            lua_geti(L, 1, first + at);
            set(L, target, to + at);
        }
    }

    lua_pushvalue(L, target);
    return 1;
}

/* ---- sort ---- */

/* Compares two elements. The stack has the list, the comparison or nil, and a table of the elements
 * in their old order. */
static bool comes_before(lua_State *L, uint32_t a, uint32_t b)
{
    lua_pushvalue(L, 2);
    lua_rawgeti(L, 3, (lua_Integer)a + 1);
    lua_rawgeti(L, 3, (lua_Integer)b + 1);
    bool has_function = !lua_isnil(L, 2);
    if (has_function) lua_call(L, 2, 1);
    bool before = has_function ? lua_toboolean(L, -1) : lua_compare(L, -2, -1, LUA_OPLT);
    lua_pop(L, has_function ? 1 : 3);
    return before;
}

/* Sorts `order`, and keeps equal elements in their order. `spare` has space for half of them. */
static void merge_sort(lua_State *L, uint32_t *order, uint32_t count, uint32_t *spare)
{
    if (count < 2) return;
    uint32_t middle = count / 2;
    merge_sort(L, order, middle, spare);
    merge_sort(L, order + middle, count - middle, spare);
    budget_charge(L, count * 2);
    memcpy(spare, order, middle * sizeof *order);
    uint32_t left = 0, right = middle, to = 0;
    while (left < middle && right < count)
        order[to++] = comes_before(L, order[right], spare[left]) ? order[right++] : spare[left++];
    while (left < middle)
        order[to++] = spare[left++];
}

static int table_sort(lua_State *L)
{
    lua_Integer length = measure_list(L, 1);
    luaL_argcheck(L, length < INT32_MAX, 1, "array too big");
    const bool is_sorted = length < 2;
    if (!is_sorted && !lua_isnoneornil(L, 2)) luaL_checktype(L, 2, LUA_TFUNCTION);
    if (sandbox_is_handle(L, 1)) budget_of(L)->handles->permute(L, NULL, 0);
    if (is_sorted) return 0;

    lua_settop(L, 2);
    uint32_t count = (uint32_t)length;
    budget_charge(L, (uint64_t)count * 4);
    lua_createtable(L, (int)count, 0);
    for (uint32_t i = 1; i <= count; i++) {
        lua_geti(L, 1, i);
        lua_rawseti(L, 3, i);
    }

    uint32_t *order = lua_newuserdatauv(L, (count + 1u) * 2 * sizeof *order, 0);
    for (uint32_t i = 0; i < count; i++)
        order[i] = i;
    merge_sort(L, order, count, order + count + 1);

    if (sandbox_is_handle(L, 1)) {
        budget_of(L)->handles->permute(L, order, count);
        return 0;
    }
    for (uint32_t i = 0; i < count; i++) {
        lua_rawgeti(L, 3, (lua_Integer)order[i] + 1);
        set(L, 1, (lua_Integer)i + 1);
    }
    return 0;
}

/* ---- the library ---- */

void sandbox_table_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"insert", table_insert}, {"remove", table_remove},
        {"concat", table_concat}, {"unpack", table_unpack},
        {"pack", table_pack},     {"move", table_move},
        {"sort", table_sort},     {NULL, NULL},
    };
    luaL_setfuncs(L, functions, 0);
}
