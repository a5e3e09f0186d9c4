/*
 * key(...) and unkey(s): a string whose bytes sort as its parts do. Apps store these strings, so
 * the format is fixed.
 *
 *     42      b42!       a letter for the number of digits before the point: a is 1, y is 25
 *     0.25    a0.25!     the first of 15, 16 and 17 significant digits that reads back as the same
 *                        float
 *     1e30    z03110...! z and three digits for a greater number of digits; infinity is z999!
 *     -42     Y57_       the mirror image of 42: Z for a, 9 for 0, and an end that sorts after the
 *                        digits
 *     "a b"   ~a%20b!    bytes up to '%' are escaped, so that the end sorts before all content
 *
 * The decimal form of a float is nearer to it than to any other float. So the order is exact, also
 * with integers.
 */
#include "replicated/vm/ranges.h"

#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/values.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NUMBER_MAX  360 /* The longest number in bytes: 5e-324 has 323 zeros after its point. */
#define PART_STEPS  8
#define FLOAT_STEPS 200

static const char hex[] = "0123456789ABCDEF";

static char mirror(char c)
{
    if (c >= '0' && c <= '9') return (char)('0' + '9' - c);
    if (c == '!' || c == '_') return (char)('!' + '_' - c);
    return c == '.' ? c : (char)('a' + 'Z' - c);
}

/* ---- writing ---- */

/* Prints a finite float above 0, without an exponent. */
static void write_float(char *out, double number)
{
    char text[32], digits[17];
    for (int decimals = 14; decimals <= 16; decimals++) {
        snprintf(text, sizeof text, "%.*e", decimals, number);
        if (strtod(text, NULL) == number) break;
    }

    const char *at = text;
    int count = 0;
    for (; *at != 'e'; at++)
        if (*at >= '0' && *at <= '9') digits[count++] = *at;
    while (count > 1 && digits[count - 1] == '0')
        count--;

    int whole = atoi(at + 1) + 1;
    for (int i = whole > 0 ? 0 : whole - 1; i < count || i < whole; i++) {
        if (i == whole) *out++ = '.';
        *out++ = i >= 0 && i < count ? digits[i] : '0';
    }
    *out = '\0';
}

static void add_number(lua_State *L, int at, luaL_Buffer *out)
{
    char digits[NUMBER_MAX];
    int is_integer;
    unsigned long long integer = (unsigned long long)lua_tointegerx(L, at, &is_integer);
    double number = lua_tonumber(L, at);
    if (isnan(number)) luaL_error(L, "key: part %d is NaN, which has no order", at);

    digits[0] = '\0';
    if (is_integer) {
        numbers_text_whole(digits, false, number < 0 ? 0 - integer : integer);
    } else if (!isinf(number)) {
        ranges_charge(L, FLOAT_STEPS);
        write_float(digits, fabs(number));
    }

    size_t begin = luaL_bufflen(out), whole = isinf(number) ? 999 : strcspn(digits, ".");
    luaL_addchar(out, whole <= 25 ? (char)('a' + whole - 1) : 'z');
    for (size_t unit = 100; whole > 25 && unit > 0; unit /= 10)
        luaL_addchar(out, hex[whole / unit % 10]);
    luaL_addstring(out, digits);
    luaL_addchar(out, '!');

    /* A negative number is the mirror image of its absolute value, which reverses the order. */
    char *text = luaL_buffaddr(out);
    for (size_t i = begin; number < 0 && i < luaL_bufflen(out); i++)
        text[i] = mirror(text[i]);
}

static void add_string(lua_State *L, struct slice text, luaL_Buffer *out)
{
    ranges_charge(L, text.size / BYTES_PER_STEP);
    luaL_addchar(out, '~');
    for (size_t i = 0; i < text.size; i++) {
        uint8_t byte = text.data[i];
        if (byte > '%')
            luaL_addchar(out, (char)byte);
        else
            luaL_addlstring(out, (char[]){'%', hex[byte / 16], hex[byte % 16]}, 3);
    }
    luaL_addchar(out, '!');
}

/* Pushes the key whose parts are the values from `first` to the top. */
static void push_key(lua_State *L, int first)
{
    int last = lua_gettop(L);
    luaL_Buffer out;
    luaL_buffinit(L, &out);
    for (int at = first; at <= last; at++) {
        ranges_charge(L, PART_STEPS);
        if (lua_type(L, at) == LUA_TNUMBER)
            add_number(L, at, &out);
        else if (lua_type(L, at) == LUA_TSTRING)
            add_string(L, value_text(L, at), &out);
        else
            luaL_error(L, "key: part %d must be a number or a string, got %s", at,
                       value_is_null(L, at)    ? "null"
                       : lua_isuserdata(L, at) ? "table"
                                               : luaL_typename(L, at));
    }
    luaL_pushresult(&out);
}

int ranges_key(lua_State *L)
{
    push_key(L, 1);
    return 1;
}

/* ---- reading: lenient, because unkey compares the key of the parts with its argument ---- */

static void push_string(lua_State *L, const char *part, size_t size)
{
    luaL_Buffer out;
    luaL_buffinit(L, &out);
    for (size_t i = 1; i < size; i++) {
        bool escaped = part[i] == '%' && i + 2 < size;
        luaL_addchar(&out, escaped
                               ? (char)strtol((char[]){part[i + 1], part[i + 2], '\0'}, NULL, 16)
                               : part[i]);
        if (escaped) i += 2;
    }
    luaL_pushresult(&out);
}

static void push_number(lua_State *L, const char *part, size_t size)
{
    bool negative = *part >= 'A' && *part <= 'Z';
    char text[NUMBER_MAX];
    size_t length = 0;
    text[length++] = negative ? '-' : '+';
    for (size_t i = *part == 'z' || *part == 'A' ? 4 : 1; i < size && length + 1 < sizeof text; i++)
        text[length++] = negative ? mirror(part[i]) : part[i];
    text[length] = '\0';
    if (lua_stringtonumber(L, text) == 0) lua_pushnumber(L, negative ? -HUGE_VAL : HUGE_VAL);
}

int ranges_unkey(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TSTRING);
    lua_settop(L, 1);
    for (const char *part = lua_tostring(L, 1); *part;) {
        size_t size = strcspn(part, *part == '~' ? "!" : "!_");
        ranges_charge(L, PART_STEPS + size / BYTES_PER_STEP);
        if (lua_gettop(L) > RESULTS_MAX) return luaL_error(L, "unkey: the key has too many parts");
        luaL_checkstack(L, LUA_MINSTACK, "the key has too many parts");
        (*part == '~' ? push_string : push_number)(L, part, size);
        part += size + (part[size] != '\0');
    }
    push_key(L, 2);
    if (!lua_rawequal(L, 1, -1))
        return luaL_error(L, "unkey: this string was not made by key(...)");
    lua_pop(L, 1);
    return lua_gettop(L) - 1;
}
