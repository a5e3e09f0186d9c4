/* The declarations that the files of the state machine share. src/script/README.md lists those
 * files. */
#ifndef MOONCLAVE_SCRIPT_FSM_INTERNAL_H
#define MOONCLAVE_SCRIPT_FSM_INTERNAL_H

#include "base/random.h"
#include "rows/record.h"
#include "script/fsm/extension.h"
#include "script/sandbox/sandbox.h"
#include "state/state.h"

enum fsm_mode { FSM_IDLE, FSM_LOADING, FSM_COMMAND, FSM_QUERY };

/* What the running command knows about a table of the state. It holds a reference to the table. A
 * pointer to this struct is valid until the next handle is made. The handle may end when no Lua
 * value refers to it (handles.c). */
struct fsm_handle {
    struct state_table *table; /* null: the number is free */
    /* If not null, `table` is the placeholder of a link to this table. */
    struct state_table *target;
    bool has_links;    /* The table may have links in it, at any depth. */
    bool is_adopted;   /* the handle is a Lua table, not a userdata */
    bool was_measured; /* The script has asked for its length while it was undecided. */
    bool is_kept;      /* The handle lasts until the command ends. */
    uint32_t next;     /* The number of the next link, or of the next free handle; 0: none. */
};

/* The progress of a batch or a timer at the point where one of its commands was too long for the
 * foreground. */
struct fsm_postponed {
    bool batch, timer;
    uint32_t call;         /* The batch's next call, from 1. */
    size_t body_at;        /* The offset of that call in the body. */
    size_t reply_at;       /* The offset of the batch's reply. */
    uint64_t steps, reads; /* The steps and reads that the earlier calls have used. */
    struct random random;
    uint64_t bytes; /* The size of the state before the timer was taken from the queue. */
};

/* The machine's part of the SQL tables. */
struct fsm_rows {
    /* The number of rows put by the entry's earlier transactions, and by the open one. */
    uint64_t committed_puts, puts;
    struct overlay overlay;
    struct read_record record;
    bool has_live_readers; /* A live query has read a row. */
    bool is_importing;
    /* After BUDGET_REFUSED: "TABLE.INDEX", or "" if an import has locked a table. */
    char missed_index[2 * ROWS_NAME_MAX + 1];

    /* The remaining fields stand in for local buffers, which a Lua error would leak, and which each
     * row would have to allocate. These four are private to sql/reads.c. */
    struct buffer low, high, row; /* the bounds and the result of the current read */
    struct buffer value;          /* a column of a key, while it is checked */
    /* Any function of sql/rules.c and sql/builds.c may overwrite these keys. A read does not. */
    struct buffer temporary[3];
    struct buffer change, old_row; /* the copies of rows_check_put and rows_check_delete */
    struct fsm_child_scan {        /* the variables of search_column in sql/rules.c */
        struct buffer low, high;   /* the bounds of the rows that it has not visited yet */
        struct buffer key;         /* the primary key of the current row */
        struct buffer parent;      /* the key of the last parent that was found to exist */
        /* the tables of the running delete, and of the last child that it has found, if any */
        const struct sql_table *deleted, *children;
        int64_t steps_before; /* budget.steps_left when that delete began */
    } child_scan;
};

/* A command or a query of the app. */
struct fsm_function {
    struct slice name; /* borrowed from fsm->names; must be the first field, for fsm_find */
    int reference;     /* in the registry */
    bool is_check;     /* it is the check of a SELECT */
    /* the rule for its arguments, within fsm->arguments; null: none are declared */
    const struct fsm_rule *rule;
    struct stats stats;
    /* The failures of timers that ran this command, with the id and the replicated time of the
     * last one. They are forgotten when that timer runs again and succeeds, unless any are `lost`:
     * those have failed without a rejection, and do not run again. */
    struct fsm_failed_timers {
        uint64_t count, lost, last_id, last_ms;
        uint64_t last_due_ms;
        bool last_waits; /* The last one was refused for the moment. */
    } failed_timers;
};

struct fsm_functions {
    struct fsm_function *all; /* sorted for fsm_find */
    size_t count;
};

struct fsm {
    struct budget budget; /* must be the first field, for budget_of */
    struct settings settings;
    lua_State *L;
    struct state *state;
    struct state_snapshot *snapshot; /* The snapshot that is being written, or null. */
    struct state_restore *restore;   /* The snapshot that is being restored, or null. */
    struct state_restore *staged;    /* The restore in the background, or null. */
    uint64_t staged_bytes_max;       /* The state_bytes_max of that restore. */
    /* The VM that takes over when the call in the background has ended, or null. */
    struct fsm *successor;
    struct fsm_postponed postponed;
    struct fsm_rows rows;
    int on_deploy; /* the registry's reference to it; 0 unless moonclave.app has built the app */
    bool is_deploying;  /* A step of a deploy is running. */
    bool has_modules;   /* The app has modules. Its `migrate` then runs in each upgrade. */
    bool checks_health; /* A health function is running. */
    bool obeys_locks;   /* A command is running while an import has locked tables. */
    bool is_pure;       /* moonclave.pure is on. */
    struct state *replaced_state; /* An old state that is being freed piece by piece, or null. */
    enum fsm_mode mode;
    bool loaded;
    struct machine_entry entry; /* The entry that is being applied, or was applied last. */
    struct machine_peaks peaks;
    struct fsm_heaviest { /* The command that has taken the most steps for the entry at `index`. */
        uint64_t index, steps;
        struct slice name;
    } heaviest;
    struct random random;
    struct slice bundle;     /* The bundle, while it is being loaded. */
    struct buffer scratch;   /* A temporary buffer, which a Lua error cannot leak. */
    struct buffer traceback; /* The traceback of the last error. */
    struct buffer names;     /* The result of fsm_names. */
    struct fsm_functions commands, queries;
    struct buffer arguments; /* The rules for all declared arguments (arguments.c). */
    struct buffer types;     /* The result of lua/moonclave/sandbox/arguments.lua, or empty. */
    struct buffer sql;       /* The result of fsm_sql. */
    struct buffer tables;    /* The SQL tables, from rows_parse_schema. */
    bool has_stored_schema;  /* Those two have the stored schema, which is not the declared one. */
    struct buffer dormant;   /* The result of fsm_dormant. */
    /* The SQL tables of the previous version while a deploy migrates from it, and otherwise null.
     */
    const struct buffer *old_tables;
    bool is_migrating;         /* The running step of that deploy is the app's migrate. */
    struct buffer extension;   /* The data that fsm_extension.load has extracted from the app. */
    struct buffer dispatching; /* The result of fsm_dispatching. */
    struct buffer published;   /* The channels and messages of the running command, as msgpack. */
    /* The messages of committed commands, held until the call in the background has ended. */
    struct buffer unsent;
    /* The log lines of a command that may still be interrupted. Each ends with a zero byte. */
    struct buffer logged;
    struct buffer places; /* Where the commands and queries are defined (describe.c). */
    const struct fsm_subscriber *subscriber;
    struct slice denied; /* The running call's ctx.denied. */
    struct slice caller; /* The running call's ctx.user and ctx.caller. */
    struct fsm_handle *handles;
    uint32_t handle_count;
    size_t handle_capacity;
    uint32_t free_handle, first_link, last_link; /* The numbers of handles; 0: none. */
    /* From this handle_count on, unused handles are ended before a new number is taken. */
    uint32_t sweep_at;
    /* The id and the due time of the timer whose command runs; id 0: none. */
    uint64_t timer, due_ms;
    struct buffer fired; /* The stored bytes of that timer. */
    uint64_t reads;      /* The number of values read from the state since the last batch began. */
    /* The percentage that the running command has passed to ctx.overdraw, or 0. */
    uint64_t overdraft_percent;
    int rollback_hooks; /* How often the running command has called moonclave.on_rollback. */
    unsigned seen; /* The fields of ctx that were read since the last query began (machine_seen). */
    struct buffer path, carried;  /* Temporary buffers of expiry.c. */
    struct state_table *detached; /* The expiries of tables that are outside the tree, or null. */
    /* References in the registry; 0: none. */
    int handle_anchors, handle_metatable, context, command_table, query_table, migrate, modules;
    /* A reference to a list of names, each followed by its health function. The first name is "",
     * for the app itself, whose function may be nil. The others are the names of modules. */
    int health;
    int module_failures; /* A reference to the modules' `failures` by name, or to nil. */
    int fills;           /* A reference to the columns' functions by "TABLE.COLUMN", or 0. */
    int rollback;        /* A reference to the app's table of that name, or to nil. */
    int lua51_slots[11]; /* enum lua51_slot */
    int64_t version;     /* The app's version, or 0. */
    void (*log)(void *context, const char *text);
    void *log_context;
    /* a VM without an app, in which the event loop checks arguments; null: not needed yet */
    struct fsm *checker;
};

static inline struct fsm *fsm_of(lua_State *L)
{
    return (struct fsm *)budget_of(L);
}

/* Returns true while a query runs that is not a part of a log entry. */
static inline bool fsm_has_query_limits(const struct fsm *fsm)
{
    return fsm->budget.memory_max > 0;
}

/* These two write and read 8 bytes, which memcmp orders as their numbers. */
static inline void put_big_endian(uint8_t *at, uint64_t number)
{
    put_u64(at, __builtin_bswap64(number));
}
static inline uint64_t get_big_endian(const uint8_t *at)
{
    return __builtin_bswap64(get_u64(at));
}

/* Sets the limit for the Lua values of the running query. */
void fsm_limit_query_memory(struct fsm *fsm);

/* The arguments and the result of the function in a protected call, which gets this as a light
 * userdata. */
struct fsm_call {
    struct fsm *fsm;
    struct slice name;
    struct slice arguments;     /* one msgpack value, or empty */
    const struct slice *config; /* For loading; null: init is not called. */
    lua_CFunction run; /* If not null, this runs instead of the app's function of that name. */
    bool is_dry_run;   /* The command is rolled back even if it succeeds. */
    bool skips_rollback_hooks;
    bool has_database; /* In a batch, the function gets `database` as a fourth parameter. */
    int64_t database;
    struct slice denied; /* for ctx.denied: one msgpack value, or empty */
    struct slice caller; /* for ctx.user and ctx.caller, as from call_split */
    struct buffer *reply;
    enum error_code code;
    struct fsm_function *function; /* the function of that name, once it is found */
};

/* ---- fsm.c ---- */
/* Makes a protected call, and returns call->code if the function returns. Otherwise returns
 * COMMAND_FAILED, or INTERNAL if the system has no memory, and leaves the error on top of the Lua
 * stack for fsm_failure_text. Returns TIMEOUT if the call was interrupted. */
enum error_code fsm_run(struct fsm *fsm, lua_CFunction function, struct fsm_call *call,
                        enum fsm_mode mode);
/* Sets the budget of commands. */
void fsm_set_limits(struct fsm *fsm, const struct settings *settings);
/* state_pack skips this many of the latest records, which may soon change again. */
#define RECORDS_UNPACKED 64
/* These two run a command in its own transaction. `before` is the state's size, for fsm_is_full.
 * fsm_apply also makes `entry` the current entry. */
enum error_code fsm_apply(struct fsm *fsm, const struct machine_entry *entry, struct slice body,
                          uint64_t before, struct buffer *reply);
enum error_code fsm_call_command(struct fsm_call *call, uint64_t before);
enum error_code fsm_call_query(struct fsm_call *call);
/* Reads the body of a call by name into `call`. Returns false if the body is not such a call. */
bool fsm_read_body(struct slice body, struct fsm_call *call);
/* Raises unless the value is plain data. */
void fsm_encode_plain(lua_State *L, int at, struct buffer *out);
/* Commits or rolls back the state and the rows. */
void fsm_end_transaction(struct fsm *fsm, bool commits);
void fsm_push_context(lua_State *L);  /* Pushes ctx. */
int fsm_module_context(lua_State *L); /* (name) -> a ctx with the downtime of that module */
void fsm_reset(struct fsm *fsm);      /* Makes a new VM and an empty state. */
/* Loads an app, and calls its init unless `config` is null. Fails with SCRIPT or INTERNAL, and the
 * reason. */
enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error);

/* ---- publish.c ---- */
int fsm_publish(lua_State *L);
void fsm_end_published(struct fsm *fsm, bool committed);
/* Passes the messages to the subscriber, and frees them. */
void fsm_send_published(struct fsm *fsm, struct buffer *messages);

/* ---- sql/tables.c, sql/writes.c and sql/reads.c ---- */
/* Validates and stores module.sql. Raises an error if it is invalid. */
void fsm_take_sql(lua_State *L, int module);
extern const luaL_Reg rows_functions[]; /* ctx.sql */
int rows_put(lua_State *L);             /* ctx.sql.put */
int rows_add(lua_State *L);    /* Like ctx.sql.put, but keeps a row that has the same key. */
int rows_delete(lua_State *L); /* ctx.sql.delete */
/* Returns whether the open transaction has changed an SQL table. */
static inline bool rows_are_pending(const struct fsm *fsm)
{
    return fsm->rows.overlay.changes.size > fsm->rows.overlay.committed_size;
}
/* Commits or drops the pending changes, in the open transaction. */
void rows_end(struct fsm *fsm, bool commits);
/* Undoes the changes from this offset on. */
void rows_truncate(struct fsm_rows *rows, size_t size);
/* Returns to the point of the open transaction at which the changes had `size` bytes, and
 * fsm->rows.puts was `puts`. The transaction stays open. */
void rows_roll_back(struct fsm *fsm, size_t size, uint64_t puts);
void rows_deinit(struct fsm_rows *rows);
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

/* ---- sql/builds.c ---- */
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
struct machine_builds builds_count(const struct fsm *fsm);

/* ---- sql/fills.c ---- */
/* Replaces fsm.sql, on top, by a copy in which each `fill` is a boolean, which says whether it was
 * a function. Sets fsm->fills. */
void fills_strip(lua_State *L);
/* Starts, continues and ends the fills after a deploy from fsm->old_tables, in the open
 * transaction. Fails with SCRIPT if the new schema does not allow a fill to finish. */
enum error_code fills_follow_schema(struct fsm *fsm, struct error *error);
/* machine.build */
enum error_code fills_step(void *context, const struct machine_entry *entry,
                           const struct machine_verdict *verdict);
struct machine_fills fills_count(const struct fsm *fsm);
extern const luaL_Reg fills_functions[]; /* the table `fills` of failures.lua */

/* ---- sql/selects.c ---- */
/* Replaces fsm.sql, on top, by a copy that is plain data: each `check` becomes a boolean, which
 * says whether it was a function. */
void fsm_strip_checks(lua_State *L);
/* Raises if a SELECT's parameters do not fit the declared arguments. */
void fsm_check_parameters(lua_State *L);
/* Adds a function for each query of fsm_sql to the table `queries`: its check, if it has one. */
void fsm_add_selects(lua_State *L, int module, int queries);
/* Sets is_check in fsm->queries. Raises if a SELECT with a check has no declared arguments. */
void fsm_mark_checks(lua_State *L);

/* ---- console.c ---- */
/* Runs a body that begins with FSM_CONSOLE_HEAD as a query. Works like fsm_call_query. */
enum error_code fsm_console(struct fsm *fsm, struct slice body, struct buffer *reply);

/* ---- dormant.c ---- */
/* Adds the dormant tables and columns to the schema of `next`, which has loaded and is to follow
 * `fsm`. Fails with SCRIPT and the reason. */
enum error_code dormant_extend_schema(struct fsm *fsm, struct fsm *next, struct error *error);
/* Computes and records the stored schema of a cluster's first app. May raise an error. */
void dormant_store_first_schema(lua_State *L);
/* A protected call of a deploy, before its migration. Brings back the modules and timers that the
 * app knows, or drops all. With entry.keeps_data, the modules that it does not use become dormant.
 */
int dormant_begin_deploy(lua_State *L);
void dormant_end_deploy(struct fsm *fsm); /* Stores the schema, in the open transaction. */
/* Gives a VM that has loaded the running app the stored schema from the state of `owner`. */
void dormant_adopt(struct fsm *fsm, const struct fsm *owner);
void dormant_summarize(struct fsm *fsm); /* Updates the result of fsm_dormant. */
/* Keeps a timer, as the queue has it at the stored time `time_ms`. */
void dormant_add_timer(struct fsm *fsm, struct slice command, uint64_t id, uint64_t time_ms,
                       struct slice timer);
bool dormant_cancel_timer(lua_State *L, int64_t id); /* Returns false if it is not dormant. */
uint64_t dormant_downtime_ms(const struct fsm *fsm, struct slice module);

/* ---- exec.c ---- */
bool exec_is_call(const struct fsm *fsm, struct slice name);
/* Runs a command with such a name as a one-off transaction. Works like fsm_call_command. */
enum error_code exec_call(const struct fsm_call *call, uint64_t before);

/* ---- failures.c ---- */
struct mp_map;
struct reply;
/* Returns true if a final reply of a timer's command is a failure. A rejection is the app's answer,
 * unless its code means that the app has made a mistake. */
bool failures_is_failure(const struct reply *reply);
/* Appends a message as a short msgpack string that is the same on all nodes. */
void fsm_write_portable(struct buffer *out, struct slice message);
/* Keeps the timer in fsm->fired as failed, in a transaction of its own. */
void failures_keep(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                   struct slice code, struct slice message);
/* These two forget the failure of one timer, or those of all commands with a prefix. */
void failures_cancel(lua_State *L, int64_t id);
void failures_cancel_prefixed(struct fsm *fsm, struct slice prefix);
/* Keeps the failure of a repeating timer that was deleted, but a retry then runs it only once. */
void failures_end_repetition(lua_State *L, int64_t id);
/* Adds the number of failed timers of each command to a map. */
void failures_write_counts(const struct fsm *fsm, struct mp_map counts);
/* Returns true if a call by this name is for failures_run, which is an fsm_call's `run`. */
bool failures_is_call(const struct fsm *fsm, struct slice name, bool is_query);
int failures_run(lua_State *L);

/* ---- health.c ---- */
/* Collects the health functions of the app's checked fields and of its assembly. Raises. */
void fsm_take_health(lua_State *L, int module, int assembly);
/* Records the outcome of a timer's command, which has run at `time_ms`. */
void fsm_note_timer(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                    enum error_code code, bool waits);
/* Gives a VM of the same app at another level the failures that are `lost`. */
void fsm_carry_lost_timers(const struct fsm *fsm, struct fsm *next);

/* ---- unfinished.c ---- */
/* These three change the record of an import in the open transaction. unfinished_add makes it from
 * the Lua table at `at`, and may raise. The others ignore an unknown id. */
void unfinished_add(lua_State *L, int at);
void unfinished_advance(struct fsm *fsm, int64_t id, int64_t line);
void unfinished_remove(struct fsm *fsm, int64_t id);
/* Appends the list of the records, oldest first. PART_IMPORTS must exist. */
void unfinished_write(const struct fsm *fsm, struct buffer *out);
bool locks_exist(const struct fsm *fsm);
/* Fails with SCRIPT if deploying `next` could convert partial data, or rename a locked table. */
enum error_code unfinished_admit_deploy(const struct fsm *fsm, const struct fsm *next,
                                        struct error *error);
/* Ends a command with BUDGET_REFUSED if the SQL table of this name is locked. */
void locks_check_rows(lua_State *L, struct slice name);
/* These two do the same for the state. Call them only if fsm->obeys_locks. The first refuses a
 * table within a locked one. The second is for changing or copying the value of a key (null: of
 * every key), and also refuses a value that contains a locked table. */
void locks_check_use(lua_State *L, const struct state_table *table);
void locks_check_whole(lua_State *L, const struct state_table *table, const struct state_key *key);

/* ---- import.c ---- */
/* Runs a body for which import_is is true as a command. Works like fsm_call_command. */
enum error_code fsm_import(struct fsm *fsm, struct slice body, uint64_t before,
                           struct buffer *reply);

/* ---- background.c ---- */
/* Returns true if a long call would be interrupted. */
static inline bool fsm_in_foreground(const struct fsm *fsm)
{
    return fsm->budget.work_max > 0;
}
static inline bool fsm_in_background(const struct fsm *fsm)
{
    return fsm->budget.interrupt != NULL;
}
/* Visiting one key of the state takes about as long as this many steps. */
#define FSM_KEY_STEPS 4
/* Call these before a walk in C over a table, or over the value of one of its keys. They raise if
 * it is too large for the foreground. */
void fsm_expect_table(lua_State *L, const struct state_table *table);
void fsm_expect_value(lua_State *L, const struct state_table *table, struct state_key key);
void fsm_log(struct fsm *fsm, const char *text);
/* Writes or drops the lines that fsm_log has held back. */
void fsm_end_log(struct fsm *fsm, bool kept);

/* ---- observer.c: a call is being observed while budget.until_tick is not 0 ---- */
extern struct fsm_observer *fsm_observer; /* null, except in tools, which have one thread */
void fsm_observe_begin(struct fsm *fsm, const struct fsm_call *call);
/* The message handler calls this, with only the error on its stack. */
void fsm_observe_error(struct fsm *fsm);
void fsm_observe_end(struct fsm *fsm);

/* ---- describe.c ---- */
/* Records where the VM's functions are defined, for fsm_about. The table at `wrapped` maps wrappers
 * to the functions that they wrap. */
void fsm_note_places(lua_State *L, int wrapped);

/* ---- modules.c ---- */
/* Calls the functions that moonclave.on_rollback has registered, except the first `skipped`. */
void fsm_call_rollback_hooks(lua_State *L, int skipped);
/* savepoint, limited, as_app, on_rollback, stoppable, stop and pure of `moonclave` */
extern const luaL_Reg fsm_control_functions[];
/* Works like xpcall, but the function can only do what a query can. */
int fsm_call_read_only(lua_State *L);
/* (is_query, name, arguments) -> the state, and the arguments as if a client had sent them; or nil,
 * and what is wrong with them */
int fsm_prepare_call(lua_State *L);
/* Adds the functions that depend on the level to `moonclave`. Call it before the app loads. */
void fsm_add_level_functions(lua_State *L);

/* ---- snapshot.c, upgrade.c, timers.c, sql/tables.c, sql/selects.c: each fills its part of the
 * machine's table ---- */
void fsm_machine_snapshots(struct machine *machine);
void fsm_machine_upgrade(struct machine *machine);
void fsm_machine_timers(struct machine *machine);
void fsm_machine_rows(struct machine *machine);
void fsm_machine_selects(struct machine *machine);
void fsm_take_successor(struct fsm *fsm); /* Replaces the VM by its successor, if there is one. */

/* ---- load.c ---- */
void fsm_clear_names(struct fsm *fsm); /* Empties the lists of commands, queries and types. */
/* Calls a function from a file of the Lua library, in a separate Lua state, with the msgpack value
 * in `bytes` and the compatibility level of `fsm`, and replaces `bytes` with the result. If `name`
 * is null, the file itself returns the function. Returns false if the function raises an error;
 * *why is then its text, borrowed from `bytes`. */
bool fsm_convert(const struct fsm *fsm, const char *file, const char *name, struct buffer *bytes,
                 struct slice *why);
/* Returns the function of this name, or null. */
struct fsm_function *fsm_find(const struct fsm_functions *functions, struct slice name);

/* ---- arguments.c ---- */
/* Validates and stores module.arguments. Raises an error if it is invalid. */
void fsm_take_arguments(lua_State *L, int module);
/* Pushes one msgpack value as arguments. Empty bytes and nil become an empty table. Returns false
 * if the bytes are not exactly one value, or if Lua cannot represent it. */
bool fsm_push_arguments(lua_State *L, struct slice bytes, bool keep_nulls);
/* Pushes the arguments of a command or query, converted as its declaration requires. Returns null,
 * or a message that says what is wrong with them. */
const char *fsm_push_declared_arguments(lua_State *L, const struct fsm_function *function,
                                        struct slice bytes);

/* ---- errors.c ---- */
#define FSM_MESSAGE_MAX 4096 /* bytes of an error's text in a reply */
/* Writes fsm->traceback. Call it from a message handler. */
void fsm_trace(lua_State *L);
extern const luaL_Reg fsm_debug_functions[]; /* debug.getinfo and debug.traceback */
/* Writes the text of the error on top of the Lua stack, and returns `text`. */
char *fsm_failure_text(struct fsm *fsm, char text[FSM_MESSAGE_MAX]);
/* Appends the advice (base/advice.h) to a text that is not replicated, and returns the text. */
const char *fsm_add_advice(char text[FSM_MESSAGE_MAX]);
void fsm_write_failure(struct fsm *fsm, struct buffer *reply);
/* Appends the rejection of a call that has ended with BUDGET_REFUSED. */
void fsm_write_refusal(struct fsm *fsm, struct buffer *reply);
/* Returns the code of that rejection, as a static string. */
const char *fsm_refusal_code(const struct fsm *fsm);
/* Returns true if the open transaction has grown the state, which had `before` bytes, to more than
 * state_bytes_max. */
bool fsm_is_full(const struct fsm *fsm, uint64_t before);
/* Returns true if the state is larger than state_bytes_max and the running command's overdraft. */
bool fsm_exceeds_limit(const struct fsm *fsm);
int fsm_overdraw(lua_State *L); /* ctx.overdraw */
/* Writes the error for a full state, and returns `text`. Call it while the transaction is open. */
char *fsm_full_text(const struct fsm *fsm, char text[FSM_MESSAGE_MAX]);
/* Ends the command if `grown`, the bytes that it has added to the state, exceed state_bytes_max. */
void fsm_check_growth(lua_State *L, uint64_t grown);

/* ---- mistakes.c ---- */
/* If the call's arguments have caused the error on top of the Lua stack, appends a rejection to its
 * reply and returns true. */
bool fsm_reject_mistake(struct fsm_call *call);

/* ---- handles.c ---- */
void fsm_handles_open(struct fsm *fsm);
/* Raises if the value is not a handle. */
struct fsm_handle *fsm_check_handle(lua_State *L, int at);
/* Returns null if the table has no handle in this command. */
struct fsm_handle *fsm_handle_of(const struct fsm *fsm, const struct state_table *table);
/* Returns the target if the table is the placeholder of a link, and otherwise the table itself. */
struct state_table *fsm_follow_link(const struct fsm *fsm, struct state_table *table);
/* Returns the table's handle, which is made if necessary, and keeps it until the command ends. */
struct fsm_handle *fsm_keep_handle(struct fsm *fsm, struct state_table *table);
/* Pushes the table's handle. This may end other handles, and so invalidate pointers to records that
 * have none. */
void fsm_push_table(struct fsm *fsm, struct state_table *table);
/* Makes the Lua table at `at`, and every table within it, the handle of its copy. `copy` is what
 * fsm_build has made of it, after it was put into the state. Where a table is a handle already, its
 * copy becomes a link. */
void fsm_adopt(lua_State *L, int at, struct state_table *copy);
void fsm_end_handles(struct fsm *fsm); /* Ends all handles, after a command or query. */

/* ---- links.c ---- */
/* Makes a table that was just put into the state, and has no handle, a link to a table that has
 * one. */
void fsm_add_link(struct fsm *fsm, struct state_table *placeholder, struct state_table *target);
/* Replaces all links in the state by tables, when the script has returned. Raises if a table is
 * within itself. */
void fsm_resolve_links(lua_State *L);
/* Makes the Lua table or handle at `at` the whole state. Raises. Call fsm_resolve_links
 * afterwards. */
void fsm_replace_root(lua_State *L, int at);

/* ---- state.c ---- */
extern const struct sandbox_handles fsm_handle_operations;
/* These three return the table of a handle, and raise for other values. fsm_check_table also
 * records that a live query reads all of the table. fsm_check_writable also raises in a query. */
struct state_table *fsm_table_of(lua_State *L, int at);
struct state_table *fsm_check_table(lua_State *L, int at);
struct state_table *fsm_check_writable(lua_State *L, int at);
bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth); /* a value_foreign */
/* Replaces a handle by a plain copy, and leaves other values alone. */
void fsm_make_plain(lua_State *L, int at);
int fsm_handle_index(lua_State *L);    /* handle, key -> value */
int fsm_handle_newindex(lua_State *L); /* handle, key, value */
int fsm_handle_length(lua_State *L);   /* handle -> the n of 1..n */
int fsm_copy(lua_State *L);            /* copy(value) */

/* ---- assign.c ---- */
/* Assigns the Lua value at `at` to table[key]. Raises if the value is not plain data. */
void fsm_assign(lua_State *L, struct state_table *table, struct state_key key, int at);
/* Like fsm_assign, for a record in msgpack, which needs no Lua table and no handle. Returns false,
 * and changes nothing, if state_decode_record does not accept the bytes or the record is too deep.
 */
bool fsm_assign_record(lua_State *L, struct state_table *table, struct state_key key,
                       struct mp_reader bytes);
/* Charges for the bytes written since state_written returned `before`. May raise an error. */
void fsm_charge_written(lua_State *L, uint64_t before);
void fsm_delete(lua_State *L, struct state_table *table, struct state_key key);
/* Copies the table at `at` to a new table of the state that is not in the tree yet, and that will
 * be put at `depth`. Raises an error if it cannot be stored. A handle is not copied: it yields an
 * empty table, which fsm_adopt turns into a link. */
struct state_table *fsm_build(lua_State *L, int at, unsigned depth);

/* ---- extent.c ---- */
/* Charges for unpacking one msgpack value into Lua. Raises. */
void fsm_charge_unpacked(lua_State *L, struct slice bytes);
/* Charges for a copy of the value at `at`. Also raises if the value is nested too deep. */
void fsm_charge_copy(lua_State *L, int at);
/* Each element that is stored, copied or rejected costs this, in addition to its bytes. */
#define FSM_ITEM_STEPS 8
/* Returns the steps for reading a table's class, which value_is_plain and value_is_storable do; 0:
 * it has none. */
uint64_t fsm_class_steps(lua_State *L, int at);
/* Charges for the walks over a value that is rejected; `at` is an absolute index. If too few steps
 * are left, the caller can still raise its own error, but a script that catches the error ends at
 * its next instruction. */
void fsm_charge_rejected(lua_State *L, int at);
/* Works like fsm_encode_plain, but a failure is charged, because the script can catch it. */
void fsm_encode_charged(lua_State *L, int at, struct buffer *out);

/* ---- system_root.c, which describes the parts ---- */
enum system_root_part {
    PART_QUEUE = 1,
    PART_TIMERS,
    PART_EXPIRIES,
    PART_LAST_ID,
    PART_SHIFT,
    PART_ROWS_HASH,
    PART_MARKS,
    PART_BUILDS,
    PART_FAILURES,
    PART_DORMANT,
    PART_FILLS,
    PART_IMPORTS
};
void system_root_prepare(struct fsm *fsm); /* Makes the system root, if there is none. */
/* Works like system_root_prepare, and also adds the missing parts up to `last`. */
void system_root_extend(struct fsm *fsm, enum system_root_part last);
/* These two return a part, or null and 0 if that part or the whole system root is missing. */
struct state_table *system_root_table(const struct fsm *fsm, enum system_root_part part);
int64_t system_root_integer(const struct fsm *fsm, enum system_root_part part);
/* Replaces a part in the open transaction, as state_put does. The system root must exist. */
void system_root_put(struct fsm *fsm, enum system_root_part part, struct state_value value);
void system_root_remove(struct fsm *fsm, enum system_root_part part); /* likewise */
/* Removes the unused parts that system_root_extend has left at the end. */
void system_root_trim(struct fsm *fsm);
/* These two convert between the replicated time and the times in the system root. */
uint64_t system_root_stored_ms(const struct fsm *fsm, uint64_t time_ms);
uint64_t system_root_replicated_ms(const struct fsm *fsm, uint64_t stored_ms);

/* ---- timers.c ---- */
#define TIMER_HEAD 16 /* A stored timer begins with its due time and its period. */
/* Puts a stored timer into the queue at a stored time, in the open transaction. For a periodic
 * timer this replaces its next run, which the timer then sets again. */
void timers_put_back(struct fsm *fsm, uint64_t id, uint64_t time_ms, struct slice timer);
/* Returns why the app would reject the call of a stored timer, or null. */
const char *timers_push_objection(lua_State *L, struct slice timer);
/* Returns an argument in ms, rounded up and at least 0. */
uint64_t fsm_check_ms(lua_State *L, int at);
/* A protected call for a deploy, in a state that has a system root. Raises an error if the app
 * lacks the command of a pending timer, or rejects its arguments. With entry.keeps_data it makes
 * such timers dormant instead, and otherwise with entry.may_drop it removes them. */
int timers_check_pending(lua_State *L);
/* Cancels the timers of the commands whose names begin with `prefix`. Charges a step per timer. */
void timers_cancel_prefixed(lua_State *L, struct slice prefix);
/* Pushes a field of ctx and returns 1, or returns 0. */
int timers_context_field(lua_State *L, const char *name);

/* ---- expiry.c ---- */
int fsm_expire(lua_State *L);
int fsm_expires(lua_State *L);
/* Call these before a key changes, or before the root is replaced. The key's own expiry ends.
 * Expiries within a table stay with that table. */
void expiry_detach(struct fsm *fsm, const struct state_table *table, struct state_key key);
void expiry_detach_root(struct fsm *fsm);
/* These two pass on the expiries within a table. Call expiry_copy_from before the table is moved or
 * copied, and expiry_copy_to with the table or its copy under the new key. expiry_copy_to
 * raises. */
void expiry_copy_from(struct fsm *fsm, const struct state_table *table);
void expiry_copy_to(lua_State *L, const struct state_table *table);
/* Moves the expiries of a list with its elements. `from` lists their old positions, from 0.
 * Raises. */
void expiry_permute(lua_State *L, const struct state_table *table, const uint32_t *from,
                    uint32_t count);
/* Does the same for a rotation of the list. */
void expiry_rotate(lua_State *L, const struct state_table *table, struct state_rotation rotation);
/* Returns true if any key within the table has an expiry, at any depth. */
bool expiry_is_within(struct fsm *fsm, const struct state_table *table);
/* Removes an expired key. A transaction must be open. Returns false if the key's value is too large
 * to be removed in the foreground. */
bool expiry_fire(struct fsm *fsm, struct slice path);

/* ---- environment.c ---- */
void fsm_open_environment(lua_State *L); /* Sets up the globals and libraries. */
/* Pushes a file of the Lua library as a function, which sees the globals as they were before the
 * app could replace them. */
void fsm_push_library(lua_State *L, const char *file);
/* Makes the globals read-only, when the app has loaded. */
void fsm_freeze_environment(lua_State *L);
/* Loads the modules that functions of the app would require later, when no module can run any more.
 * Raises. */
void fsm_require_ahead(lua_State *L);
/* Returns the entry's random number generator, for a draw. Raises while moonclave.pure is on. */
struct random *fsm_generator(lua_State *L);
#define ORIGINAL_GLOBALS "moonclave.globals" /* in the registry */

#define NOT_IN_BATCH "this port cannot run a SELECT: use HTTP or msgpack-RPC"
void app_list_functions(lua_State *L, int table, const char *kind, struct fsm_functions *functions);
/* Returns the buffer to which the caller appends one change of the entry at `index`. */
struct buffer *rows_begin_change(struct fsm *fsm, uint64_t index);
bool locks_cover_rows(const struct fsm *fsm, struct slice name);
void fsm_begin_entry(struct fsm *fsm, const struct machine_entry *entry);
int fsm_check_arguments(lua_State *L);
void fsm_open_context(lua_State *L);
uint64_t timers_first(const struct fsm *fsm, struct slice *key);
uint64_t expiry_first(const struct fsm *fsm, struct slice *path);
bool timers_take(struct fsm *fsm, struct slice key, uint64_t now_ms, struct machine_timer *timer);
void timers_settle(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                   const struct reply *reply);

#endif
