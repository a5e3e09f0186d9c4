/* Imports, and the records of those that have not ended. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_IMPORT_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_IMPORT_H

#include "replicated/fsm/core/core.h"

/* ---- import.c ---- */
/* Runs a body for which import_is is true as a command. Works like fsm_call_command. */
enum error_code fsm_import(struct fsm *fsm, struct slice body, uint64_t before,
                           struct buffer *reply);

/* ---- unfinished.c ---- */
/* These three change the record of an import in the open transaction. unfinished_add makes it from
 * the Lua table at `at`, and may raise. The others ignore an unknown id. */
void unfinished_add(lua_State *L, int at);
void unfinished_advance(struct fsm *fsm, int64_t id, int64_t line);
void unfinished_remove(struct fsm *fsm, int64_t id);
/* Returns true if a record has this SQL table in the set `field`. */
bool unfinished_lists(const struct fsm *fsm, int64_t id, const char *field, struct slice table);
/* Appends the list of the records, oldest first. PART_IMPORTS must exist. */
void unfinished_write(const struct fsm *fsm, struct buffer *out);
/* Fails with SCRIPT if an import is unfinished. */
enum error_code unfinished_admit_deploy(const struct fsm *fsm, struct error *error);

#endif
