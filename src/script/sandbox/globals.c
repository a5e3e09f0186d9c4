/*
 * What a state machine sees. Of Lua's own libraries it gets only the functions named here. Using another one raises an
 * error that names the alternative.
 *
 * The environment is an empty table over the real globals. Reads go through; writes go through while the app loads, and
 * raise afterwards. Libraries are such tables too, but never writable. The metatable of strings leads to our string
 * library.
 */
#include "script/fsm/internal.h"

#include "script/sandbox/write_guards/bytecode.h"
#include "script/library.h"
#include "script/sandbox/math.h"
#include "script/ranges.h"
#include "script/values.h"

#include <lauxlib.h>
#include <lualib.h>
#include <string.h>

static const char seal; /* its address is a key in the metatables that sandbox_seal has marked */

struct absent {
    const char *library; /* null: a global */
    const char *names;   /* null: every missing function */
    const char *instead;
};

/* The first row that matches counts. */
static const struct absent absent[] = {
    {"os", "time, clock, date", "use ctx.time"},
    {"os", "getenv", "pass it in the app's config"},
    {"os", NULL, "a state machine has no world around it"},
    {"io", NULL, "a state machine touches no files"},
    {"package", NULL, "require takes the app's own files"},
    {"debug", NULL, "its answers are not the same on every node"},
    {"coroutine", NULL, "a command runs from beginning to end"},
    {"string", "dump", "code is replicated as text"},
    {"math", "randomseed", "math.random is seeded for every entry"},
    {"math", "log10, pow", "use x ^ y or math.log(x, 10)"},
    {NULL, "print, warn", "use log(...)"},
    {NULL, "dofile, loadfile", "use require"},
    {NULL, "loadstring", "use load"},
    {NULL, "collectgarbage", "memory is the host's business"},
    {NULL, "unpack", "use table.unpack"},
};

static const char *const kept_base[] = {"assert", "error", "ipairs", "rawequal", "select", "tonumber", NULL};
static const char *const kept_math[] = {"abs",        "ceil",      "deg",        "floor", "huge", "max",
                                        "maxinteger", "min",       "mininteger", "modf",  "pi",   "rad",
                                        "sqrt",       "tointeger", "type",       "ult",   NULL};
static const char *const kept_utf8[] = {"char", "charpattern", NULL};
static const char *const empty_libraries[] = {"os", "io", "debug", "coroutine", NULL};

/* ---- stock libraries, kept where no script can reach them ---- */

/* Charges for a stock function that walks a whole string, then calls it. The function is an upvalue and is called in
 * this frame, so that its errors name the script's line. */
static int charged(lua_State *L)
{
    numbers_prepare_text(L, 1);
    if (lua_type(L, 1) == LUA_TSTRING) budget_charge_bytes(L, lua_rawlen(L, 1));
    int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
    budget_charge(L, (uint64_t)results);
    return results;
}

void sandbox_check_slice(lua_State *L, lua_Integer most)
{
    if (lua_type(L, 1) != LUA_TSTRING || lua_rawlen(L, 1) <= (lua_Unsigned)most) return;
    lua_Integer size = (lua_Integer)lua_rawlen(L, 1);
    lua_Integer first = luaL_optinteger(L, 2, 1), last = luaL_optinteger(L, 3, first);
    if (first < 0) first += size + 1;
    if (last < 0) last += size + 1;
    if (first < 1) first = 1;
    if (last > size) last = size;
    if (last >= first && last - first >= most) luaL_error(L, "stack overflow (string slice too long)");
}

static int charged_slice(lua_State *L)
{
    sandbox_check_slice(L, RESULTS_MAX);
    return charged(L);
}

void sandbox_keep(lua_State *L, const char *library, const char *const *names, lua_CFunction over)
{
    lua_getfield(L, LUA_REGISTRYINDEX, LUA_LOADED_TABLE);
    lua_getfield(L, -1, library);
    lua_remove(L, -2);
    for (; *names; names++) {
        lua_getfield(L, -1, *names);
        if (over) lua_pushcclosure(L, over, 1);
        lua_setfield(L, -3, *names);
    }
    lua_pop(L, 1);
}

void sandbox_charged_functions(lua_State *L, const char *library)
{
    bool is_utf8 = strcmp(library, LUA_UTF8LIBNAME) == 0;
    sandbox_keep(L, library, (const char *const[]){is_utf8 ? "codepoint" : "byte", NULL}, charged_slice);
    if (is_utf8) sandbox_keep(L, library, (const char *const[]){"len", "offset", NULL}, charged);
}

/* In Lua's math.fmod, the C compiler chooses which of two bad arguments the error names. */
static int first_checked(lua_State *L)
{
    luaL_checknumber(L, 1);
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* utf8.codes refuses a stray continuation byte, as Lua does from 5.4.5 on. The upvalues are the stock functions. */
static int codes_next(lua_State *L)
{
    numbers_prepare_text(L, 1);
    const uint8_t *text = (const uint8_t *)luaL_checkstring(L, 1);
    if (lua_tointeger(L, 2) < 0 || lua_tocfunction(L, lua_upvalueindex(1))(L) == 0) return 0;
    const uint8_t *first = text + lua_tointeger(L, -2) - 1;
    int size = 1;
    while (*first >= 0xC0 && (*first << size & 0x80)) size++;
    return (first[size] & 0xC0) == 0x80 ? luaL_error(L, "invalid UTF-8 code") : 2;
}

static int codes(lua_State *L)
{
    numbers_prepare_text(L, 1);
    luaL_argcheck(L, (*luaL_checkstring(L, 1) & 0xC0) != 0x80, 1, "invalid UTF-8 code");
    lua_tocfunction(L, lua_upvalueindex(1))(L);
    lua_pushvalue(L, -3);
    lua_pushcclosure(L, codes_next, 1);
    lua_replace(L, -4);
    return 3;
}

/* ---- what is not there ---- */

/* __index of a library (its name is the upvalue; nil: the globals): a missing function raises an error. For modules
 * that are being loaded it is nil, so that they can test for it: "unpack or table.unpack". */
static int touch(lua_State *L)
{
    if (sandbox_in_module(L)) return 0;
    const char *library = lua_tostring(L, lua_upvalueindex(1));
    if (lua_type(L, 2) != LUA_TSTRING) return 0;
    const char *name = lua_tostring(L, 2);
    for (size_t i = 0; i < sizeof absent / sizeof *absent; i++) {
        const struct absent *row = &absent[i];
        if ((row->library == NULL) != (library == NULL)) continue;
        if (library && strcmp(row->library, library) != 0) continue;
        if (row->names && !slice_is_listed(slice_text(name), row->names)) continue;
        return luaL_error(L, "%s%s%s is not available in a state machine: %s", library ? library : "",
                          library ? "." : "", name, row->instead);
    }
    return 0;
}

/* While modules load, they may add what a library (the upvalue) lacks: "if not package.searchpath then ...". */
static int change_library(lua_State *L)
{
    lua_settop(L, 3);
    lua_pushvalue(L, 2);
    bool there = lua_rawget(L, lua_upvalueindex(1)) != LUA_TNIL;
    if (there || !sandbox_in_module(L)) return luaL_error(L, "the libraries of a state machine cannot be changed");
    lua_pop(L, 1);
    lua_rawset(L, lua_upvalueindex(1));
    return 0;
}

/* Gives the table on top a metatable that explains missing names. A null library: the globals. */
static void answer_for_absent(lua_State *L, const char *library)
{
    lua_createtable(L, 0, 1);
    lua_pushstring(L, library);
    lua_pushcclosure(L, touch, 1);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
}

void sandbox_seal(lua_State *L)
{
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_pushboolean(L, true);
    lua_rawsetp(L, -2, &seal);
}

bool sandbox_sealed(lua_State *L, int at)
{
    if (!lua_getmetatable(L, at)) return false;
    bool sealed = lua_rawgetp(L, -1, &seal) != LUA_TNIL;
    lua_pop(L, 2);
    return sealed;
}

/* Pushes an empty table that shows the one on top. `change`: its __newindex, with the table on top as upvalue; null:
 * writes go through. A null library: the globals. */
static void push_cover(lua_State *L, const char *library, lua_CFunction change)
{
    answer_for_absent(L, library);
    lua_newtable(L);
    lua_createtable(L, 0, 3);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_pushvalue(L, -3);
    if (change) lua_pushcclosure(L, change, 1);
    lua_setfield(L, -2, "__newindex");
    sandbox_seal(L);
    lua_setmetatable(L, -2);
}

/* Moves the library on top into the globals below it. */
static void add_guarded(lua_State *L, const char *library)
{
    push_cover(L, library, change_library);
    lua_setfield(L, -3, library);
    lua_pop(L, 1);
}

/* Arithmetic on strings still works, but strings no longer lead to the stock library. */
static void replace_string_metatable(lua_State *L, int string_library)
{
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    lua_pushvalue(L, string_library);
    lua_setfield(L, -2, "__index");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_pop(L, 2);
}

/* moonclave.object(t) and moonclave.array(t). The upvalue is the mark. */
static int mark_table(lua_State *L)
{
    enum value_tag mark = (enum value_tag)lua_tointeger(L, lua_upvalueindex(1));
    if (fsm_is_handle(L, 1)) return luaL_error(L, "this table is in the state already: mark a copy(t), and store that");
    if (value_tag_of(L, 1) != mark) frozen_check_raw(L, 1);
    return value_tag_argument(L, mark);
}

static void add_mark_function(lua_State *L, const char *name, enum value_tag mark)
{
    lua_pushinteger(L, mark);
    lua_pushcclosure(L, mark_table, 1);
    lua_setfield(L, -2, name);
}

static void add_libraries(lua_State *L)
{
    lua_newtable(L);
    sandbox_keep(L, LUA_MATHLIBNAME, kept_math, NULL);
    sandbox_keep(L, LUA_MATHLIBNAME, (const char *const[]){"fmod", NULL}, first_checked);
    numbers_functions(L);
    lua_pushcfunction(L, sandbox_random);
    lua_setfield(L, -2, "random");
    add_guarded(L, "math");

    lua_newtable(L);
    sandbox_keep(L, LUA_UTF8LIBNAME, kept_utf8, NULL);
    sandbox_keep(L, LUA_UTF8LIBNAME, (const char *const[]){"codes", NULL}, codes);
    sandbox_charged_functions(L, LUA_UTF8LIBNAME);
    add_guarded(L, "utf8");

    lua_newtable(L);
    sandbox_table_functions(L);
    add_guarded(L, "table");

    static const char *const kept[] = {"char", NULL};
    lua_newtable(L);
    sandbox_keep(L, LUA_STRLIBNAME, kept, NULL);
    sandbox_charged_functions(L, LUA_STRLIBNAME);
    sandbox_string_functions(L);
    replace_string_metatable(L, lua_gettop(L));
    add_guarded(L, "string");

    lua_newtable(L);
    value_open_tags(L);
    add_mark_function(L, "object", VALUE_OBJECT);
    add_mark_function(L, "array", VALUE_ARRAY);
    value_push_null(L);
    lua_setfield(L, -2, "null");
    add_guarded(L, "moonclave");

    lua_newtable(L);
    lua_pushliteral(L, "/\n;\n?\n!\n-\n"); /* libraries read the form of paths there */
    lua_setfield(L, -2, "config");
    add_guarded(L, "package");

    for (const char *const *name = empty_libraries; *name; name++) {
        lua_newtable(L);
        add_guarded(L, *name);
    }
}

/* ---- the environment ---- */

static int refuse_global(lua_State *L)
{
    const char *name = lua_type(L, 2) == LUA_TSTRING ? lua_tostring(L, 2) : luaL_typename(L, 2);
    return luaL_error(L, "the global '%s' cannot be set: a state machine keeps what it knows in its state", name);
}

/* Pops the real globals. */
static void make_environment(lua_State *L)
{
    push_cover(L, NULL, NULL);
    lua_pushvalue(L, -1);
    lua_setfield(L, -3, "_G");
    lua_rawseti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    lua_pop(L, 1);
}

void sandbox_freeze(struct fsm *fsm)
{
    lua_State *L = fsm->L;
    lua_pushglobaltable(L);
    lua_getmetatable(L, -1);
    lua_pushcfunction(L, refuse_global);
    lua_setfield(L, -2, "__newindex");
    lua_pop(L, 2);
}

/* ---- all together ---- */

/* The real globals are on the stack until the end; then the environment becomes the VM's global table. */
void sandbox_open(struct fsm *fsm)
{
    static const luaL_Reg functions[] = {
        {"copy", fsm_copy},
        {"expire", fsm_expire},
        {"expires", fsm_expires},
        {NULL, NULL},
    };
    lua_State *L = fsm->L;
    library_open_pure(L, false);
    lua_newtable(L);
    sandbox_keep(L, LUA_GNAME, kept_base, NULL);
    sandbox_base_functions(L);
    sandbox_raw_functions(L);
    ranges_functions(L, &fsm_ranges);
    luaL_setfuncs(L, functions, 0);
    value_push_null(L);
    lua_setfield(L, -2, "null");
    value_name_null(L);
    lua_pushliteral(L, LUA_VERSION);
    lua_setfield(L, -2, "_VERSION");
    add_libraries(L);
    make_environment(L);
    lua_newtable(L);
    fsm->modules = luaL_ref(L, LUA_REGISTRYINDEX);
}
