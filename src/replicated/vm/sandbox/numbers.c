/* Correctly rounded mathematics, by MPFR: each result is the double nearest to the true value, ties
 * to even. */
#include "replicated/vm/sandbox/numbers.h"

#include <float.h>
#include <math.h>
#include <mpfr.h>
#include <stdio.h>
#include <stdlib.h>

static_assert(FLT_EVAL_METHOD == 0 && sizeof(lua_Number) == 8 && sizeof(lua_Integer) == 8,
              "replicas need 64-bit numbers without excess precision");

#define STEPS_PER_CALL 400 /* A call of MPFR takes some microseconds. */

typedef int unary(mpfr_ptr, mpfr_srcptr, mpfr_rnd_t);
typedef int binary(mpfr_ptr, mpfr_srcptr, mpfr_srcptr, mpfr_rnd_t);

/* Returns one(x) or two(x, y). MPFR gets the exponent range of a double, or it would round a
 * subnormal result twice. */
static double rounded(unary *one, binary *two, double x, double y)
{
    MPFR_DECL_INIT(a, DBL_MANT_DIG);
    MPFR_DECL_INIT(b, DBL_MANT_DIG);
    MPFR_DECL_INIT(result, DBL_MANT_DIG);
    mpfr_set_d(a, x, MPFR_RNDN);
    mpfr_set_d(b, y, MPFR_RNDN);
    int side = one ? one(result, a, MPFR_RNDN) : two(result, a, b, MPFR_RNDN);
    mpfr_exp_t emin = mpfr_get_emin();
    mpfr_set_emin(DBL_MIN_EXP - DBL_MANT_DIG + 1);
    mpfr_subnormalize(result, mpfr_check_range(result, side, MPFR_RNDN), MPFR_RNDN);
    mpfr_set_emin(emin);
    return mpfr_get_d(result, MPFR_RNDN);
}

/* ---- powers ---- */

/* Writes x as odd * 2^shift. While odd^n has at most 53 bits, it is exact, and its reciprocal is
 * rounded once. Returns false if this power needs MPFR. */
static bool whole_power(double x, double y, double *result)
{
    if (!isnormal(x) || !(fabs(y) < DBL_MAX_EXP) || y != (int)y) return false;
    int n = (int)y, shift;
    uint64_t odd = (uint64_t)(frexp(fabs(x), &shift) * 0x1p53);
    int zeros = __builtin_ctzll(odd);
    odd >>= zeros;
    shift += zeros - DBL_MANT_DIG;
    double power = 1;
    for (int left = n < 0 ? -n : n; left > 0 && odd > 1; left--) {
        power *= (double)odd;
        if (power >= 0x1p53) return false;
    }
    if (x < 0 && n % 2 != 0) power = -power;
    *result = ldexp(n < 0 ? 1 / power : power, shift * n);
    return fabs(*result) > DBL_MIN;
}

/* This cannot raise, because Lua does not expect that of pow. When the budget is spent, the hook
 * raises before the next instruction, so no script sees the NaN. Lua's compiler does not fold a NaN
 * either. */
static double charged_power(struct budget *budget, double x, double y)
{
    double result;
    if (y == 2) return x * x; /* Squares are free: only some releases of Lua call pow for them. */
    if (y == 0.5 && x > 0) return sqrt(x);
    if (whole_power(x, y, &result)) return result;
    if (!budget || budget_take(budget, STEPS_PER_CALL)) return rounded(NULL, mpfr_pow, x, y);
    budget->steps_left = -1;
    budget_interrupt(budget);
    return NAN;
}

static thread_local struct budget *running;

struct budget *numbers_use(struct budget *budget)
{
    struct budget *previous = running;
    running = budget;
    return previous;
}

void numbers_end_thread(void)
{
    mpfr_free_cache();
}

/* The whole program uses this function in place of the C library's. */
__attribute__((visibility("default"))) double pow(double x, double y)
{
    return charged_power(running, x, y);
}

/* Tests whether Lua calls this file's pow, which is the only one that charges a budget. */
void numbers_verify(void)
{
    struct budget budget = {.L = luaL_newstate(), .steps_left = STEPS_PER_CALL},
                  *previous = numbers_use(&budget);
    lua_pushnumber(budget.L, 0); /* 0 ^ 3 is the cheapest power that is charged. */
    lua_pushnumber(budget.L, 3);
    lua_arith(budget.L, LUA_OPPOW);
    lua_close(budget.L);
    numbers_use(previous);
    if (budget.steps_left == 0) return;
    fputs("moonclave: this Lua does not call the program's pow, so replicas could compute "
          "different numbers: "
          "use another build of Lua, or build with `make RELEASE=1`, which links Lua into the "
          "program\n",
          stderr);
    exit(1);
}

/* ---- the library ---- */

/* Returns log(x) / log(base), with more bits until both ends of its error bound round to the same
 * double. That ends unless the value is halfway between two doubles. It never is: a rational
 * logarithm p/q has p and q below 2^11. */
static double logarithm(double x, double base)
{
    for (mpfr_prec_t bits = 64;; bits *= 2) {
        mpfr_t low, high;
        mpfr_inits2(bits, low, high, (mpfr_ptr)NULL);
        mpfr_set_d(low, x, MPFR_RNDN);
        mpfr_set_d(high, base, MPFR_RNDN);
        mpfr_log(low, low, MPFR_RNDN);
        mpfr_log(high, high, MPFR_RNDN);
        mpfr_div(low, low, high, MPFR_RNDN);
        mpfr_set(high, low, MPFR_RNDN);

        /* Three roundings err by less than 4 units of the last place; below a power of two the
         * units are halved. */
        for (int i = 0; i < 8 && mpfr_regular_p(low); i++) {
            mpfr_nextbelow(low);
            mpfr_nextabove(high);
        }

        double below = mpfr_get_d(low, MPFR_RNDN), above = mpfr_get_d(high, MPFR_RNDN);
        mpfr_clears(low, high, (mpfr_ptr)NULL);
        if (below == above || isnan(below)) return below;
    }
}

struct function {
    const char *name;
    unary *one;
    binary *two; /* the second argument defaults to 1, as in math.atan */
};

/* The upvalue is a struct function. */
static int call(lua_State *L)
{
    const struct function *function = lua_touserdata(L, lua_upvalueindex(1));
    double x = luaL_checknumber(L, 1), y = function->two ? luaL_optnumber(L, 2, 1) : 0;
    budget_charge(L, STEPS_PER_CALL);
    lua_pushnumber(L, rounded(function->one, function->two, x, y));
    return 1;
}

static int math_log(lua_State *L)
{
    bool has_base = !lua_isnoneornil(L, 2);
    double x = luaL_checknumber(L, 1), base = luaL_optnumber(L, 2, 0);
    budget_charge(L, has_base ? 2 * STEPS_PER_CALL : STEPS_PER_CALL);
    lua_pushnumber(L, has_base ? logarithm(x, base) : rounded(mpfr_log, NULL, x, 0));
    return 1;
}

void numbers_functions(lua_State *L)
{
    static const struct function functions[] = {
        {"sin", mpfr_sin, NULL},   {"cos", mpfr_cos, NULL},   {"tan", mpfr_tan, NULL},
        {"asin", mpfr_asin, NULL}, {"acos", mpfr_acos, NULL}, {"atan", NULL, mpfr_atan2},
        {"exp", mpfr_exp, NULL},   {NULL, NULL, NULL},
    };
    for (const struct function *row = functions; row->name; row++) {
        lua_pushlightuserdata(L, (void *)(uintptr_t)row);
        lua_pushcclosure(L, call, 1);
        lua_setfield(L, -2, row->name);
    }
    lua_pushcfunction(L, math_log);
    lua_setfield(L, -2, "log");
}

/* ---- numbers as text ---- */

/* Most numbers of scripts are whole, and printf takes ten times as long for them. */
size_t numbers_text_whole(char text[NUMBER_TEXT_MAX], bool negative, uint64_t whole)
{
    size_t length = negative ? 2 : 1;
    for (uint64_t rest = whole; rest > 9; rest /= 10)
        length++;
    char *at = text + length;
    *at = 0;
    *text = '-';
    do
        *--at = (char)('0' + whole % 10);
    while (whole /= 10);
    return length;
}

void numbers_prepare_text(lua_State *L, int at)
{
    if (lua_type(L, at) != LUA_TNUMBER || !isnan(lua_tonumber(L, at))) return;
    at = lua_absindex(L, at);
    lua_pushnumber(L, copysign(NAN, 1));
    lua_replace(L, at);
}
