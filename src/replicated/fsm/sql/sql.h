/* The SQL tables as the dispatch uses them: declarations, deploys and background steps. */
#ifndef MOONCLAVE_REPLICATED_FSM_SQL_SQL_H
#define MOONCLAVE_REPLICATED_FSM_SQL_SQL_H

#include "replicated/fsm/core/core.h"

/* ---- tables.c, writes.c and reads.c ---- */
/* Validates and stores module.sql. Raises an error if it is invalid. */
void fsm_take_sql(lua_State *L, int module);
extern const luaL_Reg rows_functions[]; /* ctx.sql */
int rows_put(lua_State *L);             /* ctx.sql.put */
int rows_add(lua_State *L);    /* Like ctx.sql.put, but keeps a row that has the same key. */
int rows_delete(lua_State *L); /* ctx.sql.delete */
bool rows_schema_differs(struct fsm *fsm, struct fsm *next);
/* Checks that the schema of `next` may follow the schema of `fsm`. Fails with SCRIPT and the
 * reason. */
enum error_code rows_admit_schema(struct fsm *fsm, struct fsm *next, struct error *error);
/* Makes the VM's schema a pending change. `before` has the previous schema, or is null. */
void rows_change_schema(struct fsm *fsm, const struct fsm *before);
/* Makes the schema the only change of an entry that restores a backup. */
void rows_declare(struct fsm *fsm);
/* Returns the time at which the next rows expire, or MACHINE_NEVER. */
uint64_t rows_due_ms(const struct fsm *fsm);
/* Deletes the rows that expire next, as a change of the entry `index`. */
void rows_expire(struct fsm *fsm, uint64_t index, struct machine_timer *timer);
struct sql_buffers *sql_buffers_new(void);
void sql_buffers_free(struct sql_buffers *buffers);
/* These two fill their parts of the machine's table. */
void fsm_machine_rows(struct machine *machine);
/* If the query in `body` is a SELECT of a locked table, makes `call` end with a temporary
 * rejection. */
void fsm_lock_out_select(struct fsm_call *call, struct slice body);
void fsm_machine_selects(struct machine *machine);

/* ---- builds.c ---- */
/* Gives each index and reference its stage after a deploy from fsm->old_tables, in the open
 * transaction. Returns true if any is not ready. The deploy then needs the next two functions. */
bool builds_follow_schema(struct fsm *fsm);
/* These protected calls come before and after the migration. The first finds the small tables, and
 * the second raises an error if their rows break a new rule. */
int builds_begin_deploy(lua_State *L);
int builds_end_deploy(lua_State *L);
enum error_code builds_step(void *context, const struct machine_entry *entry); /* for fills_step */
/* Also for fills_step. It makes a transaction of its own. */
void builds_take_verdict(struct fsm *fsm, const struct machine_verdict *verdict);
/* machine.next_unproven */
bool builds_next_unproven(void *context, size_t *position, struct unproven_rule *found);
/* These two end the transaction of an import. The first suspends the named indexes of a table,
 * unless a deploy is still changing them. The second enforces all suspended indexes again. */
void builds_suspend(struct fsm *fsm, const struct sql_table *table);
void builds_resume(struct fsm *fsm);
struct machine_builds builds_count(const struct fsm *fsm);

/* ---- fills.c and fill_functions.c ---- */
/* Replaces fsm.sql, on top, by a copy in which each `fill` and `computed` is a boolean, which says
 * whether it was a function. Sets APP_FILLS. */
void fills_strip(lua_State *L);
/* Starts, continues and ends the fills after a deploy from fsm->old_tables, in the open
 * transaction. Fails with SCRIPT if the new schema does not allow a fill to finish. */
enum error_code fills_follow_schema(struct fsm *fsm, struct error *error);
/* machine.build */
enum error_code fills_step(void *context, const struct machine_entry *entry,
                           const struct machine_verdict *verdict);
struct machine_fills fills_count(const struct fsm *fsm);
/* The table `fills` of failures.lua, in the query and in the commands. */
extern const luaL_Reg fills_listing_functions[], fills_changing_functions[];

/* ---- selects.c ---- */
/* Replaces fsm.sql, on top, by a copy that is plain data: each `check` becomes a boolean, which
 * says whether it was a function. */
void fsm_strip_checks(lua_State *L);
/* Raises if a SELECT's parameters do not fit the declared arguments. */
void fsm_check_parameters(lua_State *L);
/* Infers select_query.watch for each SELECT, and the plans of SELECTs by key. It costs no steps. */
void fsm_analyse_selects(struct fsm *fsm);
/* Adds a function for each query of fsm_sql to the table `queries`: its check, if it has one. */
void fsm_add_selects(lua_State *L, int module, int queries);
/* Sets is_check in fsm->app->queries, and copies the statements of the SELECTs. Raises if a SELECT
 * with a check has no declared arguments. */
void fsm_mark_checks(lua_State *L);

/* ---- key_selects.c ---- */
/* machine.select_by_key */
bool fsm_select_by_key(void *context, const struct select_query *query, struct slice select,
                       struct select_outcome *outcome);

#endif
