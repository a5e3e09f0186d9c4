/*
 * The library `cmsgpack` of Redis' scripts. It does not use base/msgpack/mp.h, whose form is
 * canonical: cmsgpack writes a float in 4 bytes where it can, takes keys of any type, and knows no
 * binary strings.
 */
#include "redis/lua51/lua51.h"

#define NESTING_MAX 16 /* a table that is nested deeper than this is packed as nil */

/* ---- pack ---- */

/* Writes the tag, and then the lowest `size` bytes of the number. */
static void write_head(lua_State *L, unsigned tag, uint64_t number, unsigned size)
{
    uint8_t bytes[9];
    put_big_endian(bytes + 1, number);
    bytes[8 - size] = (uint8_t)tag;
    lua51_write(L, bytes + 8 - size, size + 1);
}

/* Writes a count. `tag` is the tag of the form with 2 bytes, and the next tag is the form with
 * 4. */
static void write_count(lua_State *L, unsigned tag, uint64_t count)
{
    write_head(L, tag + (count > UINT16_MAX), count, count > UINT16_MAX ? 4 : 2);
}

static void pack_integer(lua_State *L, int64_t integer)
{
    unsigned power = 0;
    uint64_t bits = integer < 0 ? ~(uint64_t)integer << 1 : (uint64_t)integer;
    while (power < 3 && bits >> (8 << power))
        power++;
    if (integer >= -32 && integer <= INT8_MAX)
        write_head(L, (uint8_t)integer, 0, 0);
    else
        write_head(L, (integer < 0 ? 0xd0 : 0xcc) + power, (uint64_t)integer, 1u << power);
}

static void pack_number(lua_State *L, double number)
{
    if ((double)lua51_whole(number) == number)
        pack_integer(L, lua51_whole(number));
    else if ((float)number == number)
        write_head(L, 0xca, lua51_to_bits(number, 4), 4);
    else
        write_head(L, 0xcb, lua51_to_bits(number, 8), 8);
}

static void pack_string(lua_State *L, struct slice text)
{
    if (text.size <= UINT8_MAX)
        write_head(L, text.size < 32 ? 0xa0 | (unsigned)text.size : 0xd9, text.size,
                   text.size >= 32);
    else
        write_count(L, 0xda, text.size);
    lua51_write(L, text.data, text.size);
}

static void pack(lua_State *L, int depth);

/* A table with exactly the keys 1..n is an array. */
static void pack_table(lua_State *L, int at, int depth)
{
    lua_Integer listed = lua51_push_keys(L, at), count = 0, highest = 0;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1), count++) {
        lua_Integer key = lua_isinteger(L, -2) && lua_tointeger(L, -2) > 0 ? lua_tointeger(L, -2)
                                                                           : LUA_MAXINTEGER;
        if (key > highest) highest = key;
    }
    bool is_array = highest == count;
    if (count < 16)
        write_head(L, (is_array ? 0x90 : 0x80) | (unsigned)count, 0, 0);
    else
        write_count(L, is_array ? 0xdc : 0xde, (uint64_t)count);
    for (lua_Integer i = 1; i <= listed; i++, lua_settop(L, at + 1)) {
        lua_rawgeti(L, at + 1, i);
        if (lua_rawget(L, at) == LUA_TNIL) continue;
        if (!is_array) {
            lua_rawgeti(L, at + 1, i);
            pack(L, depth + 1);
        }
        pack(L, depth + 1);
    }
}

/* Pops the value. */
static void pack(lua_State *L, int depth)
{
    int at = lua_gettop(L), type = lua_type(L, at);
    lua51_check_known(L, at);
    if (type == LUA_TSTRING)
        pack_string(L, value_text(L, at));
    else if (type == LUA_TNUMBER)
        pack_number(L, lua_tonumber(L, at));
    else if (type == LUA_TTABLE && depth < NESTING_MAX)
        pack_table(L, at, depth);
    else
        write_head(L, type == LUA_TBOOLEAN ? 0xc2u + (unsigned)lua_toboolean(L, at) : 0xc0, 0, 0);
    lua_settop(L, at - 1);
}

static int msgpack_pack(lua_State *L)
{
    if (lua_gettop(L) == 0) return luaL_argerror(L, 0, "MessagePack pack needs input.");
    buffer_clear(&fsm_of(L)->scratch);
    for (int at = 1; at <= lua_gettop(L); at++) {
        lua_pushvalue(L, at);
        pack(L, 0);
    }
    return lua51_push_written(L);
}

/* ---- unpack: `rest` is what has not been read ---- */

static const uint8_t *take(lua_State *L, struct slice *rest, uint64_t size)
{
    if (size > rest->size) luaL_error(L, "Missing bytes in input.");
    rest->size -= size;
    return (rest->data += size) - size;
}

static uint64_t take_number(lua_State *L, struct slice *rest, unsigned size)
{
    uint64_t number = 0;
    for (const uint8_t *at = take(L, rest, size); size > 0; size--)
        number = number << 8 | *at++;
    return number;
}

static void unpack(lua_State *L, struct slice *rest, int depth);

static void unpack_table(lua_State *L, struct slice *rest, uint64_t count, bool is_map, int depth)
{
    int capacity = count > 64 ? 0 : (int)count;
    lua51_new_table(L, is_map ? 0 : capacity, is_map ? capacity : 0);
    int table = lua_gettop(L);
    for (uint64_t i = 1; i <= count; i++) {
        unpack(L, rest, depth + 1);
        if (is_map) {
            unpack(L, rest, depth + 1);
            lua51_put(L, table);
        } else {
            lua_rawseti(L, table, (lua_Integer)i);
        }
    }
}

static void unpack(lua_State *L, struct slice *rest, int depth)
{
    if (depth > LUA51_DEPTH_MAX || lua_gettop(L) >= LUA51_VALUES_MAX || !lua_checkstack(L, 12))
        luaL_error(L, "stack overflow (too many return values at once; use unpack_one or "
                      "unpack_limit instead.)");
    budget_charge(L, 4);
    unsigned tag = *take(L, rest, 1), size = 1u << tag % 4;
    if (tag < 0x80 || tag >= 0xe0) {
        lua_pushnumber(L, (int8_t)tag);
    } else if (tag < 0xa0) {
        unpack_table(L, rest, tag % 16, tag < 0x90, depth);
    } else if (tag >= 0xdc) {
        unpack_table(L, rest, take_number(L, rest, 2u << tag % 2), tag >= 0xde, depth);
    } else if (tag < 0xc0 || tag >= 0xd9) {
        uint64_t bytes = tag < 0xc0 ? tag % 32 : take_number(L, rest, size / 2);
        lua_pushlstring(L, (const char *)take(L, rest, bytes), bytes);
    } else if (tag == 0xc0) {
        lua_pushnil(L);
    } else if (tag == 0xc2 || tag == 0xc3) {
        lua_pushboolean(L, tag == 0xc3);
    } else if (tag == 0xca || tag == 0xcb) {
        lua_pushnumber(L, lua51_from_bits(take_number(L, rest, size), size));
    } else if (tag >= 0xcc && tag <= 0xd3) {
        uint64_t bits = take_number(L, rest, size);
        lua51_push_whole(L, tag >= 0xd0 ? lua51_signed(bits, size) : (int64_t)bits);
    } else {
        luaL_error(L, "Bad data format in input.");
    }
}

/* Pushes the offset after the values, or -1 at the end, and then up to `limit` values. Returns
 * their number. */
static int unpack_some(lua_State *L, int64_t limit, int64_t offset)
{
    struct slice text = sandbox_check_text(L, 1), rest = text;
    if (offset < 0 || limit < 0)
        luaL_error(L, "Invalid request to unpack with offset of %d and limit of %d.", (int)offset,
                   (int)text.size);
    if ((uint64_t)offset > text.size)
        luaL_error(L, "Start offset %d greater than input length %d.", (int)offset, (int)text.size);
    take(L, &rest, (uint64_t)offset);
    lua_settop(L, 1);
    int count = 0;
    for (; rest.size > 0 && count < limit; count++)
        unpack(L, &rest, 0);
    lua51_push_whole(L, rest.size > 0 ? rest.data - text.data : -1);
    lua_insert(L, 2);
    return count;
}

static int msgpack_unpack(lua_State *L)
{
    return unpack_some(L, INT32_MAX, 0);
}

static int msgpack_unpack_one(lua_State *L)
{
    return 1 + unpack_some(L, 1, (int32_t)lua51_optional_whole(L, 2, 0));
}

static int msgpack_unpack_limit(lua_State *L)
{
    int32_t limit = (int32_t)lua51_check_whole(L, 2),
            offset = (int32_t)lua51_optional_whole(L, 3, 0);
    return limit == 0 && offset == 0 ? msgpack_unpack(L) : 1 + unpack_some(L, limit, offset);
}

void lua51_cmsgpack(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", msgpack_pack},
        {"unpack_limit", msgpack_unpack_limit},
        {"unpack", msgpack_unpack},
        {"unpack_one", msgpack_unpack_one},
        {NULL, NULL},
    };
    luaL_setfuncs(L, functions, 0);
}
