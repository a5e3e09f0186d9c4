/* The declarations that the files of the dispatch share. No subfolder includes them. */
#ifndef MOONCLAVE_REPLICATED_FSM_INTERNAL_H
#define MOONCLAVE_REPLICATED_FSM_INTERNAL_H

#include "replicated/fsm/core/core.h"

/* ---- fsm.c ---- */
/* Makes `entry` the current entry, and runs a request as fsm_call_command does. */
enum error_code fsm_apply(struct fsm *fsm, const struct machine_entry *entry, struct slice body,
                          uint64_t before, struct buffer *reply);

/* ---- vm.c ---- */
/* Makes a new VM and an empty state. This frees the app and the rows, so nothing that was borrowed
 * from them stays valid. */
void fsm_reset(struct fsm *fsm);
void fsm_take_successor(struct fsm *fsm); /* Replaces the VM by its successor, if there is one. */

/* ---- load.c ---- */
/* Loads an app, and calls its init unless `config` is null. Fails with SCRIPT or INTERNAL, and the
 * reason. */
enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error);

/* ---- context.c ---- */
void fsm_open_context(lua_State *L);  /* Makes APP_CONTEXT. */
int fsm_module_context(lua_State *L); /* (name) -> a ctx with the downtime of that module */

/* ---- environment.c ---- */
void fsm_open_environment(lua_State *L); /* Sets up the globals and libraries. */
/* Makes the globals read-only, when the app has loaded. */
void fsm_freeze_environment(lua_State *L);
/* Loads the modules that functions of the app would require later, when no module can run any more.
 * Raises. */
void fsm_require_ahead(lua_State *L);

/* ---- snapshot.c ---- */
struct fsm_snapshots *snapshots_new(void);
/* Ends the snapshot that is being written from the current state, or restored into it. */
void snapshots_cancel(struct fsm_snapshots *snapshots);
void snapshots_free(struct fsm_snapshots *snapshots); /* Call snapshots_cancel first. */

/* ---- snapshot.c, upgrade.c and due.c: each fills its part of the machine's table ---- */
void fsm_machine_snapshots(struct machine *machine);
void fsm_machine_upgrade(struct machine *machine);
void fsm_machine_timers(struct machine *machine);

#endif
