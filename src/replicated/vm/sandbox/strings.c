/*
 * The string functions that differ from Lua's own: those with patterns (pattern.c charges their
 * work), rep, format and pack. Strings are charged when their blocks are allocated (budget.h).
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

/* Converts a position (from 1, or negative from the end) to an offset. A position after the end
 * gives size + 1. */
static size_t start_offset(lua_State *L, int at, size_t size)
{
    lua_Integer start = luaL_optinteger(L, at, 1);
    if (start > 0) return (lua_Unsigned)start - 1 > size ? size + 1 : (size_t)start - 1;
    if (start == 0 || start < -(lua_Integer)size) return 0;
    return size - (size_t)-start;
}

/* ---- find and match ---- */

#define SCAN_BYTES 256 /* has_specials charges each time that it has read this many bytes. */

static bool has_specials(lua_State *L, struct slice pattern)
{
    for (size_t i = 0; i < pattern.size; i++) {
        if ((i + 1) % SCAN_BYTES == 0) budget_charge_bytes(L, SCAN_BYTES);
        if (pattern.data[i] && strchr("^$*+?.([%-", pattern.data[i])) return true;
    }
    return false;
}

static int push_nil(lua_State *L)
{
    lua_pushnil(L);
    return 1;
}

static int find_plain(lua_State *L, struct slice subject, struct slice text, size_t start)
{
    budget_charge_bytes(L, subject.size - start + text.size);
    const uint8_t *found = memmem(subject.data + start, subject.size - start, text.data, text.size);
    if (!found) return push_nil(L);
    lua_pushinteger(L, found - subject.data + 1);
    lua_pushinteger(L, found - subject.data + (lua_Integer)text.size);
    return 2;
}

static int find_or_match(lua_State *L, bool find)
{
    struct slice subject = sandbox_check_text(L, 1), text = sandbox_check_text(L, 2);
    size_t start = start_offset(L, 3, subject.size);
    if (start > subject.size) return push_nil(L);
    if (find && (lua_toboolean(L, 4) || !has_specials(L, text)))
        return find_plain(L, subject, text, start);

    struct pattern pattern;
    pattern_init(&pattern, L, subject, text);
    bool anchored = text.size > 0 && text.data[0] == '^';
    const uint8_t *at = subject.data + start, *end = NULL;
    for (;; at++) {
        end = pattern_match(&pattern, at, text.data + anchored);
        if (end || anchored || at == pattern.subject_end) break;
    }
    pattern_finish(&pattern);

    if (!end) return push_nil(L);
    if (!find) return pattern_push_captures(&pattern, at, end, true);
    lua_pushinteger(L, at - subject.data + 1);
    lua_pushinteger(L, end - subject.data);
    return 2 + pattern_push_captures(&pattern, at, end, false);
}

static int string_find(lua_State *L)
{
    return find_or_match(L, true);
}

static int string_match(lua_State *L)
{
    return find_or_match(L, false);
}

/* ---- gmatch: its upvalues are the subject, the pattern, the next offset, and the last match's end
 * or -1 ---- */

static int gmatch_next(lua_State *L)
{
    struct slice subject = sandbox_check_text(L, lua_upvalueindex(1)),
                 text = sandbox_check_text(L, lua_upvalueindex(2));
    const uint8_t *at = subject.data + frozen_position(L);
    lua_Integer last_end = lua_tointeger(L, lua_upvalueindex(4));
    const uint8_t *last = last_end < 0 ? NULL : subject.data + last_end;

    struct pattern pattern;
    pattern_init(&pattern, L, subject, text);
    for (; at <= pattern.subject_end; at++) {
        const uint8_t *end = pattern_match(&pattern, at, text.data);
        if (!end || end == last) continue;
        pattern_finish(&pattern);
        lua_pushinteger(L, end - subject.data);
        lua_copy(L, -1, lua_upvalueindex(3));
        lua_copy(L, -1, lua_upvalueindex(4));
        return pattern_push_captures(&pattern, at, end, true);
    }

    pattern_finish(&pattern);
    lua_pushinteger(L, (lua_Integer)subject.size + 1);
    lua_copy(L, -1, lua_upvalueindex(3));
    return 0;
}

static int string_gmatch(lua_State *L)
{
    struct slice subject = sandbox_check_text(L, 1);
    sandbox_check_text(L, 2);
    size_t start = start_offset(L, 3, subject.size);
    lua_settop(L, 2);
    lua_pushinteger(L, (lua_Integer)start);
    lua_pushinteger(L, -1);
    lua_pushcclosure(L, gmatch_next, 4);
    return 1;
}

/* ---- gsub: the stack has the subject, the pattern and the replacement ---- */

static void add_expanded(struct pattern *pattern, luaL_Buffer *out, const uint8_t *start,
                         const uint8_t *end)
{
    lua_State *L = pattern->L;
    struct slice text = sandbox_check_text(L, 3);
    budget_charge_bytes(L, text.size);

    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        if (c != '%') {
            luaL_addchar(out, (char)c);
            continue;
        }

        c = ++i < text.size ? text.data[i] : 0;
        if (c == '0') {
            budget_charge_text(L, out, (size_t)(end - start));
            luaL_addlstring(out, (const char *)start, (size_t)(end - start));
        } else if (c >= '1' && c <= '9') {
            pattern_push_capture(pattern, c - '1', start, end);
            numbers_prepare_text(L, -1);
            luaL_tolstring(L, -1, NULL);
            lua_remove(L, -2);
            budget_charge_text(L, out, lua_rawlen(L, -1));
            luaL_addvalue(out);
        } else if (c == '%') {
            luaL_addchar(out, (char)c);
        } else {
            luaL_error(L, "invalid use of '%%' in replacement string");
        }
    }
}

/* Adds the value that a function or a table has for a match; nil and false keep the match. */
static void add_computed(struct pattern *pattern, luaL_Buffer *out, const uint8_t *start,
                         const uint8_t *end)
{
    lua_State *L = pattern->L;
    if (lua_type(L, 3) == LUA_TFUNCTION) {
        lua_pushvalue(L, 3);
        int count = pattern_push_captures(pattern, start, end, true);
        lua_call(L, count, 1);
    } else {
        pattern_push_capture(pattern, 0, start, end);
        lua_gettable(L, 3);
    }

    if (!lua_toboolean(L, -1)) {
        lua_pop(L, 1);
        luaL_addlstring(out, (const char *)start, (size_t)(end - start));
        return;
    }

    if (!lua_isstring(L, -1))
        luaL_error(L, "invalid replacement value (a %s)",
                   lua_type(L, -1) == LUA_TUSERDATA ? "table" : luaL_typename(L, -1));
    numbers_prepare_text(L, -1);
    budget_charge_text(L, out, lua_rawlen(L, -1));
    luaL_addvalue(out);
}

static int string_gsub(lua_State *L)
{
    struct slice subject = sandbox_check_text(L, 1), text = sandbox_check_text(L, 2);
    int type = lua_type(L, 3);
    bool expanded = type == LUA_TSTRING || type == LUA_TNUMBER;
    if (!expanded && type != LUA_TFUNCTION && type != LUA_TTABLE && type != LUA_TUSERDATA)
        return luaL_typeerror(L, 3, "string/function/table");
    lua_Integer count_max = luaL_optinteger(L, 4, LUA_MAXINTEGER), done = 0;
    bool anchored = text.size > 0 && text.data[0] == '^';
    lua_settop(L, 3);
    if (type == LUA_TNUMBER) sandbox_check_text(L, 3);

    struct pattern pattern;
    luaL_Buffer out;
    pattern_init(&pattern, L, subject, text);
    luaL_buffinit(L, &out);
    const uint8_t *at = subject.data, *last = NULL;

    while (done < count_max) {
        const uint8_t *end = pattern_match(&pattern, at, text.data + anchored);
        if (end && end != last) {
            done++;
            (expanded ? add_expanded : add_computed)(&pattern, &out, at, end);
            at = last = end;
        } else if (at < pattern.subject_end) {
            luaL_addchar(&out, (char)*at++);
        } else {
            break;
        }
        if (anchored) break;
    }

    pattern_finish(&pattern);
    luaL_addlstring(&out, (const char *)at, (size_t)(pattern.subject_end - at));
    luaL_pushresult(&out);
    lua_pushinteger(L, done);
    return 2;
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

/* Rejects what only some releases of Lua accept, and "%#g", for which glibc drops zeros that musl
 * prints. `from` points after the percent sign, and `letter` at the conversion. */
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

/* Each character of the format gives at most one result, and the allocator charges for long
 * results. Only the option `z` searches the data, so other formats do not pay for the data's size:
 * a loop that unpacks one record at a time would otherwise take quadratically many steps. */
static int string_unpack(lua_State *L)
{
    struct slice format = sandbox_check_text(L, 1);
    luaL_argcheck(L, format.size < RESULTS_MAX, 1, "the format is too long");
    if (memchr(format.data, 'z', format.size) && lua_type(L, 2) == LUA_TSTRING)
        budget_charge_bytes(L, lua_rawlen(L, 2));
    int results = string_packed(L);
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
    static const luaL_Reg functions[] = {
        {"find", string_find}, {"match", string_match}, {"gmatch", string_gmatch},
        {"gsub", string_gsub}, {"rep", string_rep},     {NULL, NULL},
    };
    static const luaL_Reg wrappers[] = {
        {"format", string_format}, {"pack", string_pack}, {"packsize", string_packed},
        {"unpack", string_unpack}, {NULL, NULL},
    };
    static const char *const stock[] = {"len", "lower", "reverse", "sub", "upper", NULL};
    luaL_setfuncs(L, functions, 0);
    sandbox_keep(L, LUA_STRLIBNAME, stock, string_stock);
    for (const luaL_Reg *row = wrappers; row->name; row++)
        sandbox_keep(L, LUA_STRLIBNAME, (const char *const[]){row->name, NULL}, row->func);
}
