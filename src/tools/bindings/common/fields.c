/*
 * Helpers that move arguments, results and the fields of tables between C and Lua. See fields.h.
 */
#include "tools/bindings/common/fields.h"

#include "replicated/vm/values.h"

#include <string.h>

#define BUFFER "moonclave.buffer"

void define_type(lua_State *L, const char *name, const luaL_Reg *methods)
{
    luaL_newmetatable(L, name);
    luaL_setfuncs(L, methods, 0);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
}

void *new_object(lua_State *L, const char *type, size_t size, int user_values)
{
    void *object = memset(lua_newuserdatauv(L, size, user_values), 0, size);
    luaL_setmetatable(L, type);
    return object;
}

static int free_buffer(lua_State *L)
{
    buffer_deinit(lua_touserdata(L, 1));
    return 0;
}

struct buffer *new_buffer(lua_State *L)
{
    if (luaL_newmetatable(L, BUFFER)) {
        lua_pushcfunction(L, free_buffer);
        lua_setfield(L, -2, "__gc");
    }
    lua_pop(L, 1);
    return new_object(L, BUFFER, sizeof(struct buffer), 0);
}

uint64_t check_u64(lua_State *L, int argument)
{
    return (uint64_t)luaL_checkinteger(L, argument);
}

struct slice check_slice(lua_State *L, int argument)
{
    luaL_checkstring(L, argument);
    return value_text(L, argument);
}

int push_u64(lua_State *L, uint64_t value)
{
    lua_pushinteger(L, (lua_Integer)value);
    return 1;
}

int push_boolean(lua_State *L, bool value)
{
    lua_pushboolean(L, value);
    return 1;
}

int push_text(lua_State *L, const char *text)
{
    lua_pushstring(L, text);
    return 1;
}

int push_slice(lua_State *L, struct slice slice)
{
    value_push_text(L, slice);
    return 1;
}

int push_hex(lua_State *L, uint64_t value)
{
    char text[17];
    snprintf(text, sizeof text, "%016" PRIx64, value);
    return push_text(L, text);
}

int push_data(lua_State *L, struct slice bytes)
{
    struct mp_reader reader = mp_reader_of(bytes);
    return value_push_reply(L, &reader) ? 1 : luaL_error(L, "these bytes are not a value");
}

struct slice push_encoded(lua_State *L, int at)
{
    struct buffer bytes = {0};
    value_encode(L, at, &bytes);
    push_buffer(L, &bytes);
    return value_text(L, -1);
}

int push_buffer(lua_State *L, struct buffer *buffer)
{
    push_slice(L, buffer_slice(buffer));
    buffer_deinit(buffer);
    return 1;
}

int push_reason(lua_State *L, const char *reason)
{
    lua_pushnil(L);
    lua_pushstring(L, reason);
    return 2;
}

int push_failure(lua_State *L, const struct error *error)
{
    lua_pushnil(L);
    lua_pushstring(L, error_name(error->code));
    lua_pushstring(L, error->text);
    return 3;
}

void raise_if_failed(lua_State *L, const struct error *error)
{
    if (error->code == ERROR_OK) return;
    lua_createtable(L, 0, 2);
    set_text(L, "code", error_name(error->code));
    set_text(L, "message", error->text);
    lua_error(L);
}

void append_item(lua_State *L)
{
    lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
}

uint64_t field_u64(lua_State *L, int table, const char *name)
{
    lua_getfield(L, table, name);
    uint64_t value = lua_isnil(L, -1) ? 0 : check_u64(L, -1);
    lua_pop(L, 1);
    return value;
}

bool field_boolean(lua_State *L, int table, const char *name)
{
    lua_getfield(L, table, name);
    bool value = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return value;
}

struct slice field_slice(lua_State *L, int table, const char *name)
{
    lua_getfield(L, table, name);
    struct slice value = {0};
    if (!lua_isnil(L, -1)) value = check_slice(L, -1);
    lua_pop(L, 1);
    return value;
}

const char *field_text(lua_State *L, int table, const char *name)
{
    struct slice value = field_slice(L, table, name);
    return value.data != NULL ? (const char *)value.data : "";
}

void field_copy_text(lua_State *L, int table, const char *name, char *out, size_t capacity)
{
    struct slice value = field_slice(L, table, name);
    if (value.size >= capacity) luaL_error(L, "%s is too long", name);
    for (size_t i = 0; i < capacity; i++)
        out[i] = i < value.size ? (char)value.data[i] : 0;
}

void set_u64(lua_State *L, const char *name, uint64_t value)
{
    lua_pushinteger(L, (lua_Integer)value);
    lua_setfield(L, -2, name);
}

void set_boolean(lua_State *L, const char *name, bool value)
{
    lua_pushboolean(L, value);
    lua_setfield(L, -2, name);
}

void set_slice(lua_State *L, const char *name, struct slice value)
{
    push_slice(L, value);
    lua_setfield(L, -2, name);
}

void set_buffer(lua_State *L, const char *name, struct buffer *value)
{
    push_buffer(L, value);
    lua_setfield(L, -2, name);
}

void set_text(lua_State *L, const char *name, const char *value)
{
    lua_pushstring(L, value);
    lua_setfield(L, -2, name);
}

void set_hex(lua_State *L, const char *name, uint64_t value)
{
    push_hex(L, value);
    lua_setfield(L, -2, name);
}

void set_data(lua_State *L, const char *name, struct slice bytes)
{
    push_data(L, bytes);
    lua_setfield(L, -2, name);
}

void check_fields(lua_State *L, int table, const struct field *field, void *object)
{
    for (; field->name != NULL; field++) {
        void *at = (char *)object + field->offset;
        if (field->kind == FIELD_NUMBER)
            field_set(field, object, field_u64(L, table, field->name));
        else if (field->kind == FIELD_BOOLEAN)
            field_set(field, object, field_boolean(L, table, field->name));
        else if (field->kind == FIELD_TEXT || field->kind == FIELD_ID)
            field_copy_text(L, table, field->name, at, field->size);
        else if (field->kind != FIELD_PART)
            *(struct slice *)at = field_slice(L, table, field->name);
    }
}

void push_fields(lua_State *L, const struct field *field, const void *object)
{
    for (; field->name != NULL; field++) {
        const void *at = (const char *)object + field->offset;
        if (field->kind == FIELD_NUMBER)
            set_u64(L, field->name, field_get(field, object));
        else if (field->kind == FIELD_BOOLEAN)
            set_boolean(L, field->name, field_get(field, object));
        else if (field->kind == FIELD_TEXT || field->kind == FIELD_ID)
            set_text(L, field->name, at);
        else if (field->kind != FIELD_PART)
            set_slice(L, field->name, *(const struct slice *)at);
    }
}
