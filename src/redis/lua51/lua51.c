/*
 * The module moonclave.lua51 (lua51.h), and the boundary between the app and a script.
 *
 * What the app gives to a script is copied: integers become floats, tables become the script's own,
 * and the functions among its globals are wrapped, so that they run under the app's rules. What a
 * script gives to the app is not copied. The app sees such tables without the script's metamethods,
 * so a script's code runs only within lua51.call.
 */
#include "redis/lua51/lua51.h"

#include "script/sandbox/write_guards/bytecode.h"
#include "state/readers.h"

#include <string.h>

#define MESSAGE_BYTES_MAX 512 /* a longer error is not one of Lua's own */

/* ---- the boundary ---- */

void lua51_switch(lua_State *L, bool script)
{
    budget_of(L)->lua51 = script;
    lua51_get(L, SLOT_TEXT);
    lua51_get(L, script ? SLOT_STRINGS : SLOT_STRINGS_APP);
    lua_setmetatable(L, -2);
    lua_pushinteger(L, 0);
    lua51_get(L, script ? SLOT_NUMBERS : SLOT_NUMBERS_APP);
    lua_setmetatable(L, -2);
    lua_pop(L, 2);
}

int lua51_call_app(lua_State *L, int arguments)
{
    lua51_switch(L, false);
    int status = lua_pcall(L, arguments, 1, 0);
    lua51_switch(L, true);
    budget_rethrow(L, status);
    lua51_import(L, 0, false);
    return status == LUA_OK ? 1 : lua_error(L);
}

/* Calls the app's function, the upvalue, with the run before the script's arguments. */
static int call_app(lua_State *L)
{
    if (!budget_of(L)->lua51) return luaL_error(L, "only a script can call this function");
    for (int at = 1; at <= lua_gettop(L); at++)
        lua51_check_known(L, at);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua51_get(L, SLOT_RUN);
    lua_rotate(L, 1, 2);
    return lua51_call_app(L, lua_gettop(L) - 1);
}

/* Pops the app's key and value, and puts copies into the table at `at`. */
static void import_field(lua_State *L, int at, int depth, bool read_only)
{
    for (int i = 0; i < 2; i++) {
        lua_insert(L, -2);
        lua51_import(L, depth + 1, read_only);
    }
    lua51_put(L, at);
}

/* Pushes a copy of the table at `from`. Keys that are not those of a list are put in their sorted
 * order. */
static void import_table(lua_State *L, int from, int depth, bool read_only)
{
    lua_Integer count = value_count_keys(L, from), listed = 0;
    budget_charge(L, 4 + 2 * (uint64_t)count);
    lua51_new_table(L, (int)count, 0);
    for (; listed < count && lua_rawgeti(L, from, listed + 1) != LUA_TNIL; listed++) {
        lua51_import(L, depth + 1, read_only);
        lua_rawseti(L, from + 1, listed + 1);
    }
    lua_settop(L, from + 1);
    if (listed == count) return;
    if (count == 1) {
        /* A single key, as in { ok = "OK" }, needs no order, and so may have any type. */
        lua_pushnil(L);
        lua_next(L, from);
        import_field(L, from + 1, depth, read_only);
        return;
    }
    sandbox_push_keys(L, from);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_rawgeti(L, from + 2, i);
        if (lua_isinteger(L, -1) && lua_tointeger(L, -1) > 0 && lua_tointeger(L, -1) <= listed) {
            lua_pop(L, 1);
            continue;
        }
        lua_pushvalue(L, -1);
        lua_rawget(L, from);
        import_field(L, from + 1, depth, read_only);
    }
    lua_pop(L, 1);
}

void lua51_import(lua_State *L, int depth, bool read_only)
{
    int at = lua_gettop(L), type = lua_type(L, at);
    if (type == LUA_TSTRING || type == LUA_TBOOLEAN || type == LUA_TNIL) return;
    if (depth > VALUE_DEPTH_MAX) luaL_error(L, "a value for a script is nested too deep");
    /* A function may be the script's own, which must not get the run as an argument. */
    if (type == LUA_TFUNCTION && !read_only)
        luaL_error(L, "only lua51.globals can give a function to a script");
    luaL_checkstack(L, 12, NULL);
    if (lua51_is_unknown(L, at)) return;
    if (type == LUA_TNUMBER) lua_pushnumber(L, lua51_one_nan(lua_tonumber(L, at)));
    if (type == LUA_TFUNCTION && lua_tocfunction(L, at) != lua51_call_command)
        lua_pushcclosure(L, call_app, 1);
    if (type == LUA_TUSERDATA || type == LUA_TTABLE) {
        fsm_make_plain(L, at);
        import_table(L, lua_gettop(L), depth, read_only);
        if (read_only) lua51_make_facade(L);
    }
    lua_copy(L, -1, at);
    lua_settop(L, at);
}

/* ---- errors ---- */

/* Turns "bad 'for' limit (number expected, got nil)" into "'for' limit must be a number". */
static void reword_loop(lua_State *L, const char *text)
{
    const char *bad = strstr(text, "bad 'for' "),
               *end = bad ? strstr(bad, " (number expected") : NULL;
    if (!end) return;
    lua_pushlstring(L, text, (size_t)(bad - text));
    lua_pushlstring(L, bad + 4, (size_t)(end - bad - 4));
    lua_pushliteral(L, " must be a number");
    lua_concat(L, 3);
    lua_replace(L, -2);
}

/* Turns "attempt to index a nil value (local 'a')" into "attempt to index local 'a' (a nil
 * value)". */
void lua51_reword(lua_State *L)
{
    if (lua_type(L, -1) != LUA_TSTRING || lua_rawlen(L, -1) > MESSAGE_BYTES_MAX) return;
    if (strlen(lua_tostring(L, -1)) < lua_rawlen(L, -1)) return;
    luaL_gsub(L, luaL_gsub(L, lua_tostring(L, -1), BYTECODE_NAME_SUFFIX, ""), "got light userdata)",
              "got userdata)");
    lua_replace(L, -3);
    lua_pop(L, 1);
    reword_loop(L, lua_tostring(L, -1));
    const char *text = lua_tostring(L, -1), *attempt = strstr(text, "attempt to ");
    const char *kind = attempt ? strstr(attempt, " a ") : NULL,
               *name = kind ? strstr(kind, " value (") : NULL;
    const char *end = text + lua_rawlen(L, -1) - 1;
    if (!name || *end != ')') return;
    name += strlen(" value");
    bool named = strncmp(name, " (constant", 10) != 0 && strncmp(name, " (for ", 6) != 0;
    lua_pushlstring(L, text, (size_t)((named ? kind + 1 : name) - text));
    if (named) {
        lua_pushlstring(L, name + 2, (size_t)(end - name - 2));
        lua_pushliteral(L, " (");
        lua_pushlstring(L, kind + 1, (size_t)(name - kind - 1));
        lua_pushliteral(L, ")");
        lua_concat(L, 5);
    }
    lua_replace(L, -2);
}

/* The message handler of a call. Its upvalues become the source and the line of the innermost
 * function in Lua. */
static int note_location(lua_State *L)
{
    lua_Debug frame;
    for (int level = 1; lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "Sl", &frame);
        if (frame.currentline < 0) continue;
        lua_pushlstring(L, frame.source, frame.srclen);
        lua_replace(L, lua_upvalueindex(1));
        lua_pushinteger(L, frame.currentline);
        lua_replace(L, lua_upvalueindex(2));
        break;
    }
    lua51_reword(L);
    return 1;
}

/* ---- globals ---- */

static int reject_missing(lua_State *L)
{
    if (!budget_of(L)->lua51) return 0;
    if (!lua_isstring(L, 2))
        return luaL_error(L,
                          "Second argument to luaProtectedTableError must be a string or number");
    return luaL_error(L, "Script attempted to access nonexistent global variable '%s'",
                      sandbox_check_text(L, 2).data);
}

/* lua51.globals(values, bare) */
static int module_globals(lua_State *L)
{
    fsm_make_plain(L, 1);
    luaL_checktype(L, 1, LUA_TTABLE);
    bool bare = lua_toboolean(L, 2);
    lua_settop(L, 1);
    import_table(L, 1, 0, true);
    lua51_get(L, SLOT_LIBRARIES);
    for (lua_pushnil(L); !bare && lua_next(L, 3);) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, 2);
    }
    lua_settop(L, 2);
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, reject_missing);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, 2);
    lua51_make_facade(L);
    return 1;
}

/* Pops a table, and makes it the source of the environment's globals. Allocates nothing. */
static void show_globals(lua_State *L)
{
    lua51_get(L, SLOT_ENVIRONMENT);
    lua_getmetatable(L, -1);
    lua_rotate(L, -3, -1);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 2);
}

/* Pushes a table of the run's variables. It gets the metatable of the run's globals, and so shows
 * them too. */
static void push_globals(lua_State *L, int run)
{
    int at = lua_gettop(L) + 1;
    lua_createtable(L, 0, 2);
    lua_getfield(L, run, "variables");
    fsm_make_plain(L, at + 1);
    lua_Integer count = lua_istable(L, at + 1) ? sandbox_push_keys(L, at + 1) : 0;
    for (lua_Integer i = 1; i <= count; i++) {
        lua_rawgeti(L, at + 2, i);
        lua_pushvalue(L, -1);
        lua_rawget(L, at + 1);
        lua51_import(L, 1, false);
        lua_rawset(L, at);
    }
    lua_settop(L, at);
    lua_getfield(L, run, "globals");
    luaL_argcheck(L, lua51_push_shown(L, at + 1), run, "`globals` must come from lua51.globals");
    lua_getmetatable(L, at + 1);
    lua_setmetatable(L, at);
    lua_settop(L, at);
}

/* ---- the module's functions ---- */

/* A text that is in the state is used in place, because copying it for each call would cost more
 * than most scripts do. */
static struct slice check_text(lua_State *L, int at)
{
    if (lua_type(L, at) == LUA_TSTRING) return value_text(L, at);
    const struct state_table *table = fsm_table_of(L, at);
    if (state_reading) state_read_key(table, state_key_text("text"));
    struct state_value text = state_get(table, state_key_text("text"));
    luaL_argcheck(L, text.type == STATE_STRING, at, "`text` must be a string");
    return text.string;
}

static int module_check(lua_State *L)
{
    const char *name = luaL_checkstring(L, 2);
    return !lua51_load(L, check_text(L, 1), name, true);
}

static void end_call(lua_State *L)
{
    lua51_get(L, SLOT_LIBRARIES);
    show_globals(L);
    lua_pushboolean(L, false);
    lua51_set(L, SLOT_RUN);
    lua_pushboolean(L, false);
    lua51_set(L, SLOT_SEED);
}

/* lua51.call(run, code, ...) */
static int module_call(lua_State *L)
{
    int arguments = lua_gettop(L) - 2;
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checkany(L, 2);
    luaL_checkstack(L, arguments + LUA_MINSTACK, NULL);
    if (lua51_get(L, SLOT_RUN) == LUA_TTABLE)
        return luaL_error(L, "a script cannot run within another");
    lua_pushnil(L);
    lua_pushnil(L);
    lua_pushcclosure(L, note_location, 2);
    int handler = lua_gettop(L);
    if (lua_isfunction(L, 2)) {
        lua_pushvalue(L, 2);
    } else {
        luaL_argcheck(L, lua_getfield(L, 1, "name") == LUA_TSTRING, 1, "`name` must be a string");
        if (!lua51_load(L, check_text(L, 2), lua_tostring(L, -1), true)) return lua_error(L);
        lua_remove(L, -2);
    }
    for (int i = 0; i < arguments; i++) {
        lua_pushvalue(L, 3 + i);
        lua51_import(L, 0, false);
    }
    push_globals(L, 1);
    /* From here to the end of the call nothing can raise. */
    show_globals(L);
    lua_pushvalue(L, 1);
    lua51_set(L, SLOT_RUN);
    lua51_switch(L, true);
    int status = lua_pcall(L, arguments, 1, handler);
    lua51_switch(L, false);
    end_call(L);
    budget_forgive_overflow(budget_of(L));
    budget_rethrow(L, status);
    lua_pushboolean(L, status == LUA_OK);
    lua_insert(L, -2);
    if (status == LUA_OK) return 2;
    lua_getupvalue(L, handler, 1);
    lua_getupvalue(L, handler, 2);
    return 4;
}

static int module_keys(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    lua_Integer count = lua51_push_keys(L, 1), kept = 0;
    lua_newtable(L);
    for (lua_Integer i = 1; i <= count; i++, lua_settop(L, 3)) {
        lua_rawgeti(L, 2, i);
        lua_pushvalue(L, 4);
        if (lua_rawget(L, 1) == LUA_TNIL) continue;
        lua_pop(L, 1);
        lua_rawseti(L, 3, ++kept);
    }
    return 1;
}

/* ---- opening ---- */

static void open_libraries(lua_State *L)
{
    static const struct {
        const char *name;
        void (*add)(lua_State *L);
    } libraries[] = {
        {"bit", lua51_bit},     {"cjson", lua51_cjson},   {"cmsgpack", lua51_cmsgpack},
        {"math", lua51_math},   {"string", lua51_string}, {"struct", lua51_struct},
        {"table", lua51_table},
    };
    lua_newtable(L);
    lua51_base(L);
    for (size_t i = 0; i < sizeof libraries / sizeof *libraries; i++) {
        lua_newtable(L);
        libraries[i].add(L);
        lua51_make_facade(L);
        lua_setfield(L, -2, libraries[i].name);
    }
    lua_pushboolean(L, false);
    lua51_make_facade(L);
    lua_pushvalue(L, -1);
    lua51_set(L, SLOT_ENVIRONMENT);
    lua_setfield(L, -2, "_G");
    lua51_set(L, SLOT_LIBRARIES);
}

/* Keeps the metatable of the value on top, and leaves a new one there for scripts. */
static void open_metatable(lua_State *L, enum lua51_slot of_app, enum lua51_slot of_scripts)
{
    lua_getmetatable(L, -1);
    lua51_set(L, of_app);
    lua_newtable(L);
    lua_pushvalue(L, -1);
    lua51_set(L, of_scripts);
    lua51_arithmetic(L);
}

void lua51_provide(lua_State *L, const char *name)
{
    static const luaL_Reg functions[] = {
        {"call", module_call},       {"caller", lua51_caller},   {"check", module_check},
        {"globals", module_globals}, {"keys", module_keys},      {"sha1", lua51_sha1},
        {"strings", lua51_strings},  {"unknown", lua51_unknown}, {NULL, NULL},
    };
    app_push(L, APP_LOADED_MODULES);
    int modules = lua_gettop(L);
    if (lua_getfield(L, modules, name) != LUA_TNIL) return;
    for (int slot = 0; slot < SLOT_COUNT; slot++) {
        lua_pushliteral(L, "");
        fsm_of(L)->extension->slots[slot] = luaL_ref(L, LUA_REGISTRYINDEX);
    }
    lua51_cache_open(L);
    lua51_tables_open(L);
    open_libraries(L);
    end_call(L);
    lua_pushinteger(L, 0);
    open_metatable(L, SLOT_NUMBERS_APP, SLOT_NUMBERS);
    lua_pushcfunction(L, lua51_event);
    lua_setfield(L, -2, BYTECODE_EVENT_NAME);
    write_guards_add_charges(L);
    lua_pushliteral(L, "");
    open_metatable(L, SLOT_STRINGS_APP, SLOT_STRINGS);
    lua51_get(L, SLOT_LIBRARIES);
    lua_getfield(L, -1, "string");
    lua_setfield(L, -3, "__index");
    luaL_newlib(L, functions);
    lua_setfield(L, modules, name);
}
