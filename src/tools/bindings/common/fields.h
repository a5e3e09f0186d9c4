/*
 * Helpers that all modules share: userdata types, arguments, results, and the fields of tables.
 * Unsigned 64-bit numbers appear in Lua as integers with the same bits.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_COMMON_FIELDS_H
#define MOONCLAVE_TOOLS_BINDINGS_COMMON_FIELDS_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/fields.h"

#include <inttypes.h>
#include <lauxlib.h>
#include <lua.h>
#include <stdio.h>

/* Defines a type of userdata with these methods, which include `__gc`. */
void define_type(lua_State *L, const char *name, const luaL_Reg *methods);
/* Pushes and returns a userdata of such a type, filled with zeros. */
void *new_object(lua_State *L, const char *type, size_t size, int user_values);
/* Pushes an empty buffer, which is freed even if the caller raises an error. */
struct buffer *new_buffer(lua_State *L);

/* Returns the bytes of a string argument. They are valid while the string is on the stack. */
struct slice check_slice(lua_State *L, int argument);
/* Returns an integer argument as the unsigned number with the same bits. */
uint64_t check_u64(lua_State *L, int argument);

/* ---- results; a function that returns an int returns the number of values that it has pushed
 * ---- */

int push_u64(lua_State *L, uint64_t value);
int push_boolean(lua_State *L, bool value);
int push_text(lua_State *L, const char *text); /* Pushes the text, or nil if `text` is null. */
int push_slice(lua_State *L, struct slice slice);
/* Pushes the value as 16 hexadecimal digits, the form that a node's status uses. */
int push_hex(lua_State *L, uint64_t value);
int push_buffer(lua_State *L, struct buffer *buffer); /* Pushes the bytes, and frees the buffer. */
/* Pushes a msgpack value. Raises if it is malformed. */
int push_data(lua_State *L, struct slice bytes);
int push_reason(lua_State *L, const char *reason); /* Pushes nil and the reason. */
/* Pushes nil, the name of the code, and the text. */
int push_failure(lua_State *L, const struct error *error);
/* Pushes and returns the msgpack bytes of the value at `at`. Raises if the value is not plain
 * data. */
struct slice push_encoded(lua_State *L, int at);
/* Raises the error as a table { code, message }, unless its code is OK. */
void raise_if_failed(lua_State *L, const struct error *error);
/* Pops a value, and appends it to the list below it. */
void append_item(lua_State *L);

/* ---- reading a field of the table at `table`: a missing field is 0, false or empty; strings are
 * borrowed ---- */

uint64_t field_u64(lua_State *L, int table, const char *name);
bool field_boolean(lua_State *L, int table, const char *name);
struct slice field_slice(lua_State *L, int table, const char *name);
const char *field_text(lua_State *L, int table, const char *name);
/* Copies the text, and raises an error if it does not fit. */
void field_copy_text(lua_State *L, int table, const char *name, char *out, size_t capacity);

/* ---- setting a field of the table on top of the stack ---- */

void set_u64(lua_State *L, const char *name, uint64_t value);
void set_boolean(lua_State *L, const char *name, bool value);
void set_slice(lua_State *L, const char *name, struct slice value);
void set_buffer(lua_State *L, const char *name, struct buffer *value); /* Frees the buffer. */
void set_text(lua_State *L, const char *name, const char *value);
void set_hex(lua_State *L, const char *name, uint64_t value);
void set_data(lua_State *L, const char *name, struct slice bytes);

/* ---- whole structs, described by rows (base/fields.h); the caller handles fields of the kind
 * FIELD_PART ---- */

/* Makes a row whose Lua field has the same name as the struct's member. */
/* clang-format off */
#define FIELD_ROW(type, member) {#member, FIELD_PLAIN(type, member)}
/* clang-format on */

/* Fills a struct from the table at `table`. Bytes are borrowed from the table. */
void check_fields(lua_State *L, int table, const struct field *field, void *object);
/* Sets the fields of the table on top of the stack from a struct. */
void push_fields(lua_State *L, const struct field *field, const void *object);

#endif
