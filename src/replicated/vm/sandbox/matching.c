/*
 * find, match, gmatch and gsub, on the matcher of pattern.c. They serve the sandbox, and also the
 * ordinary Lua state of api.lua, which meets the strings of strangers. There they charge nothing,
 * know no handles, and leave the sign of a NaN alone.
 */
#include "replicated/vm/sandbox/pattern.h"

#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/values.h"

#include <lualib.h>

/* The upvalues of the four functions in an ordinary state. In the sandbox they have none. */
enum { STOCK = 1, REPLACEMENT };

static bool is_in_sandbox(lua_State *L)
{
    return lua_isnone(L, lua_upvalueindex(STOCK));
}

static struct slice check_text(lua_State *L, bool is_sandboxed, int at)
{
    if (is_sandboxed) return sandbox_check_text(L, at);
    size_t size;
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

static bool has_specials(lua_State *L, bool is_sandboxed, struct slice pattern)
{
    for (size_t i = 0; i < pattern.size; i++) {
        if (is_sandboxed && (i + 1) % SCAN_BYTES == 0) budget_charge_bytes(L, SCAN_BYTES);
        if (pattern.data[i] && strchr("^$*+?.([%-", pattern.data[i])) return true;
    }
    return false;
}

static int push_nil(lua_State *L)
{
    lua_pushnil(L);
    return 1;
}

/* Searches like memmem, and charges for the bytes up to the end of the match. It looks no further
 * than the available steps pay for, because the charge for a later match would raise anyway. */
static const uint8_t *search_charged(lua_State *L, struct slice rest, struct slice text)
{
    if (budget_of(L)->level < LEVEL_1_1) {
        budget_charge_bytes(L, rest.size + text.size);
        return memmem(rest.data, rest.size, text.data, text.size);
    }

    const uint64_t steps = budget_steps_available(budget_of(L));
    if (rest.size / BYTES_PER_STEP > steps) rest.size = (size_t)(steps + 1) * BYTES_PER_STEP;
    const uint8_t *found = memmem(rest.data, rest.size, text.data, text.size);
    const size_t read = found ? (size_t)(found - rest.data) + text.size : rest.size;
    budget_charge_bytes(L, read + text.size);
    return found;
}

static int find_plain(lua_State *L, bool is_sandboxed, struct slice subject, struct slice text,
                      size_t start)
{
    const struct slice rest = slice_of(subject.data + start, subject.size - start);
    const uint8_t *found = is_sandboxed ? search_charged(L, rest, text)
                                        : memmem(rest.data, rest.size, text.data, text.size);
    if (!found) return push_nil(L);
    lua_pushinteger(L, found - subject.data + 1);
    lua_pushinteger(L, found - subject.data + (lua_Integer)text.size);
    return 2;
}

static int find_or_match(lua_State *L, bool find)
{
    const bool is_sandboxed = is_in_sandbox(L);
    struct slice subject = check_text(L, is_sandboxed, 1), text = check_text(L, is_sandboxed, 2);
    size_t start = start_offset(L, 3, subject.size);
    if (start > subject.size) return push_nil(L);
    if (find && (lua_toboolean(L, 4) || !has_specials(L, is_sandboxed, text)))
        return find_plain(L, is_sandboxed, subject, text, start);

    struct pattern pattern;
    pattern_init(&pattern, L, is_sandboxed, subject, text);
    bool anchored = text.size > 0 && text.data[0] == '^';
    const uint8_t *at = subject.data + start, *end = pattern_search(&pattern, &at, anchored, NULL);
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

static int gmatch_next(lua_State *L, bool is_sandboxed)
{
    struct slice subject = value_text(L, lua_upvalueindex(1)),
                 text = value_text(L, lua_upvalueindex(2));
    const uint8_t *at = subject.data + frozen_position(L);
    lua_Integer last_end = lua_tointeger(L, lua_upvalueindex(4));
    const uint8_t *last = last_end < 0 ? NULL : subject.data + last_end;

    struct pattern pattern;
    pattern_init(&pattern, L, is_sandboxed, subject, text);
    const uint8_t *end = pattern_search(&pattern, &at, false, last);
    pattern_finish(&pattern);
    if (end) {
        lua_pushinteger(L, end - subject.data);
        lua_copy(L, -1, lua_upvalueindex(3));
        lua_copy(L, -1, lua_upvalueindex(4));
        return pattern_push_captures(&pattern, at, end, true);
    }

    lua_pushinteger(L, (lua_Integer)subject.size + 1);
    lua_copy(L, -1, lua_upvalueindex(3));
    return 0;
}

static int gmatch_next_sandboxed(lua_State *L)
{
    return gmatch_next(L, true);
}

static int gmatch_next_ordinary(lua_State *L)
{
    return gmatch_next(L, false);
}

static int string_gmatch(lua_State *L)
{
    const bool is_sandboxed = is_in_sandbox(L);
    struct slice subject = check_text(L, is_sandboxed, 1);
    check_text(L, is_sandboxed, 2);
    size_t start = start_offset(L, 3, subject.size);
    lua_settop(L, 2);
    lua_pushinteger(L, (lua_Integer)start);
    lua_pushinteger(L, -1);
    lua_pushcclosure(L, is_sandboxed ? gmatch_next_sandboxed : gmatch_next_ordinary, 4);
    return 1;
}

/* ---- gsub: the stack has the subject, the pattern and the replacement ---- */

/* Pops a string or a number, and adds it. */
static void add_value(struct pattern *pattern, luaL_Buffer *out)
{
    if (pattern->is_sandboxed) budget_charge_text(pattern->L, out, lua_rawlen(pattern->L, -1));
    luaL_addvalue(out);
}

/* This and add_computed return false if they have kept the match. */
static bool add_expanded(struct pattern *pattern, luaL_Buffer *out, const uint8_t *start,
                         const uint8_t *end)
{
    lua_State *L = pattern->L;
    struct slice text = value_text(L, 3);
    if (pattern->is_sandboxed) budget_charge_bytes(L, text.size);

    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        if (c != '%') {
            luaL_addchar(out, (char)c);
            continue;
        }

        c = ++i < text.size ? text.data[i] : 0;
        if (c == '0') {
            if (pattern->is_sandboxed) budget_charge_text(L, out, (size_t)(end - start));
            luaL_addlstring(out, (const char *)start, (size_t)(end - start));
        } else if (c >= '1' && c <= '9') {
            pattern_push_capture(pattern, c - '1', start, end);
            lua_tolstring(L, -1, NULL); /* A position is charged as its text. */
            add_value(pattern, out);
        } else if (c == '%') {
            luaL_addchar(out, (char)c);
        } else {
            luaL_error(L, "invalid use of '%%' in replacement string");
        }
    }
    return true;
}

/* Adds the value that a function or a table has for a match; nil and false keep the match. */
static bool add_computed(struct pattern *pattern, luaL_Buffer *out, const uint8_t *start,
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
        return false;
    }

    if (!lua_isstring(L, -1)) {
        const bool is_handle = pattern->is_sandboxed && lua_type(L, -1) == LUA_TUSERDATA;
        luaL_error(L, "invalid replacement value (a %s)",
                   is_handle ? "table" : luaL_typename(L, -1));
    }
    if (pattern->is_sandboxed) numbers_prepare_text(L, -1);
    add_value(pattern, out);
    return true;
}

static int string_gsub(lua_State *L)
{
    const bool is_sandboxed = is_in_sandbox(L);
    struct slice subject = check_text(L, is_sandboxed, 1), text = check_text(L, is_sandboxed, 2);
    int type = lua_type(L, 3);
    bool expanded = type == LUA_TSTRING || type == LUA_TNUMBER;
    bool is_handle = is_sandboxed && type == LUA_TUSERDATA;
    if (!expanded && type != LUA_TFUNCTION && type != LUA_TTABLE && !is_handle) {
        if (!is_sandboxed) luaL_optinteger(L, 4, 0); /* Lua reports this argument first. */
        return luaL_typeerror(L, 3, "string/function/table");
    }
    lua_Integer count_max = luaL_optinteger(L, 4, LUA_MAXINTEGER), done = 0;
    bool anchored = text.size > 0 && text.data[0] == '^';
    lua_settop(L, 3);
    if (type == LUA_TNUMBER) check_text(L, is_sandboxed, 3);

    struct pattern pattern;
    luaL_Buffer out;
    pattern_init(&pattern, L, is_sandboxed, subject, text);
    luaL_buffinit(L, &out);
    const uint8_t *at = subject.data, *last = NULL;
    bool is_changed = false;

    while (done < count_max) {
        const uint8_t *start = at, *end = pattern_search(&pattern, &start, anchored, last);
        if (!end) break;
        done++;
        luaL_addlstring(&out, (const char *)at, (size_t)(start - at));
        is_changed |= (expanded ? add_expanded : add_computed)(&pattern, &out, start, end);
        at = last = end;
        if (anchored) break;
    }

    pattern_finish(&pattern);
    if (is_changed || is_sandboxed) {
        luaL_addlstring(&out, (const char *)at, (size_t)(pattern.subject_end - at));
        luaL_pushresult(&out);
    } else {
        lua_pushvalue(L, 1); /* Lua needs no memory for a copy either. */
    }
    lua_pushinteger(L, done);
    return 2;
}

/* ---- the library ---- */

static const luaL_Reg functions[] = {
    {"find", string_find},
    {"match", string_match},
    {"gmatch", string_gmatch},
    {"gsub", string_gsub},
    {NULL, NULL},
};

void matching_add_sandboxed(lua_State *L)
{
    luaL_setfuncs(L, functions, 0);
}

/* Leaves a long pattern to Lua, whose matcher says "too complex" later than ours. Either function
 * runs in this frame, so that its errors name the script's line. */
static int call_by_length(lua_State *L)
{
    const int function = lua_rawlen(L, 2) > PATTERN_SHORT_MAX ? STOCK : REPLACEMENT;
    return lua_tocfunction(L, lua_upvalueindex(function))(L);
}

void matching_replace_stock(lua_State *L)
{
    lua_getglobal(L, LUA_STRLIBNAME);
    for (const luaL_Reg *row = functions; row->name; row++) {
        lua_getfield(L, -1, row->name);
        lua_pushcfunction(L, row->func);
        lua_pushcclosure(L, call_by_length, 2);
        lua_setfield(L, -2, row->name);
    }
    lua_pop(L, 1);
}
