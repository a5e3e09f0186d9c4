/*
 * lua51.caller, from which an app makes redis.call. In Lua, the usual path of that function would
 * cost more than most commands do. The app's own functions handle every other case.
 */
#include "redis/lua51/lua51.h"

#define CALL_STEPS 40

/* Pushes a list of the values from `first` to `last` as strings. Returns false if one is not a
 * string or a number. */
static bool push_strings(lua_State *L, int first, int last)
{
    int count = last < first ? 0 : last - first + 1;
    uint64_t bytes = 0;
    lua_createtable(L, count, 0);
    int i = first;
    for (; i <= last; i++) {
        char text[NUMBER_TEXT_MAX];
        int type = lua_type(L, i);
        if (type == LUA_TTABLE) lua51_check_known(L, i);
        if (type == LUA_TSTRING)
            lua_pushvalue(L, i);
        else if (type == LUA_TNUMBER)
            lua_pushlstring(L, text, numbers_text_51(text, lua_tonumber(L, i), 17));
        else
            break;
        bytes += type == LUA_TSTRING ? lua_rawlen(L, i) : 64;
        lua_rawseti(L, -2, i - first + 1);
    }
    /* This charge also covers the app's later work on the arguments. */
    budget_charge(L, (uint64_t)count + bytes / BYTES_PER_STEP);
    return i > last;
}

int lua51_strings(lua_State *L)
{
    return push_strings(L, 1, lua_gettop(L));
}

/* The upvalues of a caller. The names of fields are among them, because Lua hashes a C string at
 * each use. */
enum { ROWS = 1, OTHER, FINISH, FIELDS };
enum { ARITY, RUN, STATE, CTX, DATABASE, RESP, CHECKED, OK, MAP, FIELD_COUNT };

static int push_field(lua_State *L, int at, int field)
{
    lua_pushvalue(L, lua_upvalueindex(FIELDS + field));
    return lua_rawget(L, at);
}

/* Pushes the `run` of the row for the command's name at 1, if the row accepts this number of words.
 * May push other values first. */
static bool push_command(lua_State *L, int run, int words)
{
    push_field(L, run, CHECKED);
    lua_pushvalue(L, 1);
    if (lua_toboolean(L, -2) || lua_rawget(L, lua_upvalueindex(ROWS)) != LUA_TTABLE) return false;
    push_field(L, -2, ARITY);
    lua_Integer arity = lua_tointeger(L, -1);
    return (arity == words || (arity < 0 && arity >= -words)) &&
           push_field(L, -3, RUN) == LUA_TFUNCTION;
}

/* Pushes a copy of the table at `at`, if it is a list of strings and false. */
static bool import_texts(lua_State *L, int at)
{
    int count = 0, type;
    for (;; count++, lua_pop(L, 1)) {
        type = lua_rawgeti(L, at, count + 1);
        if (type == LUA_TNIL || (type != LUA_TSTRING && lua_toboolean(L, -1))) break;
    }
    if (type != LUA_TNIL || (count == 0 && lua_next(L, at))) return false;
    budget_charge(L, 4 + 2 * (uint64_t)count);
    lua51_new_table(L, count, 0);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(L, at, i);
        lua_rawseti(L, -2, i);
    }
    return true;
}

/* Converts the reply at `at`, on top, to what a script gets in RESP2. Returns false if it is not a
 * usual reply. */
static bool import_usual(lua_State *L, int at)
{
    int type = lua_type(L, at);
    if (type == LUA_TNIL) lua_pushboolean(L, false);
    if (type == LUA_TNIL || type == LUA_TSTRING) return true;
    if (lua_isinteger(L, at)) return lua51_push_whole(L, lua_tointeger(L, at));
    if (type != LUA_TTABLE) return false;
    if (push_field(L, at, OK) == LUA_TNIL)
        return import_texts(L, push_field(L, at, MAP) == LUA_TTABLE ? at + 2 : at);
    lua_pop(L, 1);
    lua51_import(L, 0, false);
    return true;
}

int lua51_call_command(lua_State *L)
{
    if (!budget_of(L)->lua51) return luaL_error(L, "only a script can call this function");
    int words = lua_gettop(L);
    if (words == 0) lua_pushnil(L);
    lua51_get(L, SLOT_RUN);
    int run = lua_gettop(L), args = run + 1, count;
    budget_charge(L, CALL_STEPS);
    bool complete = push_strings(L, 2, words);
    if (complete && push_command(L, run, words)) {
        push_field(L, run, STATE);
        lua_pushvalue(L, args);
        push_field(L, run, CTX);
        push_field(L, run, DATABASE);
        count = 4;
    } else {
        lua_pushvalue(L, lua_upvalueindex(OTHER));
        lua_pushvalue(L, run);
        lua_pushvalue(L, 1);
        if (complete) lua_pushvalue(L, args);
        count = 2 + complete;
    }
    lua51_switch(L, false);
    int status = lua_pcall(L, count, 1, 0);
    lua51_switch(L, true);
    budget_rethrow(L, status);
    int reply = lua_gettop(L);
    push_field(L, run, RESP);
    bool is_resp2 = lua_tointeger(L, -1) == 2;
    lua_pop(L, 1);
    if (status == LUA_OK && is_resp2 && import_usual(L, reply)) return 1;
    lua_pushvalue(L, lua_upvalueindex(FINISH));
    lua_pushvalue(L, run);
    lua_pushboolean(L, status == LUA_OK);
    lua_pushvalue(L, reply);
    return lua51_call_app(L, 3);
}

/* lua51.caller(rows, other, finish) */
int lua51_caller(lua_State *L)
{
    static const char *const names[] = {"arity", "run",     "state", "ctx", "database",
                                        "resp",  "checked", "ok",    "map"};
    luaL_checktype(L, ROWS, LUA_TTABLE);
    lua_settop(L, FINISH);
    for (int i = 0; i < FIELD_COUNT; i++)
        lua_pushstring(L, names[i]);
    lua_pushcclosure(L, lua51_call_command, FINISH + FIELD_COUNT);
    return 1;
}
