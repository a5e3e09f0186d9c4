/*
 * The functions that rewritten code calls (bytecode.c). They are four metamethods of numbers,
 * which Lua itself never calls for a number: __gc and __eq for overflow, __unm for `==`, and __mode
 * for all other events.
 */
#include "replicated/vm/sandbox/write_guards/write_guards.h"

#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"
#include "replicated/vm/sandbox/write_guards/overflow.h"
#include "replicated/vm/sandbox/write_guards/reset.h"

#include <math.h>

/* Returns true if no script can tell the two values on top apart. 1 is not 1.0, nor 0.0 -0.0. */
static bool are_identical(lua_State *L)
{
    return lua_rawequal(L, -1, -2) && lua_isinteger(L, -1) == lua_isinteger(L, -2) &&
           !signbit(lua_tonumber(L, -1)) == !signbit(lua_tonumber(L, -2));
}

/* Raises if the upvalue is frozen, unless it is resettable or would stay the same. */
static int guard_upvalue(lua_State *L)
{
    lua_Debug caller;
    int upvalue = (int)lua_tointeger(L, 2) % 256;
    lua_getstack(L, 1, &caller);
    lua_getinfo(L, "f", &caller);
    if (!frozen_has(L, lua_upvalueid(L, 3, upvalue))) return 0;
    if (reset_allows(L, lua_upvalueid(L, 3, upvalue))) {
        reset_save_upvalue(L, 3, upvalue);
        return 0;
    }

    const char *name = lua_getupvalue(L, 3, upvalue);
    bool is_same = lua_getlocal(L, &caller, (int)lua_tointeger(L, 2) / 256 + 1) && are_identical(L);
    if (is_same) return 0;

    const char *module = reset_unselected_module(L, lua_upvalueid(L, 3, upvalue));
    if (module) return violation_error(L, "'%s' of the module " FROZEN_VARIABLE, name, module);
    return violation_error(L, FROZEN_VARIABLE, name);
}

/* Returns the length, or nothing where Lua's own `#` must call __len or raise. */
static int push_length(lua_State *L)
{
    int type = lua_type(L, 2);
    if (type == LUA_TSTRING)
        lua_pushinteger(L, (lua_Integer)lua_rawlen(L, 2));
    else if (type == LUA_TUSERDATA || (type == LUA_TTABLE && !sandbox_has_own_length(L, 2)))
        lua_pushinteger(L, sandbox_length(L, 2));
    else
        return 0;
    return 1;
}

/* Runs before `==`, and returns the value that takes the place of the left operand. That is the
 * operand itself, unless the operands are a userdata handle and a table whose __eq finds them
 * equal. Then it is the right operand, which equals itself. */
static int equality_event(lua_State *L)
{
    enum { REGISTER = 1, LEFT, RIGHT };
    const int type = lua_type(L, LEFT);
    if (type != LUA_TUSERDATA && (type != LUA_TTABLE || !lua_getmetatable(L, LEFT))) return 1;

    lua_settop(L, LEFT);
    lua_Debug caller;
    lua_getstack(L, 1, &caller);
    lua_getlocal(L, &caller, (int)lua_tointeger(L, REGISTER) + BYTECODE_REGISTER_BIAS + 1);

    const int table = type == LUA_TTABLE ? LEFT : RIGHT, handle = table == LEFT ? RIGHT : LEFT;
    bool is_equal = false;
    if (lua_istable(L, table) && lua_type(L, handle) == LUA_TUSERDATA &&
        luaL_getmetafield(L, table, "__eq") != LUA_TNIL) {
        lua_pushvalue(L, LEFT);
        lua_pushvalue(L, RIGHT);
        lua_call(L, 2, 1);
        is_equal = lua_toboolean(L, -1);
    }

    lua_settop(L, is_equal ? RIGHT : LEFT);
    return 1;
}

/* Returns the number of the caller's varargs, rounded down to a power of two, or 0 if there are
 * fewer than 16. */
static uint64_t weigh_varargs(lua_State *L)
{
    lua_Debug caller;
    int count = 16;
    lua_getstack(L, 1, &caller);
    for (; lua_getlocal(L, &caller, -count); count *= 2)
        lua_pop(L, 1);
    return count > 16 ? (uint64_t)count / 2 : 0;
}

/* Its arguments are an enum bytecode_event and a value. Where it returns a value, that takes the
 * place of the one that it got. */
static int general_event(lua_State *L)
{
    switch ((enum bytecode_event)lua_tointeger(L, 1)) {
    case EVENT_TABLE:
        if (lua_istable(L, 2) && frozen_target_of(L, 2) != TARGET_ORDINARY)
            metatables_push_checker(L, 2);
        return 1;
    case EVENT_UPVALUE: return guard_upvalue(L);
    case EVENT_LENGTH: return push_length(L);
    case EVENT_CONCAT: numbers_prepare_text(L, 2); return 1;
    case EVENT_STEPS: budget_charge(L, (uint64_t)lua_tointeger(L, 2)); break;
    case EVENT_VARARGS: budget_charge(L, weigh_varargs(L)); break;
    case EVENT_QUOTIENT:
        overflow_check_quotient(L, (int)lua_tointeger(L, 2) / 256, (int)lua_tointeger(L, 2) % 256);
    }
    return 0;
}

void write_guards_open(lua_State *L)
{
    static const luaL_Reg events[] = {{"__mode", general_event},
                                      {"__unm", equality_event},
                                      {"__gc", overflow_check_difference},
                                      {"__eq", overflow_check_product},
                                      {NULL, NULL}};
    lua_pushinteger(L, 0);
    lua_newtable(L);
    luaL_setfuncs(L, events, 0);
    lua_setmetatable(L, -2);
    lua_pop(L, 1);
}

bool write_guards_is_event(lua_CFunction function)
{
    return function == general_event || function == equality_event ||
           function == overflow_check_difference || function == overflow_check_product ||
           function == metatables_assign;
}
