/*
 * A part of simcore.c: a box is a simulated cluster as a Lua object. The object's user values hold the options table,
 * whose functions the simulator calls, and the app's bundle, so that an unused box is collected even if its functions
 * refer to it.
 *
 * Callbacks run inside calls of the box's methods, which keep the box at stack index 1. An error in a callback must not
 * jump through the simulator. It is caught, the simulation goes on without further callbacks, and the method raises the
 * error at its end.
 */
#ifndef MOONCLAVE_BINDINGS_SIM_SIMULATION_H
#define MOONCLAVE_BINDINGS_SIM_SIMULATION_H

#include "bindings/common/fields.h"
#include "sim/sim.h"

#define SIM_BOX "moonclave.sim.box"

enum { BOX_OPTIONS = 1, BOX_BUNDLE, BOX_FAILURE, BOX_VALUES = BOX_FAILURE };

struct box {
    struct sim *sim; /* null: finished */
    lua_State *L;    /* of the running method; null: no callbacks */
    bool failed;     /* a callback has raised an error: BOX_FAILURE */
    struct sim_options options;
    struct sim_workload workload;
    uint32_t *faults, *asks; /* owned */
    struct buffer ask;       /* the body being asked */
    struct buffer lines;     /* of the trace */
    FILE *file;              /* of the trace, instead of `lines` */
};

/* ---- options.c ---- */
/* Reads the options at stack index 2 into the simulation at index 1, and installs the callbacks. */
void box_read_options(lua_State *L, struct box *box);
/* Reads kind, name, arguments [, consistency [, timeout_ms]] from index `at` on. The request's body is in `body`. */
void box_check_ask(lua_State *L, int at, struct buffer *body, struct sim_ask *ask);
/* Sets a field of the table on top to the msgpack value in `bytes`. */
void set_value(lua_State *L, const char *name, struct slice bytes);

/* ---- moments.c ---- */
/* Pushes the moment's time, step and kind, and then the values of its format. */
void push_moment(lua_State *L, const struct sim_moment *moment);
/* moments() -> list of { name, format } by kind, list of the names of message types */
int push_moment_names(lua_State *L);

#endif
