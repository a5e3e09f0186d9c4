/* See overflow.h. */
#include "replicated/vm/sandbox/write_guards/overflow.h"

#include "base/level.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/sandbox/budget.h"

#include <stdckdint.h>
#include <string.h>

static bool is_own_file(lua_State *L, const char *name)
{
    return budget_of(L)->level >= LEVEL_1_3 && budget_of(L)->handles && *name == '@' &&
           strncmp(name, "@" ROCKS_FOLDER, strlen("@" ROCKS_FOLDER)) != 0;
}

/* Returns the line without its spaces, as far as it fits. */
static const char *squeeze(struct slice line, char out[static 24])
{
    size_t size = 0;
    for (size_t i = 0; i < line.size && size < 23; i++) {
        if (line.data[i] > ' ') out[size++] = (char)line.data[i];
    }
    out[size] = 0;
    return out;
}

static bool says_wrap(struct slice text)
{
    while (text.size > 0) {
        const char *line = squeeze(slice_split(&text, '\n'), (char[24]){});
        if (strcmp(line, "--integers:wrap") == 0) return true;
        if (*line && strncmp(line, "--", 2) != 0) break;
    }
    return false;
}

bool overflow_applies(lua_State *L, struct slice text, const char *name)
{
    return is_own_file(L, name) && !says_wrap(text);
}

/* The key is the address of the chunk's name, which its functions share and which it keeps alive.
 * Making a string of a long name would cost steps, unless Lua happens to have it in a cache. */
void overflow_note_chunk(lua_State *L, struct slice text)
{
    if (!says_wrap(text)) return;
    lua_Debug chunk;
    lua_pushvalue(L, -1);
    lua_getinfo(L, ">S", &chunk);
    lua_pushvalue(L, -1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, chunk.source);
}

static int raise_overflow(lua_State *L)
{
    return budget_of(L)->frozen ? luaL_error(L, "integer overflow") : 0;
}

/* ---- rewritten code ---- */

/* Frees the instructions of a check, and reads its operands. Returns false unless both are
 * integers. */
static inline bool begin_check(lua_State *L, lua_Integer *left, lua_Integer *right)
{
    budget_of(L)->free_instructions += 2;
    if (!lua_isinteger(L, 1)) {
        budget_of(L)->free_instructions += lua_tonumber(L, 1) == OVERFLOW_NO_NUMBER;
        return false;
    }
    *left = lua_tointeger(L, 1);
    *right = lua_tointeger(L, 2);
    return true;
}

int overflow_check_difference(lua_State *L)
{
    lua_Integer a, b;
    const bool wraps = begin_check(L, &a, &b) && ckd_sub(&a, a, b) && lua_isinteger(L, 2);
    return wraps ? raise_overflow(L) : 0;
}

int overflow_check_product(lua_State *L)
{
    lua_Integer a, b;
    const bool wraps = begin_check(L, &a, &b) && ckd_mul(&a, a, b) && lua_isinteger(L, 2);
    return wraps ? raise_overflow(L) : 0;
}

static bool register_is(lua_State *L, const lua_Debug *frame, int number, lua_Integer value)
{
    lua_getlocal(L, frame, number + 1);
    return lua_isinteger(L, -1) && lua_tointeger(L, -1) == value;
}

void overflow_check_quotient(lua_State *L, int dividend, int divisor)
{
    lua_Debug caller;
    budget_of(L)->free_instructions += 2;
    lua_getstack(L, 1, &caller);
    if (register_is(L, &caller, divisor, -1) && register_is(L, &caller, dividend, LUA_MININTEGER))
        raise_overflow(L);
}

/* ---- Lua's own functions ---- */

/* Returns true if the argument is an integer, or a string that arithmetic reads as one. */
static bool read_integer(lua_State *L, int at, lua_Integer *integer)
{
    const bool is_text =
        lua_type(L, at) == LUA_TSTRING && lua_stringtonumber(L, lua_tostring(L, at));
    const bool is_integer = lua_isinteger(L, is_text ? -1 : at);
    *integer = lua_tointeger(L, at);
    lua_pop(L, is_text);
    return is_integer;
}

static bool overflows(char sign, lua_Integer a, lua_Integer b)
{
    if (sign == '+') return ckd_add(&a, a, b);
    if (sign == '-') return ckd_sub(&a, a, b);
    if (sign == '*') return ckd_mul(&a, a, b);
    return a == LUA_MININTEGER && (sign != '/' || b == -1);
}

/* The upvalues are a stock function and the sign of its operation. That function is called in this
 * frame, so that its errors stay the same. */
static int call_checked(lua_State *L)
{
    const char sign = (char)lua_tointeger(L, lua_upvalueindex(2));
    lua_Integer a, b = 0;
    lua_Debug caller;
    const bool has_integers = sign == '|' ? lua_isinteger(L, 1) : read_integer(L, 2, &b);
    if (has_integers && read_integer(L, 1, &a) && overflows(sign, a, b) &&
        lua_getstack(L, 1, &caller) && lua_getinfo(L, "S", &caller) &&
        is_own_file(L, caller.source)) {
        if (lua_rawgetp(L, LUA_REGISTRYINDEX, caller.source) == LUA_TNIL) raise_overflow(L);
        lua_pop(L, 1);
    }
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

static void wrap(lua_State *L, int table, const char *name, char sign)
{
    lua_getfield(L, table, name);
    lua_pushinteger(L, sign);
    lua_pushcclosure(L, call_checked, 2);
    lua_setfield(L, table, name);
}

void overflow_open(lua_State *L, int math)
{
    if (budget_of(L)->level < LEVEL_1_3) return;
    wrap(L, math, "abs", '|');
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    static const char *const names[] = {"__add", "__sub", "__mul", "__idiv", "__unm"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        wrap(L, lua_gettop(L), names[i], "+-*/~"[i]);
    lua_pop(L, 2);
}
