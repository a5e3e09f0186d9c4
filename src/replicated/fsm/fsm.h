/*
 * The state machine: runs an app's fsm.lua, sandboxed and deterministic, over the state tree. The
 * host calls it through replicated/replica/machine.h.
 */
#ifndef MOONCLAVE_REPLICATED_FSM_FSM_H
#define MOONCLAVE_REPLICATED_FSM_FSM_H

#include "base/settings/settings.h"
#include "replicated/replica/machine.h"
#include "replicated/vm/sandbox/write_guards/self_test.h"
#include "replicated/vm/stats.h"

struct fsm;
struct lua_State;
struct state;

/* The body of a query for the console is these bytes, followed by the request of
 * lua/moonclave/node/console.lua. It is the map {FSM_CONSOLE_NAME: request}. */
#define FSM_CONSOLE_NAME "$console"
#define FSM_CONSOLE_HEAD "\x81\xa8" FSM_CONSOLE_NAME

/* The names of the query that lists failed work, and of the commands that retry and dismiss it.
 * They are called like the app's own, but are for operators only. */
#define FSM_FAILURES_NAME "$failures"
#define FSM_RETRY_NAME    FSM_FAILURES_NAME ".retry"
#define FSM_DISMISS_NAME  FSM_FAILURES_NAME ".dismiss"
static inline bool fsm_names_failures(struct slice name)
{
    return name.size > 0 && name.data[0] == '$' &&
           (slice_is(name, FSM_FAILURES_NAME) || slice_is(name, FSM_RETRY_NAME) ||
            slice_is(name, FSM_DISMISS_NAME));
}
/* The name of the command for one-off transactions, which needs the role admin. */
#define FSM_EXEC_NAME "$exec"
/* Returns true for all of these names, which an app can neither declare nor call. */
static inline bool fsm_names_repair(struct slice name)
{
    return fsm_names_failures(name) || slice_is(name, FSM_EXEC_NAME);
}

/* `log` receives the lines of the script's log(...); may be null. Of the settings, it uses the
 * limits of commands, queries and the state. Free it with fsm_free. */
struct fsm *fsm_new(const struct settings *settings, void (*log)(void *context, const char *text),
                    void *log_context);
void fsm_free(struct fsm *fsm);
/* Frees the garbage that a large command or query has left in Lua's heap, which would otherwise
 * stay until the next call. */
void fsm_collect(struct fsm *fsm);
/* Fills in the functions of `machine`, with the fsm as their context. */
void fsm_machine(struct fsm *fsm, struct machine *machine);

/* For the dry run of a deploy: runs a timer out of turn, as a command of `entry`, whose time must
 * not be before the timer's. `key` is its key in the queue (features/timers.c). Returns NOT_FOUND,
 * without a reply, if there is no such timer. */
enum error_code fsm_try_timer(struct fsm *fsm, const struct machine_entry *entry, struct slice key,
                              struct buffer *reply);
/* For the dry run of a deploy: finds the first row from the key `low` on and below `high`
 * (replicated/rows/keys.h), or with `reverse` the last. Sets *key and *row, which are empty if
 * there is none, and are borrowed until the next call of the machine. Returns false if the table
 * does not exist or cannot be read. */
bool fsm_first_row(struct fsm *fsm, struct slice low, struct slice high, bool reverse,
                   struct slice *key, struct slice *row);
/* Returns the changes (replicated/rows/changes.h) that the file of the SQL tables lacks, borrowed
 * until the next call of the machine. Only for a tool's copy, whose file gets none of them. */
struct slice fsm_kept_changes(const struct fsm *fsm);

void fsm_end_thread(void); /* A thread that has run calls of a machine calls this before it ends. */

/* The functions from here to fsm_about may be called while another thread runs a call of the
 * machine. */

/* These two return whether the app has a command, or a query, of this name. Both return false
 * before an app is loaded. */
bool fsm_has_command(const struct fsm *fsm, struct slice name);
bool fsm_has_query(const struct fsm *fsm, struct slice name);
/* Returns how fsm.declare declares an argument of the command or query `function`. */
enum fsm_argument { FSM_ARGUMENT_UNDECLARED, FSM_ARGUMENT_LIST, FSM_ARGUMENT_OTHER };
enum fsm_argument fsm_argument(const struct fsm *fsm, struct slice function, struct slice argument);
/* Returns the sorted names as one msgpack map {"commands": [...], "queries": [...], "modules"?,
 * "declare"?: as fsm_declarations, "access"?: {NAME: its declared rule}}, borrowed until the next
 * call. */
struct slice fsm_names(const struct fsm *fsm);
/* Returns fsm.declare as {NAME: {"access"?, "arguments"?: {FIELD: type}, "result"?: type}}, with
 * the types in the normal form of lua/moonclave/sandbox/types.lua. */
struct slice fsm_declarations(const struct fsm *fsm);
/* Returns fsm.sql as {"queries": {NAME: its SELECT}, "tables": the schema of
 * replicated/rows/schema.h}, or nothing if the app has none. If any SELECTs have a check, "checked"
 * lists their names. */
struct slice fsm_sql(const struct fsm *fsm);
struct slice fsm_schema(const struct fsm *fsm); /* Returns its "tables", or nothing. */
int64_t fsm_version(const struct fsm *fsm);     /* Returns the `version` of the app, or 0. */
/* Visits each command and query, with its calls since the app was loaded. */
void fsm_each_stats(const struct fsm *fsm, stats_visit *visit, void *context);

/* Appends the names, the types, and what the source in `bundle` says about them, as {"about":
 * {"command": {NAME: its comment}, "query": ...}, "arguments": {"command": {NAME: [the fields it
 * reads]}, "query": ...}, "commands": [...], "queries": [...], "sql"?: as fsm_sql, "declare": as
 * fsm_declarations, "modules"?: {NAME: its version}, "kinds"?: {NAME: its kind}, "version": as
 * fsm_version, "waiting_lines"?: {"FILE:LINE": text}}. Leaves out the names that are internal by
 * `api`, which is from outline_report. Runs no code of the app. */
void fsm_about(struct fsm *fsm, struct slice bundle, struct slice api, struct buffer *out);

/* Returns the state, which is valid until the next call of the machine: a snapshot or an upgrade
 * may replace it. */
const struct state *fsm_state(const struct fsm *fsm);
/* Completes a successful restore_begin with a tree that is already in memory, instead of
 * restore_feed and restore_finish. Takes ownership of `state`, whose last entry is `entry`. */
void fsm_restore_state(struct fsm *fsm, const struct machine_entry *entry, struct state *state);

/* Appends a msgpack map of the indexes and references that are not ready:
 *
 *   {"TABLE.INDEX" or "TABLE(COLUMN)": {"offenders", "stage"}}
 *
 * The stage is "building", "validating" or "failed". `offenders` is a text with keys of rows. */
void fsm_write_builds(const struct fsm *fsm, struct buffer *out);
/* Makes them all ready, without checking the existing rows. Only for a tool's copy of the state. */
void fsm_skip_builds(struct fsm *fsm);

/* Appends a msgpack map of the fills that have not finished. One that has failed has an `error`,
 * and the key of its `row` as text. A computed column says whether this is its first pass. A
 * fill has `needs_consent` if it only looks for missing values, which commands may have cleared:
 *
 *   {"TABLE.COLUMN": {"checked_rows", "computed"?: "first" or "again", "needs_consent"?: true,
 *                     "error"?, "row"?}} */
void fsm_write_fills(const struct fsm *fsm, struct buffer *out);
/* Runs the next batch of one of them. Fails like machine.build. Only for a tool's copy of the
 * state. */
enum error_code fsm_try_fill(struct fsm *fsm, const struct machine_entry *entry, struct slice name);
/* Calls the function of the filled or computed column "TABLE.COLUMN" for a row from fsm_first_row,
 * and stores nothing. Writes the value to the empty buffer `out`, as msgpack. COMMAND_FAILED: `out`
 * has the message instead. BAD_REQUEST: there is no such function. Only for a tool's copy. */
enum error_code fsm_call_fill(struct fsm *fsm, struct slice name, struct slice row,
                              struct buffer *out);
/* Takes the msgpack of an import's line {"row"}, and writes the same to the empty `reply`, with the
 * filled and computed columns that the import would give a new row of `table`. Fails like a query.
 * Only for a tool's machine, which needs an app but no state. */
enum error_code fsm_complete_line(struct fsm *fsm, const struct machine_entry *entry,
                                  struct slice table, struct slice line, struct buffer *reply);

/* Returns what was dormant after the last deploy or restore, or no bytes if nothing was:
 *
 *   {"columns": {TABLE: [COLUMN ...]}, "kinds": {NAME of a module: its kind},
 *    "modules": {NAME: true}, "tables": {TABLE: true}, "timers": {COMMAND: count}}
 *
 * It is borrowed until the app is replaced. */
struct slice fsm_dormant(const struct fsm *fsm);

/* Runs the app's health functions with `time_ms` as ctx.time, and appends the msgpack map
 *
 *   {"builds"?: as from fsm_write_builds, "kept_codes": {COMMAND: newest error code},
 *    "failed_timers": {COMMAND: {"count", "due_ms", "failed_ms", "pending"}},
 *    "fills"?: as from fsm_write_fills, "imports"?: the records of features/unfinished.c,
 *    "runs"?: {ID of an unfinished run of `exec --each`: the time of its last batch},
 *    "functions": {MODULE: {"result" or "error"}}, "kept_timers": {COMMAND: count}, "time_ms"}
 *
 * The MODULE "" is the app itself.
 * `failed_timers` counts temporary errors. `pending` is true if the last such timer will run
 * again. The map is empty if no app is loaded, or if it is being replaced. This changes nothing,
 * and takes at most a few milliseconds for each function. Call it only when a query could run. */
void fsm_health(struct fsm *fsm, uint64_t time_ms, struct buffer *out);

/* Returns the traceback of the last call's error (load, upgrade, apply, query): a line for each
 * frame, the innermost first. It is borrowed until the next call, and empty if no script raised the
 * error. */
struct slice fsm_traceback(const struct fsm *fsm);

/* Adds `observe`, `inside` and `lines` (lua/moonclave/kit/observe/README.md) to the table on top of
 * a tool's Lua state. */
void fsm_observe_functions(struct lua_State *L);

/* For tests: makes the VM's allocations fail from the nth on, as if the system had no memory. 1 is
 * the next allocation, and 0 means never. */
void fsm_fail_allocation(struct fsm *fsm, uint64_t nth);
/* For the simulator: the same, from the start of the nth call into the VM. Unlike the number of
 * allocations, which depends on the seed of Lua's string hashes, that is equal in all processes. */
void fsm_fail_call(struct fsm *fsm, uint64_t nth);
/* Returns true if the system has failed to allocate memory for the VM. From then on, every call
 * returns INTERNAL. */
bool fsm_exhausted(const struct fsm *fsm);

/* Loads another app in a temporary VM at a compatibility level, with the settings and the run
 * limits of `fsm`. Appends its fsm_sql to `sql`, and its fsm_names to `names`. Fails with SCRIPT if
 * the app does not load, and with TIMEOUT if loading was interrupted. */
enum error_code fsm_declarations_of(const struct fsm *fsm, struct slice bundle, uint64_t level,
                                    struct buffer *sql, struct buffer *names, struct error *error);

/* Loads the app in a temporary VM and creates its first state from `config`. `start` does this
 * before it opens anything. Fails with SCRIPT and the file, line and reason. */
enum error_code fsm_check(struct slice bundle, struct slice config, const struct settings *settings,
                          struct error *error);

#endif
