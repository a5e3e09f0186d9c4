/* The libraries `string` of Lua 5.1 and `struct` of Redis' scripts, and SHA-1. See lua51.h. */
#include "redis/lua51/lua51.h"

#include "secure/digests.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#define ITEM_BYTES_MAX 512 /* %99.99f of the largest double has 409 */

/* Converts an argument as a cast to an unsigned integer does on x86-64. */
static uint64_t check_unsigned(lua_State *L, int at)
{
    double number = lua51_check_number(L, at);
    return (uint64_t)(number >= 0x1p63 ? lua51_whole(number - 0x1p63) ^ INT64_MIN
                                       : lua51_whole(number));
}

/* ---- the sandbox's functions ---- */

/* Calls a function of Lua 5.4 with integers, and turns its results into floats. The upvalues are
 * the function; a letter for each argument, where i is an integer and + repeats an i; and whether
 * the function is `byte`. */
static int adapted(lua_State *L)
{
    const char *kinds = lua_tostring(L, lua_upvalueindex(2));
    int count = lua_gettop(L);
    for (int at = 1; at <= count; at++, kinds += *kinds != '+') {
        if (!*kinds) lua_settop(L, count = at - 1);
        if (!*kinds) break;
        if (*kinds == '.') numbers_prepare_text(L, at);
        if (*kinds == '.' || lua_isnil(L, at)) continue;
        lua_pushinteger(L, lua51_check_whole(L, at));
        lua_replace(L, at);
    }
    if (lua_toboolean(L, lua_upvalueindex(3))) sandbox_check_slice(L, LUA51_VALUES_MAX);
    int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
    budget_charge(L, (uint64_t)(count + results));
    luaL_checkstack(L, 1, NULL);
    for (int at = -results; at < 0; at++) {
        if (!lua_isinteger(L, at)) continue;
        lua_pushnumber(L, lua_tonumber(L, at));
        lua_replace(L, at - 1);
    }
    return results;
}

/* ---- format ---- */

static void write_quoted(lua_State *L, struct slice text)
{
    lua51_write(L, "\"", 1);
    for (const uint8_t *at = text.data; at < text.data + text.size; at++) {
        if (*at == '"' || *at == '\\' || *at == '\n') lua51_write(L, "\\", 1);
        const char *escape = *at == '\r' ? "\\r" : *at == 0 ? "\\000" : NULL;
        lua51_write(L, escape ? (const void *)escape : at, escape ? strlen(escape) : 1);
    }
    lua51_write(L, "\"", 1);
}

/* Copies flags, width and precision to `form`, and returns the conversion's letter. Leaves out the
 * flags that C does not define for the letter, and the # of %g, on which C libraries disagree. */
static const char *read_form(lua_State *L, const char *at, char *form)
{
    size_t flags = strspn(at, "-+ #0");
    const char *letter = at + flags;
    if (flags > 5) luaL_error(L, "invalid format (repeated flags)");
    for (int i = 0; i < 2 && isdigit((uint8_t)*letter); i++)
        letter++;
    if (*letter == '.') letter++;
    for (int i = 0; i < 2 && isdigit((uint8_t)*letter) && (i > 0 || letter[-1] == '.'); i++)
        letter++;
    if (isdigit((uint8_t)*letter)) luaL_error(L, "invalid format (width or precision too long)");
    const char *defined = strchr("cs", *letter) ? "-" : strchr("diugG", *letter) ? "-+ 0" : "-+ #0";
    *form++ = '%';
    for (size_t i = 0; at + i < letter; i++) {
        if (i >= flags || strchr(defined, at[i])) *form++ = at[i];
    }
    sprintf(form, "%s%c", strchr("diouxX", *letter) ? "ll" : "", *letter);
    return letter;
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
static void write_item(lua_State *L, int at, const char *form, char letter)
{
    char item[ITEM_BYTES_MAX] = "";
    if (letter == 'q') {
        write_quoted(L, sandbox_check_text(L, at));
    } else if (letter == 's' && sandbox_check_text(L, at).size >= 100 && !strchr(form, '.')) {
        lua51_write(L, lua_tostring(L, at), lua_rawlen(L, at));
    } else if (letter == 's') {
        snprintf(item, sizeof item, form, lua_tostring(L, at));
    } else if (letter == 'c') {
        snprintf(item, sizeof item, form, (int)(uint8_t)lua51_check_whole(L, at));
    } else if (letter == 'd' || letter == 'i') {
        snprintf(item, sizeof item, form, (long long)lua51_check_whole(L, at));
    } else if (letter && strchr("ouxX", letter)) {
        snprintf(item, sizeof item, form, (unsigned long long)check_unsigned(L, at));
    } else if (letter && strchr("eEfgG", letter)) {
        snprintf(item, sizeof item, form, lua51_one_nan(lua51_check_number(L, at)));
    } else {
        luaL_error(L, "invalid option '%%%s' to 'format'", (char[]){letter, 0});
    }
    budget_charge(L, 16 + strlen(item));
    lua51_write(L, item, strlen(item));
}
#pragma GCC diagnostic pop

static int string_format(lua_State *L)
{
    struct slice format = sandbox_check_text(L, 1);
    const char *at = (const char *)format.data, *end = at + format.size;
    buffer_clear(&fsm_of(L)->scratch);
    for (int argument = 1, top = lua_gettop(L); at < end; at++) {
        char form[20];
        if (*at != '%' || *++at == '%') {
            lua51_write(L, at, 1);
            continue;
        }
        if (++argument > top) return luaL_argerror(L, argument, "no value");
        at = read_form(L, at, form);
        write_item(L, argument, form, *at);
    }
    return lua51_push_written(L);
}

void lua51_string(lua_State *L)
{
    static const char *const stock[] = {"byte",    "char", "len",   "lower",
                                        "reverse", "sub",  "upper", NULL};
    static const char *const arguments[][2] = {
        {"byte", ".ii"},  {"char", "+"},  {"find", "..i."}, {"gmatch", ".."},
        {"gsub", "...i"}, {"len", "."},   {"rep", ".i"},    {"match", "..i"},
        {"sub", ".ii"},   {"lower", "."}, {"upper", "."},   {"reverse", "."},
    };
    lua_newtable(L);
    sandbox_string_functions(L);
    sandbox_keep(L, "string", stock, NULL);
    for (size_t i = 0; i < sizeof arguments / sizeof *arguments; i++) {
        lua_getfield(L, -1, arguments[i][0]);
        lua_pushstring(L, arguments[i][1]);
        lua_pushboolean(L, strcmp(arguments[i][0], "byte") == 0);
        lua_pushcclosure(L, adapted, 3);
        lua_setfield(L, -3, arguments[i][0]);
    }
    lua_pop(L, 1);
    lua_getfield(L, -1, "gmatch");
    lua_setfield(L, -2, "gfind");
    lua_pushcfunction(L, string_format);
    lua_setfield(L, -2, "format");
}

/* ---- struct: the sizes and the byte order of x86-64 ---- */

struct layout {
    lua_State *L;
    const char *at; /* in the format */
    bool big_endian;
    size_t alignment;
    char option; /* the last one that was read */
    size_t size, padding;
};

static struct layout layout_of(lua_State *L)
{
    budget_charge(L, sandbox_check_text(L, 1).size);
    return (struct layout){.L = L, .at = lua_tostring(L, 1), .alignment = 1};
}

static size_t read_count(struct layout *layout, size_t otherwise)
{
    size_t count = 0;
    if (!isdigit((uint8_t)*layout->at)) return otherwise;
    while (isdigit((uint8_t)*layout->at)) {
        count = count * 10 + (size_t)(*layout->at++ - '0');
        if (count > INT32_MAX) luaL_error(layout->L, "integral size overflow");
    }
    return count;
}

static void read_setting(struct layout *layout, char option)
{
    lua_State *L = layout->L;
    if (option == '<' || option == '>') {
        layout->big_endian = option == '>';
    } else if (option == '!') {
        size_t alignment = layout->alignment = read_count(layout, 8);
        if (!alignment || alignment & (alignment - 1))
            luaL_error(L, "alignment %d is not a power of 2", (int)alignment);
    } else if (option != ' ') {
        luaL_argerror(L, 1, lua_pushfstring(L, "invalid format option '%c'", option));
    }
}

/* Reads the option of the value that follows `offset` bytes. Returns false at the end of the
 * format. */
static bool read_option(struct layout *layout, size_t offset)
{
    static const char options[] = "bBxhHfdlLTsiIc",
                      sizes[] = {1, 1, 1, 2, 2, 4, 8, 8, 8, 8, 0, 4, 4, 1};
    while (*layout->at && !strchr(options, *layout->at))
        read_setting(layout, *layout->at++);
    if (!*layout->at) return false;
    char option = layout->option = *layout->at++;
    size_t size = (size_t)sizes[strchr(options, option) - options];
    if (strchr("iIc", option)) size = read_count(layout, size);
    if (option != 'c' && size > 32)
        luaL_error(layout->L, "integral size %d is larger than limit of 32", (int)size);
    size_t unit = size > layout->alignment ? layout->alignment : size;
    layout->padding = size == 0 || option == 'c' ? 0 : (unit - (offset & (unit - 1))) & (unit - 1);
    layout->size = size;
    return true;
}

static void write_number(const struct layout *layout, int at)
{
    lua_State *L = layout->L;
    bool is_float = layout->option == 'd' || layout->option == 'f';
    uint64_t bits =
        is_float ? lua51_to_bits(lua51_check_number(L, at), layout->size) : check_unsigned(L, at);
    uint8_t bytes[32] = {0};
    for (size_t i = 0; i < layout->size; i++, bits >>= 8)
        bytes[layout->big_endian ? layout->size - 1 - i : i] = (uint8_t)bits;
    lua51_write(L, bytes, layout->size);
}

static int struct_pack(lua_State *L)
{
    static const uint8_t zeros[32];
    struct layout layout = layout_of(L);
    struct buffer *out = &fsm_of(L)->scratch;
    lua_pushnil(L); /* a missing argument */
    buffer_clear(out);
    for (int at = 2; read_option(&layout, out->size); at += layout.option != 'x') {
        lua51_write(L, zeros, layout.padding + (layout.option == 'x'));
        if (layout.option == 'c' || layout.option == 's') {
            struct slice text = sandbox_check_text(L, at);
            luaL_argcheck(L, text.size >= layout.size, at + 1, "string too short");
            lua51_write(L, text.data,
                        layout.size ? layout.size : text.size + (layout.option == 's'));
        } else if (layout.option != 'x') {
            write_number(&layout, at);
        }
    }
    return lua51_push_written(L);
}

static double read_number(const struct layout *layout, const uint8_t *bytes)
{
    uint64_t bits = 0;
    size_t size = layout->size;
    for (size_t i = 0; i < size; i++)
        bits = bits << 8 | bytes[layout->big_endian ? i : size - 1 - i];
    if (layout->option == 'd' || layout->option == 'f') return lua51_from_bits(bits, size);
    return isupper(layout->option) ? (double)bits : (double)lua51_signed(bits, size);
}

/* c0 takes its size from the value before it. */
static size_t pop_size(lua_State *L, size_t left)
{
    double size = 0;
    if (lua_gettop(L) == 3 || !lua51_to_number(L, -1, &size))
        luaL_error(L, "format 'c0' needs a previous size");
    luaL_argcheck(L, size >= 0 && size < (double)left + 1, 2, "data string too short");
    lua_pop(L, 1);
    return (size_t)size;
}

static int struct_unpack(lua_State *L)
{
    struct layout layout = layout_of(L);
    struct slice data = sandbox_check_text(L, 2);
    size_t at = (size_t)lua51_optional_whole(L, 3, 1);
    luaL_argcheck(L, at-- > 0, 3, "offset must be 1 or greater");
    lua_settop(L, 3);
    for (; read_option(&layout, at); at += layout.size) {
        at += at <= data.size ? layout.padding : 0;
        luaL_argcheck(L, layout.size <= data.size && at <= data.size - layout.size, 2,
                      "data string too short");
        if (lua_gettop(L) + 2 > LUA51_VALUES_MAX)
            return luaL_error(L, "stack overflow (too many results)");
        luaL_checkstack(L, 8, "too many results");
        const char *bytes = (const char *)data.data + at;
        if (layout.option == 's') {
            layout.size = strlen(bytes) + 1;
            /* lua_pushstring is avoided, because its cache would change the number of steps. */
            lua_pushlstring(L, bytes, layout.size - 1);
            if (layout.size > data.size - at) return luaL_error(L, "unfinished string in data");
        } else if (layout.option == 'c') {
            if (layout.size == 0) layout.size = pop_size(L, data.size - at);
            lua_pushlstring(L, bytes, layout.size);
        } else if (layout.option != 'x') {
            lua_pushnumber(L, read_number(&layout, data.data + at));
        }
    }
    lua51_push_whole(L, (int64_t)(at + 1));
    return lua_gettop(L) - 3;
}

static int struct_size(lua_State *L)
{
    struct layout layout = layout_of(L);
    size_t size = 0;
    for (; read_option(&layout, size); size += layout.padding + layout.size) {
        luaL_argcheck(L, layout.option != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(L, layout.option != 'c' || layout.size > 0, 1,
                      "option 'c0' has no fixed size");
    }
    return lua51_push_whole(L, (int64_t)size);
}

void lua51_struct(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", struct_pack}, {"size", struct_size}, {"unpack", struct_unpack}, {NULL, NULL}};
    luaL_setfuncs(L, functions, 0);
}

/* ---- SHA-1, which names Redis' scripts ---- */

int lua51_sha1(lua_State *L)
{
    struct slice text = sandbox_check_text(L, 1);
    budget_charge(L, 100 + text.size / 2);
    buffer_clear(&fsm_of(L)->scratch);
    digest_append("SHA1", text, true, &fsm_of(L)->scratch);
    value_push_text(L, buffer_slice(&fsm_of(L)->scratch));
    return 1;
}
