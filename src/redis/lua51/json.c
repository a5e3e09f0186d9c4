/* The library `cjson` of Redis' scripts, with its default settings and its error texts. See
 * lua51.h. */
#include "redis/lua51/lua51.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static const char escaped[] = "\"\\/\b\f\n\r\t", escapes[] = "\"\\/bfnrt";

/* ---- encode ---- */

static void write_text(lua_State *L, const char *text)
{
    lua51_write(L, text, strlen(text));
}

static int reject(lua_State *L, int at, const char *why)
{
    return luaL_error(L, "Cannot serialise %s: %s", luaL_typename(L, at), why);
}

static void encode_string(lua_State *L, struct slice text)
{
    const uint8_t *plain = text.data, *end = text.data + text.size;
    write_text(L, "\"");
    for (const uint8_t *at = plain; at < end; at++) {
        if (*at >= ' ' && *at != '"' && *at != '\\' && *at != '/' && *at != 0x7f) continue;
        const char *known = *at ? strchr(escaped, *at) : NULL;
        char escape[8] = {'\\', known ? escapes[known - escaped] : 0};
        if (!known) snprintf(escape, sizeof escape, "\\u%04x", *at);
        lua51_write(L, plain, (size_t)(at - plain));
        write_text(L, escape);
        plain = at + 1;
    }
    lua51_write(L, plain, (size_t)(end - plain));
    write_text(L, "\"");
}

static void encode_number(lua_State *L, int at)
{
    char text[NUMBER_TEXT_MAX];
    if (!isfinite(lua_tonumber(L, at))) reject(L, at, "must not be NaN or Inf");
    budget_charge(L, 16);
    lua51_write(L, text, numbers_text_51(text, lua_tonumber(L, at), 14));
}

/* Returns the highest key of a table that has only positive integers as keys, and 0 for an
 * object. */
static lua_Integer array_length(lua_State *L, int at)
{
    lua_Integer highest = 0, count = 0, indexes = 0;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1), count++) {
        lua_Integer key = lua_isinteger(L, -2) ? lua_tointeger(L, -2) : 0;
        indexes += key > 0;
        if (key > highest) highest = key;
    }
    budget_charge(L, 4 + 2 * (uint64_t)count);
    if (indexes < count) return 0;
    if (highest > 2 * count && highest > 10) reject(L, at, "excessively sparse array");
    return highest;
}

static void encode(lua_State *L, int depth);

static void encode_object(lua_State *L, int at, int depth)
{
    bool first = true;
    write_text(L, "{");
    for (lua_Integer i = 1, count = lua51_push_keys(L, at); i <= count;
         i++, lua_settop(L, at + 1)) {
        int type = lua_rawgeti(L, at + 1, i);
        lua_pushvalue(L, -1);
        if (lua_rawget(L, at) == LUA_TNIL) continue;
        if (!first) write_text(L, ",");
        first = false;
        if (type == LUA_TSTRING) {
            encode_string(L, value_text(L, -2));
        } else {
            if (type != LUA_TNUMBER) reject(L, -2, "table key must be a number or string");
            write_text(L, "\"");
            encode_number(L, -2);
            write_text(L, "\"");
        }
        write_text(L, ":");
        encode(L, depth);
    }
    write_text(L, "}");
}

static void encode_table(lua_State *L, int at, int depth)
{
    if (depth > LUA51_DEPTH_MAX || !lua_checkstack(L, 8))
        luaL_error(L, "Cannot serialise, excessive nesting (%d)", depth);
    lua_Integer length = array_length(L, at);
    if (length == 0) encode_object(L, at, depth);
    for (lua_Integer i = 1; i <= length; i++) {
        write_text(L, i == 1 ? "[" : ",");
        lua_rawgeti(L, at, i);
        encode(L, depth);
    }
    if (length > 0) write_text(L, "]");
}

/* Pops the value. */
static void encode(lua_State *L, int depth)
{
    int at = lua_gettop(L);
    lua51_check_known(L, at);
    switch (lua_type(L, at)) {
    case LUA_TSTRING: encode_string(L, value_text(L, at)); break;
    case LUA_TNUMBER: encode_number(L, at); break;
    case LUA_TBOOLEAN: write_text(L, lua_toboolean(L, at) ? "true" : "false"); break;
    case LUA_TTABLE: encode_table(L, at, depth + 1); break;
    case LUA_TNIL:
    case LUA_TLIGHTUSERDATA: write_text(L, "null"); break;
    default: reject(L, at, "type not supported");
    }
    lua_settop(L, at - 1);
}

static int json_encode(lua_State *L)
{
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    buffer_clear(&fsm_of(L)->scratch);
    encode(L, 0);
    return lua51_push_written(L);
}

/* ---- decode: the text ends at its first zero byte ---- */

struct parser {
    lua_State *L;
    const char *text, *at;
    const char *found, *start; /* the last token: its name in errors, and where it begins */
    int depth;
};

/* A token is its own character, or one of these. A VALUE has been pushed. */
enum { END = 0, STRING = 256, VALUE, INVALID };

static int token(struct parser *p, int kind, const char *found)
{
    p->found = found;
    return kind;
}

static int invalid(struct parser *p, const char *why)
{
    p->start = p->at;
    return token(p, INVALID, why);
}

/* Returns the number in the \uXXXX at `at`, or -1 if there is none. */
static long read_unit(const char *at)
{
    char digits[5] = "";
    if (at[0] != '\\' || at[1] != 'u') return -1;
    for (int i = 0; i < 4; i++) {
        if (!isxdigit((uint8_t)(digits[i] = at[2 + i]))) return -1;
    }
    return strtol(digits, NULL, 16);
}

static bool read_unicode(struct parser *p)
{
    long code = read_unit(p->at);
    bool paired = code >= 0xd800 && code < 0xe000;
    if (paired) {
        long low = read_unit(p->at + 6);
        code = code < 0xdc00 && low >= 0xdc00 && low < 0xe000
                   ? 0x10000 + ((code & 0x3ff) << 10 | (low & 0x3ff))
                   : -1;
    }
    if (code < 0) return false;
    const char *bytes = lua_pushfstring(p->L, "%U", code);
    lua51_write(p->L, bytes, lua_rawlen(p->L, -1));
    lua_pop(p->L, 1);
    p->at += paired ? 12 : 6;
    return true;
}

static int read_string(struct parser *p)
{
    buffer_clear(&fsm_of(p->L)->scratch);
    for (p->at++;;) {
        size_t plain = strcspn(p->at, "\"\\");
        lua51_write(p->L, p->at, plain);
        p->at += plain;
        if (*p->at == '"') break;
        if (*p->at == 0) return invalid(p, "unexpected end of string");
        const char *known = p->at[1] ? strchr(escapes, p->at[1]) : NULL;
        if (known) {
            lua51_write(p->L, &escaped[known - escapes], 1);
            p->at += 2;
        } else if (p->at[1] != 'u') {
            return invalid(p, "invalid escape code");
        } else if (!read_unicode(p)) {
            return invalid(p, "invalid unicode escape code");
        }
    }
    p->at++;
    lua51_push_written(p->L);
    return token(p, STRING, "T_STRING");
}

/* Reads anything that C takes for a number, such as 0x10, +1 and inf. */
static int read_number(struct parser *p)
{
    char *end;
    double number = strtod(p->at, &end);
    if (end == p->at) return invalid(p, "invalid number");
    p->at = end;
    lua_pushnumber(p->L, lua51_one_nan(number));
    return token(p, VALUE, "T_NUMBER");
}

static bool skip(struct parser *p, const char *word)
{
    bool matches = strncmp(p->at, word, strlen(word)) == 0;
    if (matches) p->at += strlen(word);
    return matches;
}

static int read_token(struct parser *p)
{
    static const char symbols[] = "{}[]:,";
    static const char *const names[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
                                        "T_COLON",     "T_COMMA",   "T_END"};
    budget_charge(p->L, 4);
    p->start = p->at += strspn(p->at, " \t\n\r");
    char first = *p->at;
    const char *symbol = strchr(symbols, first);
    if (symbol) {
        p->at += first != END;
        return token(p, first, names[symbol - symbols]);
    }
    if (first == '"') return read_string(p);
    if (isdigit((uint8_t)first) || first == '-' || first == '+') return read_number(p);
    if (skip(p, "true") || skip(p, "false")) {
        lua_pushboolean(p->L, first == 't');
        return token(p, VALUE, "T_BOOLEAN");
    }
    if (skip(p, "null")) {
        value_push_null(p->L);
        return token(p, VALUE, "T_NULL");
    }
    bool is_number = strncasecmp(p->at, "inf", 3) == 0 || strncasecmp(p->at, "nan", 3) == 0;
    return is_number ? read_number(p) : invalid(p, "invalid token");
}

static void expect(const struct parser *p, bool matches, const char *what)
{
    int start = (int)(p->start - p->text + 1);
    if (!matches)
        luaL_error(p->L, "Expected %s but found %s at character %d", what, p->found, start);
}

static void decode(struct parser *p, int kind);

static void decode_table(struct parser *p, int closing)
{
    lua_State *L = p->L;
    if (++p->depth > LUA51_DEPTH_MAX || !lua_checkstack(L, 12))
        luaL_error(L, "Found too many nested data structures (%d) at character %d", p->depth,
                   (int)(p->at - p->text));
    lua51_new_table(L, 0, 0);
    int table = lua_gettop(L), kind = read_token(p);
    for (lua_Integer count = 1; kind != closing || count > 1; count++, kind = read_token(p)) {
        if (closing == '}') {
            expect(p, kind == STRING, "object key string");
            expect(p, read_token(p) == ':', "colon");
            decode(p, read_token(p));
            lua51_put(L, table);
        } else {
            decode(p, kind);
            lua_rawseti(L, table, count);
        }
        if ((kind = read_token(p)) == closing) break;
        expect(p, kind == ',', closing == '}' ? "comma or object end" : "comma or array end");
    }
    p->depth--;
}

/* Pushes the value that begins with the last token. */
static void decode(struct parser *p, int kind)
{
    if (kind == '{' || kind == '[')
        decode_table(p, kind == '{' ? '}' : ']');
    else
        expect(p, kind == STRING || kind == VALUE, "value");
}

static int json_decode(lua_State *L)
{
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    size_t size = sandbox_check_text(L, 1).size;
    struct parser p = {.L = L, .text = lua_tostring(L, 1)};
    if (size >= 2 && (!p.text[0] || !p.text[1]))
        return luaL_error(L, "JSON parser does not support UTF-16 or UTF-32");
    budget_charge(L, size / 2);
    p.at = p.text;
    decode(&p, read_token(&p));
    expect(&p, read_token(&p) == END, "the end");
    return 1;
}

void lua51_cjson(lua_State *L)
{
    luaL_setfuncs(
        L, (const luaL_Reg[]){{"decode", json_decode}, {"encode", json_encode}, {NULL, NULL}}, 0);
    value_push_null(L);
    lua_setfield(L, -2, "null");
}
