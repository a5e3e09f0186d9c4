/*
 * What the Lua modules share: types of objects, and reading and writing the fields of tables. Unsigned numbers of 64
 * bits appear in Lua as integers with the same bits.
 */
#ifndef MOONCLAVE_BINDINGS_COMMON_FIELDS_H
#define MOONCLAVE_BINDINGS_COMMON_FIELDS_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/fields.h"

#include <inttypes.h>
#include <lauxlib.h>
#include <lua.h>
#include <stdio.h>

/* Defines a type of userdata with these methods, which include `__gc`. */
void define_type(lua_State *L, const char *name, const luaL_Reg *methods);

/* Returns the bytes of a string argument. They are valid while the string is on the stack. */
struct slice check_slice(lua_State *L, int argument);

/* ---- results; a function that returns an int returns the number of values that it has pushed ---- */

void push_slice(lua_State *L, struct slice slice);
int push_buffer(lua_State *L, struct buffer *buffer);      /* Pushes the bytes, and frees the buffer. */
int push_reason(lua_State *L, const char *reason);         /* Pushes nil and the reason. */
int push_failure(lua_State *L, const struct error *error); /* Pushes nil, the name of the code, and the text. */

/* ---- reading a field of the table at `table`: a missing field is 0, false or empty; strings are borrowed ---- */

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
void set_text(lua_State *L, const char *name, const char *value);
void set_hex(lua_State *L, const char *name, uint64_t value); /* Writes 16 hexadecimal digits, as a status does. */

/* ---- whole structs, described by rows (base/fields.h); the caller handles fields of the kind FIELD_PART ---- */

/* Fills a struct from the table at `table`. Bytes are borrowed from the table. */
void check_fields(lua_State *L, int table, const struct field *field, void *object);
/* Sets the fields of the table on top of the stack from a struct. */
void push_fields(lua_State *L, const struct field *field, const void *object);

#endif
