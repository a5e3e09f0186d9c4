/*
 * Shared by the files of the fsm VM:
 *
 *   fsm.c            the machine: load, apply, query
 *   fsm_load.c       loading an app
 *   fsm_snapshot.c   snapshots of the state, and restoring them
 *   fsm_about.c      what the source says about commands and queries
 *   fsm_arguments.c  the arguments that an app declares; checks the arguments of a call
 *   fsm_batch.c      for the Redis door: many calls in one, fsm.redis, ctx.publish
 *   fsm_upgrade.c    upgrades: another version of the app on the same state
 *   fsm_failure.c    error replies; the limit of the state's size
 *   fsm_handles.c    the Lua values that stand for tables of the state
 *   fsm_state.c      reading, writing and walking those tables
 *   fsm_assign.c     Lua values into the tree
 *   fsm_links.c      one table in several places of the state
 *   fsm_extent.c     the size of a value before it is made in Lua: arguments, and copy(t)
 *   fsm_timers.c     timers, and the queue of what is due
 *   fsm_expiry.c     keys that expire
 *   sandbox.c        the globals and libraries of a state machine; hints for what is missing
 *   sandbox_base.c   pairs, next, type, tostring, pcall, load, require ...
 *   sandbox_table.c  `#` and the table library, over Lua tables and state tables alike
 *   strings.c        the string library; pattern.c its matcher
 *   bytecode.c       repairs and guards in compiled code
 *   frozen.c         no changes to what the app made while it loaded
 *   metatables.c     setmetatable, and later changes to a metatable
 *   budget.c         steps, memory and stack
 *   census.c         what a command holds, counted by its values
 *   lua51*.c         scripts of clients, in Lua 5.1
 *
 * Every userdata that a script can hold is a handle. A Lua table can be a handle too, so a function that reads or
 * writes a script's table without metamethods must ask fsm_is_handle first.
 */
#ifndef MOONCLAVE_SCRIPT_FSM_INTERNAL_H
#define MOONCLAVE_SCRIPT_FSM_INTERNAL_H

#include "base/random.h"
#include "script/sandbox/budget.h"
#include "script/fsm/fsm.h"
#include "state/state.h"

#include <lua.h>

enum fsm_mode { FSM_IDLE, FSM_LOADING, FSM_COMMAND, FSM_QUERY };

/* What the running command knows about a table of the state. It holds a reference to the table. A pointer to this
 * struct is valid until the next handle is made. */
struct fsm_handle {
    struct state_table *table;
    struct state_table *target; /* If not null, `table` is the placeholder of a link to this table. */
    bool has_links;             /* The table may have links in it, at any depth. */
    bool is_adopted;            /* Its Lua value is a Lua table, not a userdata. */
    bool was_measured;          /* The script has asked for its length. */
};

struct fsm {
    struct budget budget; /* first: budget_of */
    struct settings settings;
    lua_State *L;
    struct state *state;
    struct state_snapshot *snapshot; /* being written; null: none */
    struct state_restore *restore;   /* being read; null: none */
    struct state_restore *stage;     /* the same for a restore in the background */
    uint64_t stage_bytes_max;        /* its state_bytes_max */
    struct fsm_upgrade *upgrade;     /* under way; null: none */
    struct state *replaced;          /* an old state, freed piece by piece; null: none */
    enum fsm_mode mode;
    bool loaded;
    struct machine_entry entry; /* being applied, or applied last */
    struct random random;
    struct slice bundle;            /* while loading */
    struct buffer scratch;          /* for one call: here errors cannot leak it */
    struct buffer traceback;        /* of the last error */
    struct buffer names;            /* for fsm_names */
    size_t commands_at, queries_at; /* where its two lists begin */
    struct buffer types;            /* for fsm_types */
    struct buffer redis;            /* for fsm_redis_rows */
    struct buffer published;        /* by the command that runs: channels and messages, as msgpack */
    const struct fsm_subscriber *subscriber;
    struct slice denied; /* of the call that runs: see struct fsm_call */
    struct fsm_handle *handles;
    uint32_t handle_count;
    size_t handle_capacity;
    uint64_t timer, due_ms;      /* of the timer whose command runs; 0: none */
    struct buffer fired;         /* that timer */
    uint64_t reads;              /* of values in the state, since the last batch began */
    bool saw_time;               /* ctx.time was read since the last query began */
    struct buffer path, carried; /* fsm_expiry.c */
    struct state_table *aside;   /* the same; null: empty */
    /* References in the registry; 0: none. */
    int handle_anchors, handle_metatable, context, commands, queries, arguments, migrate, modules;
    int lua51_slots[11]; /* enum lua51_slot */
    int64_t version;     /* of the app; 0: it has none */
    void (*log)(void *context, const char *text);
    void *log_context;
};

static inline struct fsm *fsm_of(lua_State *L)
{
    return *(struct fsm **)lua_getextraspace(L);
}

/* The arguments and the result of the function in a protected call, which gets this as a light userdata. */
struct fsm_call {
    struct fsm *fsm;
    struct slice name;
    struct slice arguments;     /* one msgpack value, or empty */
    const struct slice *config; /* of a load; null: do not call init, the state comes from elsewhere */
    bool has_database;          /* in a batch: the function gets it as a fourth parameter */
    int64_t database;
    struct slice denied; /* for ctx.denied: one msgpack value, or empty */
    struct buffer *reply;
    enum error_code code;
};

/* ---- fsm.c ---- */
/* Makes a protected call. COMMAND_FAILED, and INTERNAL when the system has no memory, leave the error on top of the Lua
 * stack, for fsm_failure_text. Otherwise returns call->code. */
enum error_code fsm_run(struct fsm *fsm, lua_CFunction function, struct fsm_call *call, enum fsm_mode mode);
enum error_code fsm_run_ended(struct fsm *fsm, int status);            /* the second part of fsm_run, after the call */
struct fsm *fsm_new_like(const struct fsm *fsm);                       /* a new one with the same log and limits */
void fsm_set_limits(struct fsm *fsm, const struct settings *settings); /* the budget of commands from now on */
#define RECORDS_UNPACKED 64 /* for state_pack: a record that every command changes is seldom packed */
/* One command in its own transaction. `before`: as for fsm_is_full. */
enum error_code fsm_apply(struct fsm *fsm, const struct machine_entry *entry, struct slice body, uint64_t before,
                          struct buffer *reply);
enum error_code fsm_call_command(struct fsm_call *call, uint64_t before); /* the same, in the present entry */
enum error_code fsm_call_query(struct fsm_call *call);
void fsm_encode_plain(lua_State *L, int at, struct buffer *out); /* raises */
void fsm_push_context(lua_State *L);                             /* ctx, for init and migrate */
bool fsm_push_arguments(lua_State *L, struct slice bytes);
void fsm_reset(struct fsm *fsm); /* a new VM and an empty state, with the same limits */
enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error);

/* ---- fsm_batch.c ---- */
enum error_code fsm_batch(struct fsm *fsm, struct slice body, bool writes, struct buffer *reply);
void fsm_take_redis(lua_State *L, int module); /* `module` is on top */
int fsm_push_denied(lua_State *L);             /* ctx.denied: returns 1, or 0 if nothing is denied */
int fsm_publish(lua_State *L);
void fsm_end_published(struct fsm *fsm, bool committed);

/* ---- fsm_snapshot.c ---- */
enum error_code fsm_restore_begin(void *context, const struct machine_entry *entry, struct slice bundle,
                                  struct error *error);
void fsm_machine_snapshots(struct machine *machine); /* fills its part of the table */
void fsm_restore_abandon(struct fsm *fsm);

/* ---- fsm_upgrade.c ---- */
void fsm_machine_upgrade(struct machine *machine); /* fills its part of the table */
void fsm_upgrade_abandon(void *context);
uint64_t fsm_upgrade_hash(const struct fsm *fsm); /* the state's hash before the upgrade that is under way */

/* ---- fsm_load.c ---- */
int fsm_load_app(lua_State *L);
void fsm_clear_names(struct fsm *fsm); /* no app: no commands, queries or types */

/* ---- fsm_arguments.c ---- */
#define FSM_NO_ARGUMENTS "the arguments are nested too deep, or a key is no string or integer"
void fsm_take_arguments(lua_State *L, int module); /* `module`: the table that fsm.lua returns */
/* Pushes the arguments for the command or query named at `name`. Returns null; or what is wrong, on the stack. */
const char *fsm_push_declared_arguments(lua_State *L, int name, struct slice bytes);

/* ---- fsm_failure.c ---- */
#define FSM_MESSAGE_MAX 4096                   /* bytes of an error's text in a reply */
int fsm_raise(lua_State *L, const char *text); /* an error at the innermost line of Lua */
int fsm_trace(lua_State *L); /* the message handler: writes the traceback, returns the error unchanged */
/* The text of the error on top of the Lua stack. */
const char *fsm_failure_text(struct fsm *fsm, char text[FSM_MESSAGE_MAX]);
void fsm_write_failure(struct fsm *fsm, struct buffer *reply);
/* Has the open transaction grown the state, which had `before` bytes, to more than state_bytes_max? */
bool fsm_is_full(const struct fsm *fsm, uint64_t before);
/* The error for this, with the sizes and what to do. Call it while the transaction is open. Returns `text`. */
const char *fsm_full_text(const struct fsm *fsm, char text[FSM_MESSAGE_MAX]);
/* The most that a transaction may add before it ends, as state_grown counts it. */
uint64_t fsm_growth_max(const struct fsm *fsm);
void fsm_check_growth(lua_State *L, uint64_t grown); /* ends the command if it has added more */

/* ---- fsm_handles.c ---- */
void fsm_handles_open(struct fsm *fsm);
bool fsm_is_handle(lua_State *L, int at);
struct fsm_handle *fsm_check_handle(lua_State *L, int at); /* Raises if the value is not a handle. */
/* Returns null if the table has no handle in this command. */
struct fsm_handle *fsm_handle_of(const struct fsm *fsm, const struct state_table *table);
/* Returns the target if the table is the placeholder of a link, and otherwise the table itself. */
struct state_table *fsm_follow_link(const struct fsm *fsm, struct state_table *table);
struct fsm_handle *fsm_add_handle(struct fsm *fsm, struct state_table *table); /* The table must not have one yet. */
void fsm_push_table(struct fsm *fsm, struct state_table *table);
/* Makes the Lua table at `at`, and every table within it, the handle of its copy. `copy` is what fsm_build has made of
 * it, after it was put into the state. Where a table is a handle already, its copy becomes a link. */
void fsm_adopt(lua_State *L, int at, struct state_table *copy);
void fsm_end_handles(struct fsm *fsm); /* Ends all handles, after a command or query. */

/* ---- fsm_links.c ---- */
/* Makes a table that was just put into the state, and has no handle, a link to a table that has one. */
void fsm_add_link(struct fsm *fsm, struct state_table *placeholder, struct state_table *target);
/* Replaces all links in the state by tables, when the script has returned. Raises if a table is within itself. */
void fsm_resolve_links(lua_State *L);
/* Makes the Lua table or handle at `at` the whole state. Raises. Call fsm_resolve_links afterwards. */
void fsm_replace_root(lua_State *L, int at);

/* ---- fsm_state.c ---- */
void fsm_push_value(struct fsm *fsm, struct state_value value);
struct state_table *fsm_check_table(lua_State *L, int at); /* a handle of this command; raises */
struct state_table *fsm_table_of(lua_State *L, int at);    /* the same, but the caller notes what a live query reads */
struct state_table *fsm_check_writable(lua_State *L, int at);                /* the same, for a change; raises */
bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth); /* a value_foreign */
void fsm_make_plain(lua_State *L, int at);    /* Replaces a handle by a plain copy, and leaves other values alone. */
lua_Integer fsm_length(lua_State *L, int at); /* Returns the n of a handle's keys 1..n. */
int fsm_handle_index(lua_State *L);           /* handle, key -> value */
int fsm_handle_newindex(lua_State *L);        /* handle, key, value */
int fsm_handle_length(lua_State *L);          /* handle -> the n of 1..n */
int fsm_state_pairs(lua_State *L);            /* pairs of a handle at 1 */
int fsm_state_next(lua_State *L);             /* next of a handle at 1 */
int fsm_copy(lua_State *L);                   /* copy(value) */

/* ---- fsm_assign.c ---- */
/* table[key] = the Lua value at `at`; raises if the value is not plain data. */
void fsm_assign(lua_State *L, struct state_table *table, struct state_key key, int at);
void fsm_charge_written(lua_State *L, uint64_t before); /* for the work since state_written was `before`; raises */
void fsm_delete(lua_State *L, struct state_table *table, struct state_key key);
/* Copies the table at `at` to one that is not in the tree yet, for a place at `depth`; raises. A handle is not copied:
 * it yields an empty table, which fsm_adopt turns into a link. */
struct state_table *fsm_build(lua_State *L, int at, unsigned depth);

/* ---- fsm_extent.c: each ends the command if the value would take more than its memory limit ---- */
void fsm_check_unpacked(lua_State *L, struct slice bytes); /* of one msgpack value */
void fsm_check_copy(lua_State *L, int at); /* of a copy of the value; also raises if that is nested too deep */
#define FSM_ITEM_STEPS 8 /* for each element of a value that is stored or refused, in addition to its bytes */
/* Charges for the walks over a value that is refused; `at` is an absolute index. If too few steps are left, the caller
 * can still raise its own error, but a script that catches the error ends at its next instruction. */
void fsm_charge_refused(lua_State *L, int at);

/* ---- fsm_timers.c ---- */
enum timers_part { PART_QUEUE = 1, PART_TIMERS, PART_EXPIRIES, PART_LAST_ID };
void fsm_machine_timers(struct machine *machine);                              /* fills its part of the table */
void timers_prepare(struct fsm *fsm);                                          /* makes the annex, if there is none */
struct state_table *timers_part(const struct fsm *fsm, enum timers_part part); /* null: there is no annex */
uint64_t timers_check_ms(lua_State *L, int at);                                /* rounded up, and at least 0; raises */
int timers_context_field(lua_State *L, const char *name);   /* pushes it and returns 1, or returns 0 */
static inline void put_sorted(uint8_t *at, uint64_t number) /* big-endian */
{
    put_u64(at, __builtin_bswap64(number));
}

/* ---- fsm_expiry.c ---- */
int fsm_expire(lua_State *L);
int fsm_expires(lua_State *L);
/* These two end expiries before a key changes, or the root is replaced. Those within a table stay with that table. */
void expiry_detach(struct fsm *fsm, const struct state_table *table, struct state_key key);
void expiry_detach_root(struct fsm *fsm);
/* These two pass on the expiries within a table. Call expiry_copy_from before the table is moved or copied, and
 * expiry_copy_to with the table or its copy at the new place. expiry_copy_to raises. */
void expiry_copy_from(struct fsm *fsm, const struct state_table *table);
void expiry_copy_to(lua_State *L, const struct state_table *table);
void expiry_permute(lua_State *L, const struct state_table *table, const uint32_t *from, uint32_t count); /* raises */
void expiry_fire(struct fsm *fsm, struct slice path); /* removes the key, in a transaction */

/* ---- sandbox*.c ---- */
void sandbox_open(struct fsm *fsm);   /* sets up the globals and libraries */
void sandbox_freeze(struct fsm *fsm); /* after load: makes the globals read-only */
/* Compiles and calls a file; pushes one result, returns 1. Raises. */
int sandbox_run_file(lua_State *L, const char *path, struct slice source);
/* require(name) for modules of the bundle. `modules` refers to the table of modules that have run, in the registry.
 * why_not: new modules cannot run now, and why; null: they can. */
int sandbox_require(lua_State *L, struct slice bundle, int modules, const char *why_not);
bool sandbox_in_module(lua_State *L); /* is a module of the app being loaded? */
/* These add functions to the table on top: */
void sandbox_base_functions(lua_State *L);
void sandbox_raw_functions(lua_State *L);
void sandbox_table_functions(lua_State *L);
void sandbox_string_functions(lua_State *L);
/* Lua's own functions that work for long, with a charge. */
void sandbox_charged_functions(lua_State *L, const char *library);
/* For string.byte(s, i, j) and its like: raises if the bytes from i to j are more than `most`. */
void sandbox_check_slice(lua_State *L, lua_Integer most);
/* Lua's own functions of these names. `over`: wraps each, as its upvalue; null: does not. */
void sandbox_keep(lua_State *L, const char *library, const char *const *names, lua_CFunction over);

/* Marks the metatable on top: its table shows another table, and rawget and rawset go through it too. */
void sandbox_seal(lua_State *L);
bool sandbox_sealed(lua_State *L, int at);           /* has the table at `at` such a metatable? */
lua_Integer sandbox_push_keys(lua_State *L, int at); /* a sorted list, for a Lua table; returns its length */
/* Returns the length of the Lua table at `at`, an absolute index, without __len: a border that depends only on the
 * table's contents. Charges steps, and so may raise. */
lua_Integer sandbox_border(lua_State *L, int at);
/* Pushes an empty table with exactly the capacity for the keys of the Lua table at `at`, an absolute index. */
void sandbox_push_table_like(lua_State *L, int at);
void sandbox_compact(lua_State *L); /* Pushes a copy without empty slots of the Lua table on top. */
/* Call it when nil is assigned into the value at `at`: counts the slot that a Lua table may keep. */
void sandbox_count_empty_slot(lua_State *L, int at);
void sandbox_open_length(lua_State *L); /* Makes `#` work in compiled code. Call it after budget_open. */
int sandbox_length_event(lua_State *L); /* what that code calls (bytecode.c) */
int sandbox_next(lua_State *L);
int sandbox_tostring(lua_State *L);
int sandbox_log_text(lua_State *L); /* tostring, with a charge for the bytes that log(...) joins */
int sandbox_random(lua_State *L);

#endif
