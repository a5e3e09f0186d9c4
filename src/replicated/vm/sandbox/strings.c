/*
 * The string functions that differ from Lua's own: rep, format, pack, and those with patterns
 * (matching.c). Strings are charged when their blocks are allocated (budget.h).
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/pattern.h"

#include <ctype.h>
#include <lualib.h>
#include <math.h>
#include <stdlib.h>

struct slice sandbox_check_text(lua_State *L, int at)
{
    size_t size;
    numbers_prepare_text(L, at);
    const char *text = luaL_checklstring(L, at, &size);
    return slice_of(text, size);
}

/* ---- rep, format, pack ---- */

static int string_rep(lua_State *L)
{
    struct slice text = sandbox_check_text(L, 1), separator = {0};
    lua_Integer count = luaL_checkinteger(L, 2);
    if (!lua_isnoneornil(L, 3)) separator = sandbox_check_text(L, 3);
    if (count <= 0 || text.size + separator.size == 0) {
        lua_pushliteral(L, "");
        return 1;
    }

    uint64_t count_max = budget_of(L)->block_max / (text.size + separator.size);
    if ((lua_Unsigned)count > count_max)
        return luaL_error(L, "resulting string too large: value_bytes_max is %I",
                          (LUAI_UACINT)budget_of(L)->block_max);

    luaL_Buffer out;
    luaL_buffinitsize(L, &out, (size_t)count * (text.size + separator.size));
    for (lua_Integer i = 0; i < count; i++) {
        if (i > 0) luaL_addlstring(&out, (const char *)separator.data, separator.size);
        luaL_addlstring(&out, (const char *)text.data, text.size);
    }
    luaL_pushresult(&out);
    return 1;
}

/* Replaces the argument at `at` by one without an address, and with one NaN. */
static void make_printable(lua_State *L, int at, int conversion)
{
    if (conversion == 's') {
        lua_pushcfunction(L, sandbox_tostring);
        lua_pushvalue(L, at);
        lua_call(L, 1, 1);
        lua_replace(L, at);
    } else {
        numbers_prepare_text(L, at);
    }
}

/* Pops a text that replaces the argument at `at`, and replaces the letter at `offset` in the format
 * by an s. Returns the new format. */
static struct slice print_as_text(lua_State *L, int at, struct slice format, size_t offset)
{
    lua_replace(L, at);
    lua_pushlstring(L, (const char *)format.data, offset);
    lua_pushliteral(L, "s");
    lua_pushlstring(L, (const char *)format.data + offset + 1, format.size - offset - 1);
    lua_concat(L, 3);
    lua_replace(L, 1);
    return sandbox_check_text(L, 1);
}

/* C libraries print a subnormal number differently for %q, so this passes glibc's text to
 * print_as_text. */
static struct slice quote_subnormal(lua_State *L, int at, struct slice format, size_t offset)
{
    char text[NUMBER_TEXT_MAX];
    double number = lua_tonumber(L, at);
    unsigned long long fraction = (unsigned long long)ldexp(fabs(number), 1074);
    int digits = 13;
    for (; fraction % 16 == 0; fraction /= 16)
        digits--;
    snprintf(text, sizeof text, "%s0x0.%0*llxp-1022", number < 0 ? "-" : "", digits, fraction);
    lua_pushstring(L, text);
    return print_as_text(L, at, format, offset);
}

/* Rejects what only some releases of Lua accept, and "%#g", for which glibc 2.36 drops zeros that
 * musl prints. `from` points after the percent sign, and `letter` at the conversion. */
static void check_conversion(lua_State *L, const char *from, const char *letter)
{
    const char *flags = strchr("cps", *letter)    ? "-"
                        : strchr("digG", *letter) ? "-+ 0"
                        : strchr("oxX", *letter)  ? "-#0"
                        : *letter == 'u'          ? "-0"
                                                  : "-+ #0";

    const char *at = from + strspn(from, flags);
    bool valid = at - from <= 5 && *at != '0';
    for (int i = 0; i < 2 && isdigit((uint8_t)*at); i++)
        at++;
    if (*at == '.' && *letter != 'c' && *letter != 'p') {
        at++;
        for (int i = 0; i < 2 && isdigit((uint8_t)*at); i++)
            at++;
    }

    if (valid && at == letter) return;
    luaL_error(L, "invalid conversion specification: '%%%s'",
               lua_pushlstring(L, from, (size_t)(letter - from) + 1));
}

/* Checks the conversions, then calls the stock function, which is the upvalue. It runs in this
 * frame, so that its errors name the script's line. */
static int string_format(lua_State *L)
{
    struct slice format = sandbox_check_text(L, 1);
    int arguments = lua_gettop(L), at = 1;
    uint64_t bytes = 0; /* This counts the strings that are printed whole. */
    for (size_t i = 0; i < format.size; i++) {
        if (format.data[i] != '%') continue;
        if (++i < format.size && format.data[i] == '%') continue;
        const char *from = (const char *)format.data + i;
        while (i < format.size && format.data[i] && strchr("-+ #0123456789.", format.data[i]))
            i++;
        int conversion = i < format.size ? format.data[i] : 0;

        const bool is_address =
            conversion == 'p' && at < arguments && addresses_apply_to(L, at + 1);
        if ((conversion == 'p' && !is_address) || conversion == 'a' || conversion == 'A') {
            return violation_error(L, "string.format: %%%c is not available in a state machine",
                                   conversion);
        }
        check_conversion(L, from, (const char *)format.data + i);

        if (++at > arguments) continue;
        make_printable(L, at, conversion);
        bool is_cut = memchr(from, '.', (size_t)((const char *)format.data + i - from)) != NULL;
        if (lua_type(L, at) == LUA_TSTRING && !is_cut) bytes += lua_rawlen(L, at);

        bool is_subnormal =
            lua_type(L, at) == LUA_TNUMBER && fpclassify(lua_tonumber(L, at)) == FP_SUBNORMAL;
        if (is_subnormal && conversion == 'q' && *from == 'q')
            format = quote_subnormal(L, at, format, i);
        if (is_address) {
            addresses_push(L, at);
            format = print_as_text(L, at, format, i);
        }
    }

    /* The allocator limits only finished strings, so the size is checked before the text is
     * made. */
    if (bytes > budget_of(L)->block_max) budget_end(L, BUDGET_BLOCK);
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* Gives "native" options of the format at 1 their meaning on x86-64, and the values one NaN. */
static void make_portable(lua_State *L)
{
    for (int at = lua_gettop(L); at > 1; at--)
        make_printable(L, at, 'g');
    luaL_Buffer out;
    luaL_buffinit(L, &out);
    luaL_addchar(&out, '<');
    for (const char *at = lua_tostring(L, 1); *at; at++) {
        luaL_addchar(&out, *at == '='                 ? '<'
                           : *at == 'l'               ? 'j'
                           : *at == 'L' || *at == 'T' ? 'J'
                                                      : *at);
        if ((*at == '!' || *at == 's') && !isdigit((uint8_t)at[1])) luaL_addchar(&out, '8');
    }
    luaL_pushresult(&out);
    lua_replace(L, 1);
}

/* Calls Lua's pack, packsize or unpack. They are little-endian on every machine, unless the format
 * says otherwise. */
static int string_packed(lua_State *L)
{
    sandbox_check_text(L, 1);
    numbers_prepare_text(L, 2);
    make_portable(L);
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* The stock function would make a text of any size before the allocator could reject the string. */
static int string_pack(lua_State *L)
{
    uint64_t bytes = 0, sized = 0;
    for (int at = lua_gettop(L); at > 1; at--)
        bytes += lua_type(L, at) == LUA_TSTRING ? lua_rawlen(L, at) : 0;
    for (const char *at = (const char *)sandbox_check_text(L, 1).data;
         (at = strchr(at, 'c')) != NULL;) {
        unsigned long long size = isdigit((uint8_t) * ++at) ? strtoull(at, NULL, 10) : 0;
        sized += size < UINT32_MAX ? size : UINT32_MAX;
    }
    if (bytes > budget_of(L)->block_max || sized > budget_of(L)->block_max)
        budget_end(L, BUDGET_BLOCK);
    budget_charge_bytes(L, bytes + sized);
    return string_packed(L);
}

/* Calls Lua's unpack, and charges for the bytes from its start to the position that it returns. An
 * error does not tell how far `z` has searched, so a deposit for the whole data is then kept. */
static int unpack_searching(lua_State *L)
{
    struct budget *budget = budget_of(L);
    const lua_Integer size = (lua_Integer)lua_rawlen(L, 2);
    lua_Integer start = lua_tointeger(L, 3);
    if (start < 0) start += size + 1;
    if (start < 1) start = 1;

    const int64_t deposit = size / BYTES_PER_STEP;
    if (deposit > budget->steps_left) budget_end(L, BUDGET_STEPS);
    budget_expect(L, (uint64_t)deposit);
    budget->steps_left -= deposit;
    const int results = string_packed(L);
    budget->steps_left += deposit;
    budget_charge_bytes(L, (uint64_t)(lua_tointeger(L, -1) - start));
    return results;
}

/* Each character of the format gives at most one result, and the allocator charges for long
 * results. Only the option `z` searches the data, so other formats do not pay for the data's size:
 * a loop that unpacks one record at a time would otherwise take quadratically many steps. */
static int string_unpack(lua_State *L)
{
    struct slice format = sandbox_check_text(L, 1);
    luaL_argcheck(L, format.size < RESULTS_MAX, 1, "the format is too long");
    const bool searches = memchr(format.data, 'z', format.size) && lua_type(L, 2) == LUA_TSTRING;
    const bool charges_all = budget_of(L)->level < LEVEL_1_1;
    if (searches && charges_all) budget_charge_bytes(L, lua_rawlen(L, 2));
    int results = searches && !charges_all ? unpack_searching(L) : string_packed(L);
    budget_charge(L, (uint64_t)results);
    return results;
}

/* Calls a stock function, the upvalue, whose first argument is a string or a number. */
static int string_stock(lua_State *L)
{
    numbers_prepare_text(L, 1);
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* ---- the library ---- */

void sandbox_string_functions(lua_State *L)
{
    static const luaL_Reg wrappers[] = {
        {"format", string_format}, {"pack", string_pack}, {"packsize", string_packed},
        {"unpack", string_unpack}, {NULL, NULL},
    };
    static const char *const stock[] = {"len", "lower", "reverse", "sub", "upper", NULL};
    matching_add_sandboxed(L);
    lua_pushcfunction(L, string_rep);
    lua_setfield(L, -2, "rep");
    sandbox_keep(L, LUA_STRLIBNAME, stock, string_stock);
    for (const luaL_Reg *row = wrappers; row->name; row++)
        sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){row->name, NULL}, row->func);
}
