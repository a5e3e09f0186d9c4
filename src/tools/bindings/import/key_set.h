/*
 * The keys of an import: finds one that occurs twice, and the integers that new ids must pass.
 *
 * Keys are appended to 256 parts of a temporary file, by their hash, and each part is searched at
 * the end. So the order of the keys does not matter, and memory holds 4 MiB and then one part.
 *
 *   set:add(id, number)    Adds the id of the line with this number.
 *   set:note(key)          Works like key_set_note.
 *   set:integers() -> largest, too_large
 *       Returns the largest noted integer that ids can pass, or 0, and the smallest that they
 *       cannot pass but might reach, or nil.
 *   set:find_duplicate() -> number, earlier, id
 *       Returns the first line that repeats an id, or nothing. If the temporary file has failed at
 *       any time, returns nil and the reason.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_IMPORT_KEY_SET_H
#define MOONCLAVE_TOOLS_BINDINGS_IMPORT_KEY_SET_H

#include "base/msgpack/mp.h"

#include <lua.h>

struct key_set;

void key_set_define(lua_State *L); /* Defines the type of userdata. */
int key_set_new(lua_State *L);     /* Pushes an empty set. */
/* Returns the set at this index of the stack, or null for nil. */
struct key_set *key_set_optional(lua_State *L, int at);

/* Copies the id of a line: the msgpack of its path, or of {TABLE: [the primary key]}. */
void key_set_add(struct key_set *set, struct slice id, int64_t number);
/* Notes a key if it is an integer, or a string of digits, which JSON and URLs make of ids. */
void key_set_note(struct key_set *set, struct mp_item key);

#endif
