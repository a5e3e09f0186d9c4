/* The numbers of Lua 5.1, which are all doubles: conversions, arithmetic, and the libraries `math`
 * and `bit`. */
#include "redis/lua51/lua51.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define RANDOM_MAX 0x7fffffff

/* ---- conversions ---- */

double lua51_one_nan(double number)
{
    return isnan(number) ? copysign(NAN, -1) : number;
}

uint64_t lua51_to_bits(double number, size_t size)
{
    uint64_t bits;
    uint32_t single = 0xffc00000; /* the NaN of x86-64 */
    memcpy(&bits, &(double){lua51_one_nan(number)}, sizeof bits);
    if (!isnan(number)) memcpy(&single, &(float){(float)number}, sizeof single);
    return size == 4 ? single : bits;
}

double lua51_from_bits(uint64_t bits, size_t size)
{
    double number;
    float single;
    memcpy(&number, &bits, sizeof number);
    memcpy(&single, &(uint32_t){(uint32_t)bits}, sizeof single);
    return lua51_one_nan(size == 4 ? single : number);
}

int64_t lua51_signed(uint64_t bits, size_t size)
{
    return (int64_t)(size > 0 && size < 8 && bits >> (8 * size - 1) ? bits | UINT64_MAX << 8 * size
                                                                    : bits);
}

bool lua51_to_number(lua_State *L, int at, double *number)
{
    int type = lua_type(L, at);
    if (type == LUA_TTABLE) lua51_check_known(L, at);
    if (type == LUA_TNUMBER) *number = lua_tonumber(L, at);
    if (type != LUA_TSTRING) return type == LUA_TNUMBER;
    struct slice text = value_text(L, at);
    int64_t integer;
    char *end;
    budget_charge(L, text.size);
    if (text.size < 16 && slice_integer(text, &integer)) {
        *number = (double)integer;
        return true;
    }
    *number = lua51_one_nan(strtod((const char *)text.data, &end));
    if (end == (const char *)text.data) return false;
    while (isspace((uint8_t)*end))
        end++;
    return *end == 0;
}

double lua51_check_number(lua_State *L, int at)
{
    double number = 0;
    if (!lua51_to_number(L, at, &number)) luaL_typeerror(L, at, "number");
    return number;
}

int64_t lua51_whole(double number)
{
    return fabs(number) < 0x1p63 ? (int64_t)number : INT64_MIN;
}

int64_t lua51_check_whole(lua_State *L, int at)
{
    return lua51_whole(lua51_check_number(L, at));
}

int64_t lua51_optional_whole(lua_State *L, int at, int64_t otherwise)
{
    return lua_isnoneornil(L, at) ? otherwise : lua51_check_whole(L, at);
}

/* The value stays a number where it can, because a __concat may get it. Lua 5.4 adds ".0" to a
 * float whose text looks like an integer; its other texts are those of Lua 5.1. */
void lua51_prepare_operand(lua_State *L)
{
    double number = lua_tonumber(L, -1);
    int64_t integer;
    numbers_prepare_text(L, -1);
    struct slice text = value_text(L, -1);
    if (strspn((const char *)text.data, "-0123456789") < text.size)
        lua_pushnumber(L, lua51_one_nan(number));
    else if (slice_integer(text, &integer) && (double)integer == number &&
             (integer != 0 || !signbit(number)))
        lua_pushinteger(L, integer);
}

static int push(lua_State *L, double number)
{
    lua_pushnumber(L, number);
    return 1;
}

/* Adds a closure of `function` for each name to the table on top. Within the function, variant()
 * returns the position of its name. */
static void add_variants(lua_State *L, lua_CFunction function, const char *const *names)
{
    for (int i = 0; names[i] != NULL; i++) {
        lua_pushinteger(L, i);
        lua_pushcclosure(L, function, 1);
        lua_setfield(L, -2, names[i]);
    }
}

static int variant(lua_State *L)
{
    return (int)lua_tointeger(L, lua_upvalueindex(1));
}

/* ---- arithmetic on strings and tables, and every `%` ---- */

static const char *const events[] = {"__mod", "__add", "__sub", "__mul",
                                     "__div", "__pow", "__unm", NULL};
static const int operations[] = {LUA_OPMOD, LUA_OPADD, LUA_OPSUB, LUA_OPMUL,
                                 LUA_OPDIV, LUA_OPPOW, LUA_OPUNM};

static int operate(lua_State *L)
{
    int operation = operations[variant(L)];
    const char *event = events[variant(L)];
    double x, y;
    bool has_first = lua51_to_number(L, 1, &x);
    if (has_first && lua51_to_number(L, 2, &y)) {
        if (operation == LUA_OPMOD) return push(L, x - floor(x / y) * y);
        push(L, x);
        push(L, y);
        lua_arith(L, operation);
        return 1;
    }
    lua_settop(L, 2);
    if (!lua51_push_handler(L, 1, event) && !lua51_push_handler(L, 2, event))
        return luaL_error(L, "attempt to perform arithmetic on a %s value",
                          luaL_typename(L, 1 + has_first));
    lua_insert(L, 1);
    lua_call(L, 2, 1);
    return 1;
}

/* Numbers get only __mod. Without the others, an error is Lua's own, which names the variable. */
void lua51_arithmetic(lua_State *L)
{
    add_variants(L, operate,
                 lua_type(L, -2) == LUA_TNUMBER ? (const char *const[]){events[0], NULL} : events);
}

/* ---- math ---- */

enum { ABS, CEIL, DEG, FLOOR, RAD, SQRT };
static const char *const unary_names[] = {"abs", "ceil", "deg", "floor", "rad", "sqrt", NULL};

static int math_unary(lua_State *L)
{
    double x = lua51_check_number(L, 1);
    switch (variant(L)) {
    case ABS: return push(L, fabs(x));
    case CEIL: return push(L, ceil(x));
    case DEG: return push(L, x / (M_PI / 180));
    case FLOOR: return push(L, floor(x));
    case RAD: return push(L, x * (M_PI / 180));
    default: return push(L, sqrt(x));
    }
}

static int math_fmod(lua_State *L)
{
    double y = lua51_check_number(L, 2), x = lua51_check_number(L, 1);
    budget_charge(L, fabs(x / y) < 0x1p64 ? 8 : 512);
    return push(L, fmod(x, y));
}

static int math_pow(lua_State *L)
{
    double y = lua51_check_number(L, 2), x = lua51_check_number(L, 1);
    return push(L, numbers_power(budget_of(L), x, y));
}

static int math_ldexp(lua_State *L)
{
    int exponent = (int32_t)lua51_check_whole(L, 2);
    return push(L, ldexp(lua51_check_number(L, 1), exponent));
}

static int math_frexp(lua_State *L)
{
    int exponent = 0;
    double x = lua51_check_number(L, 1);
    push(L, isfinite(x) ? frexp(x, &exponent) : x);
    return 1 + push(L, exponent);
}

static int math_modf(lua_State *L)
{
    double whole, fraction = modf(lua51_check_number(L, 1), &whole);
    push(L, whole);
    return 1 + push(L, fraction);
}

/* math.min is variant 0, and math.max variant 1. */
static int math_extreme(lua_State *L)
{
    double best = lua51_check_number(L, 1);
    budget_charge(L, (uint64_t)lua_gettop(L));
    for (int i = 2; i <= lua_gettop(L); i++) {
        double x = lua51_check_number(L, i);
        if (variant(L) ? x > best : x < best) best = x;
    }
    return push(L, best);
}

/* After math.randomseed, draws the sequence of POSIX's lrand48, as Redis does. Until then, draws
 * the entry's random numbers. */
static uint64_t draw(lua_State *L)
{
    struct random *random = fsm_generator(L);
    if (lua51_get(L, SLOT_SEED) != LUA_TNUMBER) return random_below(random, RANDOM_MAX);
    uint64_t seed = ((uint64_t)lua_tointeger(L, -1) * 0x5deece66d + 11) & 0xffffffffffff;
    lua_pushinteger(L, (lua_Integer)seed);
    lua51_set(L, SLOT_SEED);
    return (seed >> 17) % RANDOM_MAX;
}

static int math_random(lua_State *L)
{
    int count = lua_gettop(L);
    double unit = (double)draw(L) / RANDOM_MAX;
    if (count == 0) return push(L, unit);
    if (count > 2) return luaL_error(L, "wrong number of arguments");
    double low = count == 2 ? (int32_t)lua51_check_whole(L, 1) : 1,
           high = (int32_t)lua51_check_whole(L, count);
    luaL_argcheck(L, low <= high, count, "interval is empty");
    return push(L, floor(unit * (high - low + 1)) + low);
}

static int math_randomseed(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)(uint32_t)lua51_check_whole(L, 1) << 16 | 0x330e);
    if (budget_of(L)->lua51) lua51_set(L, SLOT_SEED);
    return 0;
}

void lua51_math(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"fmod", math_fmod},
        {"frexp", math_frexp},
        {"ldexp", math_ldexp},
        {"mod", math_fmod},
        {"modf", math_modf},
        {"pow", math_pow},
        {"random", math_random},
        {"randomseed", math_randomseed},
        {NULL, NULL},
    };
    numbers_functions_51(L);
    luaL_setfuncs(L, functions, 0);
    add_variants(L, math_unary, unary_names);
    add_variants(L, math_extreme, (const char *const[]){"min", "max", NULL});
    push(L, HUGE_VAL);
    lua_setfield(L, -2, "huge");
    push(L, M_PI);
    lua_setfield(L, -2, "pi");
}

/* ---- bit ---- */

/* Adding 1.5 * 2^52 rounds the number to the nearest integer (ties to even), and leaves that
 * integer in the lowest bits of the sum. */
static uint32_t check_bits(lua_State *L, int at)
{
    return (uint32_t)lua51_to_bits(lua51_check_number(L, at) + 0x1.8p52, 8);
}

enum { TOBIT, BNOT, BSWAP, BAND, BOR, BXOR, LSHIFT, RSHIFT, ARSHIFT, ROL, ROR };
static const char *const bit_names[] = {"tobit",  "bnot",   "bswap",   "band", "bor", "bxor",
                                        "lshift", "rshift", "arshift", "rol",  "ror", NULL};

static uint32_t combine(lua_State *L, int operation, uint32_t bits)
{
    budget_charge(L, (uint64_t)lua_gettop(L));
    for (int i = lua_gettop(L); i > 1; i--) {
        uint32_t other = check_bits(L, i);
        bits = operation == BAND ? bits & other : operation == BOR ? bits | other : bits ^ other;
    }
    return bits;
}

static uint32_t compute_bits(lua_State *L, int operation, uint32_t bits)
{
    uint32_t count = operation >= LSHIFT ? check_bits(L, 2) % 32 : 0;
    switch (operation) {
    case TOBIT: return bits;
    case BNOT: return ~bits;
    case BSWAP: return __builtin_bswap32(bits);
    case LSHIFT: return bits << count;
    case RSHIFT: return bits >> count;
    case ARSHIFT: return bits >> 31 ? ~(~bits >> count) : bits >> count;
    case ROL: return bits << count | bits >> (32 - count) % 32;
    case ROR: return bits >> count | bits << (32 - count) % 32;
    default: return combine(L, operation, bits);
    }
}

static int bit_operation(lua_State *L)
{
    return push(L, (int32_t)compute_bits(L, variant(L), check_bits(L, 1)));
}

static int bit_tohex(lua_State *L)
{
    char text[9];
    uint32_t bits = check_bits(L, 1);
    int64_t digits = lua_isnone(L, 2) ? 8 : (int32_t)check_bits(L, 2);
    snprintf(text, sizeof text, digits < 0 ? "%08X" : "%08x", bits);
    lua_pushstring(L, llabs(digits) < 8 ? text + 8 - llabs(digits) : text);
    return 1;
}

void lua51_bit(lua_State *L)
{
    add_variants(L, bit_operation, bit_names);
    lua_pushcfunction(L, bit_tohex);
    lua_setfield(L, -2, "tohex");
}
