/*
 * The base functions that differ from Lua's own, which would reveal differences between nodes
 * (addresses, when memory is collected) or catch a spent budget.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/files.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"
#include "replicated/vm/sandbox/write_guards/overflow.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/values.h"

/* The block of a Lua string is at most this much larger than its text. */
#define STRING_HEAD_BYTES 25

/* ---- type and tostring ---- */

/* The only userdata that a script can hold are handles, and the only light one is null. */
static const char *type_name(lua_State *L, int type)
{
    return type == LUA_TLIGHTUSERDATA ? "null"
                                      : lua_typename(L, type == LUA_TUSERDATA ? LUA_TTABLE : type);
}

/* The upvalues are the results for the types from LUA_TNIL on, so that no call has to look up a
 * string. */
static int base_type(lua_State *L)
{
    int type = lua_type(L, 1);
    if (type == LUA_TNONE) luaL_checkany(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1 + type));
    return 1;
}

/* Pushes a text like "table: 0x00000001" for the value at 1. */
static void push_name_and_address(lua_State *L)
{
    if (luaL_getmetafield(L, 1, "__name") != LUA_TSTRING)
        lua_pushstring(L, type_name(L, lua_type(L, 1)));
    lua_pushliteral(L, ": ");
    addresses_push(L, 1);
    lua_concat(L, 3);
}

/* Implements tostring without real addresses, and with one text for NaN. */
int sandbox_tostring(lua_State *L)
{
    luaL_checkany(L, 1);
    int type = lua_type(L, 1);
    if (type == LUA_TTABLE && luaL_callmeta(L, 1, "__tostring")) {
        if (!lua_isstring(L, -1)) return luaL_error(L, "'__tostring' must return a string");
        numbers_prepare_text(L, -1);
        lua_tostring(L, -1); /* converts a number */
        return 1;
    }
    numbers_prepare_text(L, 1);
    if (type == LUA_TNIL || type == LUA_TBOOLEAN || type == LUA_TNUMBER || type == LUA_TSTRING)
        luaL_tolstring(L, 1, NULL);
    else if (addresses_apply_to(L, 1))
        push_name_and_address(L);
    else
        lua_pushstring(L, type_name(L, type));
    return 1;
}

/* ---- without metamethods ---- */

/* A handle's `index` returns nothing for a key that its table cannot have, such as a float. */
static int rawget_handle(lua_State *L)
{
    luaL_checkany(L, 2);
    if (budget_of(L)->handles->index(L) == 0) lua_pushnil(L);
    return 1;
}

/* The environment, the libraries and ctx are proxies, and raw access goes through them. rawget
 * gives nil for a function that a library lacks, so that modules can test for it. */
static int base_rawget(lua_State *L)
{
    if (sandbox_is_handle(L, 1)) return rawget_handle(L);
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checkany(L, 2);
    lua_settop(L, 2);
    if (sandbox_sealed(L, 1)) {
        luaL_getmetafield(L, 1, "__index");
        if (!lua_istable(L, -1)) {
            lua_settop(L, 2);
            lua_gettable(L, 1);
            return 1;
        }
        lua_replace(L, 1);
    }
    lua_rawget(L, 1);
    return 1;
}

static int base_rawset(lua_State *L)
{
    bool is_handle = sandbox_is_handle(L, 1);
    if (!is_handle) luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checkany(L, 2);
    luaL_checkany(L, 3);
    lua_settop(L, 3);
    if (is_handle) {
        budget_of(L)->handles->newindex(L);
    } else if (sandbox_sealed(L, 1)) {
        lua_settable(L, 1);
    } else {
        metatables_rawset(L, 1);
    }
    lua_settop(L, 1);
    return 1;
}

static int base_rawlen(lua_State *L)
{
    if (lua_istable(L, 1) || sandbox_is_handle(L, 1))
        lua_pushinteger(L, sandbox_length(L, 1));
    else if (lua_type(L, 1) == LUA_TSTRING)
        lua_pushinteger(L, (lua_Integer)lua_rawlen(L, 1));
    else
        return luaL_typeerror(L, 1, "table or string");
    return 1;
}

/* Gives nil for handles and for tagged tables: `setmetatable(copy, getmetatable(t))` must work, and
 * all commands share the metatables of tags. */
static int base_getmetatable(lua_State *L)
{
    luaL_checkany(L, 1);
    /* The metatable of numbers belongs to the write guards. */
    bool hidden = lua_type(L, 1) == LUA_TNUMBER;
    if (hidden || sandbox_is_handle(L, 1) || value_has_own_tag(L, 1) || !lua_getmetatable(L, 1))
        lua_pushnil(L);
    else
        luaL_getmetafield(L, 1, "__metatable");
    return 1;
}

/* ---- protected calls ---- */

/* Returns the results of pcall, after a call of the function that was at `at` and followed a
 * true. */
static int protected_results(lua_State *L, int at, int status)
{
    budget_rethrow(L, status);
    if (status == LUA_OK) return lua_gettop(L) - at + 2;
    lua_pushboolean(L, false);
    lua_insert(L, -2);
    return 2;
}

/* Makes the call of pcall, and returns Lua's status. */
static int run_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushboolean(L, true);
    lua_insert(L, 1);
    return lua_pcall(L, lua_gettop(L) - 2, LUA_MULTRET, 0);
}

static int base_pcall(lua_State *L)
{
    return protected_results(L, 2, run_pcall(L));
}

int sandbox_forgiving_pcall(lua_State *L)
{
    const int status = run_pcall(L);
    violation_forgive(L, status);
    return protected_results(L, 2, status);
}

/* Calls the script's handler (the upvalue), but not after the budget is spent: errors of the count
 * hook are handled while hooks are off, and nothing could end an endless handler. */
static int call_handler(lua_State *L)
{
    if (budget_of(L)->stop != BUDGET_RUNS || budget_of(L)->stopping) return 1;
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, lua_gettop(L) - 1, 1);
    return 1;
}

void sandbox_xpcall_prepare(lua_State *L)
{
    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_pushvalue(L, 2);
    lua_pushcclosure(L, call_handler, 1);
    lua_replace(L, 2);
    lua_pushboolean(L, true);
    lua_pushvalue(L, 1);
    lua_rotate(L, 3, 2);
}

int sandbox_xpcall_run(lua_State *L)
{
    return lua_pcall(L, lua_gettop(L) - 4, LUA_MULTRET, 2);
}

int sandbox_xpcall_results(lua_State *L, int status)
{
    return protected_results(L, 4, status);
}

static int base_xpcall(lua_State *L)
{
    sandbox_xpcall_prepare(L);
    return sandbox_xpcall_results(L, sandbox_xpcall_run(L));
}

/* ---- code ---- */

/* Replaces the function at 1 by one string, made of all pieces that it returns. */
static void gather_pieces(lua_State *L)
{
    luaL_Buffer text;
    luaL_buffinit(L, &text);
    for (;;) {
        lua_pushvalue(L, 1);
        lua_call(L, 0, 1);
        if (lua_isnil(L, -1)) break;
        if (!lua_isstring(L, -1)) luaL_error(L, "reader function must return a string");
        numbers_prepare_text(L, -1);
        lua_tostring(L, -1); /* converts a number */
        if (lua_rawlen(L, -1) == 0) break;
        budget_charge_text(L, &text, lua_rawlen(L, -1));
        luaL_addvalue(&text);
    }
    lua_pop(L, 1);
    luaL_pushresult(&text);
    lua_replace(L, 1);
}

static int base_load(lua_State *L)
{
    bool has_environment = !lua_isnone(L, 4);
    bool is_string = lua_type(L, 1) == LUA_TSTRING;
    if (!is_string) luaL_checktype(L, 1, LUA_TFUNCTION);
    lua_settop(L, 4);
    if (!is_string) gather_pieces(L);

    size_t size;
    const char *text = lua_tolstring(L, 1, &size);
    numbers_prepare_text(L, 2);
    const char *name = luaL_optstring(L, 2, is_string ? text : "=(load)");
    budget_charge(L, size + strlen(name) / BYTES_PER_STEP);
    /* The name is checked here because Lua may have it already, and not allocate it. */
    if (STRING_HEAD_BYTES + strlen(name) > budget_of(L)->block_max) budget_end(L, BUDGET_BLOCK);

    if (text[0] != LUA_SIGNATURE[0] && !lua_isnil(L, 3)) {
        const struct slice mode = sandbox_check_text(L, 3);
        budget_charge_bytes(L, mode.size);
        if (!strchr((const char *)mode.data, 't')) {
            lua_pushnil(L);
            lua_pushfstring(L, "attempt to load a text chunk (mode is '%s')", mode.data);
            return 2;
        }
    }

    int status = bytecode_load(L, slice_of(text, size), name);
    budget_rethrow(L, status);
    if (status != LUA_OK) {
        lua_pushnil(L);
        lua_insert(L, -2);
        return 2;
    }

    if (has_environment) {
        lua_pushvalue(L, 4);
        if (!lua_setupvalue(L, -2, 1)) lua_pop(L, 1);
    }
    return 1;
}

int sandbox_run_file(lua_State *L, const char *name, const char *path, struct slice source)
{
    budget_charge(L, source.size);
    if (source.size > 0 && source.data[0] == LUA_SIGNATURE[0])
        return luaL_error(L, "%s is compiled code", path);
    if (sandbox_load_file(L, source, lua_pushfstring(L, "@%s", path)) != LUA_OK)
        return lua_error(L);
    lua_remove(L, -2);
    overflow_note_chunk(L, source);
    lua_pushfstring(L, "%s", name);
    lua_pushfstring(L, "%s", path);
    lua_call(L, 2, 1);
    return 1;
}

int sandbox_require(lua_State *L, struct slice bundle, int modules, const char *why_not)
{
    const char *name = (const char *)sandbox_check_text(L, 1).data;
    struct slice source;
    lua_settop(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, modules);
    lua_pushvalue(L, 1);
    int known = lua_rawget(L, 2);
    bool has_begun = known == LUA_TLIGHTUSERDATA && lua_touserdata(L, -1) == L;
    if (known != LUA_TNIL && !has_begun) return 1;

    if (why_not) return luaL_error(L, "module '%s' %s", name, why_not);
    if (has_begun)
        return luaL_error(L, "module '%s' requires itself, or has failed to load before", name);
    if (!library_find(L, bundle, name, &source))
        return luaL_error(L, "the app has no module '%s'", name);

    /* Until the module returns, its entry is a mark that reveals a cycle or a failed load. */
    lua_pushvalue(L, 1);
    lua_pushlightuserdata(L, L);
    lua_rawset(L, 2);

    const char *path = lua_tostring(L, -1);
    const size_t first = origins_count(L);
    sandbox_run_file(L, name, path, source);
    origins_claim(L, first, name, path);

    if (lua_isnil(L, -1)) {
        lua_pushboolean(L, true);
        lua_replace(L, -2);
    }
    lua_pushvalue(L, 1);
    lua_pushvalue(L, -2);
    lua_rawset(L, 2);
    return 1;
}

/* ---- the library ---- */

void sandbox_base_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pairs", sandbox_pairs},
        {"next", sandbox_next},
        {"pcall", base_pcall},
        {"xpcall", base_xpcall},
        {"tostring", sandbox_tostring},
        {"load", base_load},
        {"getmetatable", base_getmetatable},
        {"setmetatable", metatables_set},
        {"rawget", base_rawget},
        {"rawset", base_rawset},
        {"rawlen", base_rawlen},
        {NULL, NULL},
    };
    luaL_setfuncs(L, functions, 0);

    for (int type = LUA_TNIL; type < LUA_NUMTYPES; type++)
        lua_pushstring(L, type_name(L, type));
    lua_pushcclosure(L, base_type, LUA_NUMTYPES);
    lua_setfield(L, -2, "type");
}
