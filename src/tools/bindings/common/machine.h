/*
 * A state machine as a Lua object, for fsm.c and for the methods that specs add
 * (spec/support/native/machine.c). Arguments and replies are Lua values, and go through msgpack as
 * they do in a node.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_COMMON_MACHINE_H
#define MOONCLAVE_TOOLS_BINDINGS_COMMON_MACHINE_H

#include "replicated/fsm/fsm.h"
#include "replicated/replica/machine.h"
#include "replicated/vm/values.h"
#include "tools/bindings/common/fields.h"

#define MACHINE "moonclave.fsmcore.machine"

struct machine_object {
    struct fsm *fsm;
    struct machine machine;
    struct buffer logged;       /* lines that `logged` has not returned yet */
    struct machine_timer timer; /* the last one that was fired, which may have to run again */
};

extern const struct field machine_entry_fields[];

struct machine_object *check_machine(lua_State *L, int at);
/* Reads an entry from a table. Without a table, the entry has index 1 and term 1. */
struct machine_entry check_entry(lua_State *L, int at);
/* Fills `settings` with the defaults of a new cluster, and overrides them from the table {name =
 * value} at `at`, if there is one. */
void read_settings(lua_State *L, int at, struct settings *settings);
/* Returns whether the argument is a user, and false for nil. Raises an error for anything but nil
 * or a table with an id. */
bool check_user(lua_State *L, int at);
/* Pushes and returns the body of a request. Its name is at `at`. Its arguments, its user and its
 * caller as "ROLE.NAME" come next, and each may be nil. */
struct slice check_body(lua_State *L, int at);

/* Pushes the name of the code, and the error's text or nil. */
int push_error(lua_State *L, enum error_code code, const struct error *error);
/* Pushes the name of the code, the reply as a caller gets it, and the reply's bytes as they are
 * replicated, without advice. Frees the buffer. */
int push_reply(lua_State *L, enum error_code code, struct buffer *reply);
/* Pushes the results of push_error, the old version and the new version. */
int push_upgrade(lua_State *L, enum error_code code, const struct error *error,
                 const struct machine_versions *versions);

#endif
