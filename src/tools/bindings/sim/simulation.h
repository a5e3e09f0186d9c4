/*
 * A simulated cluster as a Lua object, shared by simcore.c and the files of this folder. The
 * object's user values hold the options table, whose bundles the simulator borrows and whose
 * functions it calls. So an unused simulation is collected even if its functions refer to it.
 *
 * Callbacks run inside the object's methods, which keep the object at stack index 1. An error in a
 * callback must not jump through the simulator. It is caught, the simulation continues without
 * further callbacks, and the method raises the error at its end.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_SIM_SIMULATION_H
#define MOONCLAVE_TOOLS_BINDINGS_SIM_SIMULATION_H

#include "tools/bindings/common/fields.h"
#include "tools/sim/sim.h"

#define SIMULATION "moonclave.simcore.simulation"

enum {
    USER_OPTIONS = 1,
    USER_FAULTS,
    USER_ASKS,
    USER_EXTRA,
    USER_VIOLATION, /* the table that a callback has raised to end the run */
    USER_FAILURE,
    USER_VALUES = USER_FAILURE
};

struct simulation {
    struct sim *sim; /* null: finished */
    lua_State *L;    /* the state of the running method; null: no callbacks are made */
    bool failed;     /* A callback has raised an error, which is kept in USER_FAILURE. */
    struct sim_options options;
    struct sim_workload workload;
    struct buffer ask;       /* the body of the request that is being sent */
    struct buffer lines;     /* the lines of the trace */
    FILE *file;              /* If not null, the trace goes here instead of to `lines`. */
    const char *secret_file; /* the secret file of the fronts, borrowed from the options; or null */
};

/* ---- options.c ---- */
/* Reads the options at stack index 2 into the simulation at index 1, and installs the callbacks.
 * Leaves values on the stack. */
void simulation_read_options(lua_State *L, struct simulation *self);
/* Reads kind, name, arguments and the optional consistency, timeout_ms, user and caller from index
 * `at` on. Without a user, the default caller is a write token. The request's body is in `body`. */
void simulation_check_ask(lua_State *L, int at, struct buffer *body, struct sim_ask *ask);

/* Calls the option `front` (lua/moonclave/kit/sim/front.lua). Appends its first result to `out`,
 * and returns its second. */
uint64_t simulation_tell(struct simulation *self, unsigned node, const char *what, uint64_t number,
                         struct slice bytes, struct buffer *out);

/* ---- extension.c, which Moonclave's own specs replace (spec/support/native/sim/module.c) ---- */
extern const struct sim_extension *const simulation_extension;
/* Reads the extension's options at stack index 2, and sets options->extra. The simulation at index
 * 1 keeps that memory as its user value USER_EXTRA. */
void simulation_read_extra(lua_State *L, struct sim_options *options);
/* Adds the extension's counts to the result on top of the stack. */
void simulation_push_extra(lua_State *L, const struct sim_options *options);

/* ---- front.c ---- */
extern const struct sim_front simulation_front;
/* Opens an HTTP connection with this number, and sends the bytes. false: the node is down, or no
 * socket is left. */
bool simulation_send(struct sim *sim, unsigned node, uint64_t number, struct slice bytes);

/* ---- moments.c ---- */
/* Pushes the moment's time, step and kind, and then the values of its format. */
void push_moment(lua_State *L, const struct sim_moment *moment);
/* moments() -> list of { name, format } by kind, list of the names of message types */
int push_moment_names(lua_State *L);

#endif
