/*
 * The interface by which a layer above script/ extends the state machine: with a field of the table
 * that fsm.lua returns, a module written in C, and a kind of request.
 *
 * An extension affects the outcome of entries, so every machine must have the same one: on each
 * node, in the simulator and in the test kit. It is therefore chosen when the program is linked,
 * and not when a machine is created. src/README.md says which folder defines `fsm_extension`.
 */
#ifndef MOONCLAVE_SCRIPT_FSM_EXTENSION_H
#define MOONCLAVE_SCRIPT_FSM_EXTENSION_H

#include "script/fsm/fsm.h"

struct fsm_extension {
    /* These make and free fsm->extension, which lives as long as one VM. The extension defines the
     * struct. */
    struct extension_data *(*new_data)(void);
    void (*free_data)(struct extension_data *data);

    char field[16]; /* the name of an optional table in the app */
    /* Called while the app loads, once its commands and queries are known. Checks `field` of the
     * table at index `app`, and fills fsm->extension and fsm->app->dispatching. Raises an error if
     * the field is invalid. */
    void (*load)(struct lua_State *L, int app);

    const char *module_name;
    /* Adds the extension's module to the app's modules. Called each time the app requires it while
     * loading. */
    void (*provide_module)(struct lua_State *L, const char *name);
    /* Returns true for a table that belongs to the module, and so cannot be a metatable. */
    bool (*owns_table)(struct lua_State *L, int at);

    /* A request with this name can call any command or query, so only an admin may send it. */
    struct slice request_name;
    bool (*is_request)(struct slice body);
    /* Runs such a request as a command if `writes`, or else as a query. The reply and the errors
     * are those of the machine's `apply`. */
    enum error_code (*run_request)(struct fsm *fsm, struct slice body, bool writes,
                                   struct buffer *reply);
};

extern const struct fsm_extension fsm_extension;

#endif
