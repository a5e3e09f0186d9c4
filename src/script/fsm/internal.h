/* What the files of the state machine share. The README of this folder lists them. */
#ifndef MOONCLAVE_SCRIPT_FSM_INTERNAL_H
#define MOONCLAVE_SCRIPT_FSM_INTERNAL_H

#include "base/random.h"
#include "script/fsm/fsm.h"
#include "script/sandbox/sandbox.h"
#include "state/state.h"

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
    uint64_t hash_before_upgrade;
    struct state *replaced; /* an old state, freed piece by piece; null: none */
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
    uint64_t timer, due_ms;       /* of the timer whose command runs; 0: none */
    struct buffer fired;          /* that timer */
    uint64_t reads;               /* of values in the state, since the last batch began */
    bool saw_time;                /* ctx.time was read since the last query began */
    struct buffer path, carried;  /* fsm_expiry.c */
    struct state_table *detached; /* the same; null: empty */
    /* References in the registry; 0: none. */
    int handle_anchors, handle_metatable, context, commands, queries, migrate, modules;
    int lua51_slots[11]; /* enum lua51_slot */
    int64_t version;     /* of the app; 0: it has none */
    void (*log)(void *context, const char *text);
    void *log_context;
};

static inline struct fsm *fsm_of(lua_State *L)
{
    return (struct fsm *)budget_of(L);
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
void fsm_set_limits(struct fsm *fsm, const struct settings *settings); /* the budget of commands from now on */
#define RECORDS_UNPACKED 64 /* for state_pack: a record that every command changes is seldom packed */
/* One command in its own transaction. `before`: as for fsm_is_full. */
enum error_code fsm_apply(struct fsm *fsm, const struct machine_entry *entry, struct slice body, uint64_t before,
                          struct buffer *reply);
enum error_code fsm_call_command(struct fsm_call *call, uint64_t before); /* the same, in the present entry */
enum error_code fsm_call_query(struct fsm_call *call);
void fsm_encode_plain(lua_State *L, int at, struct buffer *out); /* raises */
void fsm_push_context(lua_State *L);                             /* ctx, for init and migrate */
void fsm_reset(struct fsm *fsm);                                 /* a new VM and an empty state, with the same limits */
enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error);

/* ---- fsm_batch.c ---- */
enum error_code fsm_batch(struct fsm *fsm, struct slice body, bool writes, struct buffer *reply);
void fsm_take_redis(lua_State *L, int module); /* `module` is on top */
int fsm_push_denied(lua_State *L);             /* ctx.denied: returns 1, or 0 if nothing is denied */
int fsm_publish(lua_State *L);
void fsm_end_published(struct fsm *fsm, bool committed);

/* ---- fsm_snapshot.c ---- */
void fsm_machine_snapshots(struct machine *machine); /* fills its part of the table */

/* ---- fsm_upgrade.c ---- */
void fsm_machine_upgrade(struct machine *machine); /* fills its part of the table */
void fsm_upgrade_abandon(void *context);

/* ---- fsm_load.c ---- */
int fsm_load_app(lua_State *L);
void fsm_clear_names(struct fsm *fsm); /* no app: no commands, queries or types */

/* ---- fsm_arguments.c ---- */
void fsm_take_arguments(lua_State *L, int module); /* `module`: the table that fsm.lua returns */
/* Pushes one msgpack value as arguments; nothing and nil become an empty table. false: Lua cannot hold the value. */
bool fsm_push_arguments(lua_State *L, struct slice bytes, bool keep_nulls);
/* Pushes the arguments of a command or query, as its declaration wants them. Returns null, or what is wrong. */
const char *fsm_push_declared_arguments(lua_State *L, const char *name, struct slice bytes);

/* ---- fsm_failure.c ---- */
#define FSM_MESSAGE_MAX 4096 /* bytes of an error's text in a reply */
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
extern const struct sandbox_handles fsm_handle_operations;
void fsm_push_value(struct fsm *fsm, struct state_value value);
struct state_table *fsm_check_table(lua_State *L, int at); /* a handle of this command; raises */
struct state_table *fsm_table_of(lua_State *L, int at);    /* the same, but the caller notes what a live query reads */
struct state_table *fsm_check_writable(lua_State *L, int at);                /* the same, for a change; raises */
bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth); /* a value_foreign */
void fsm_make_plain(lua_State *L, int at); /* Replaces a handle by a plain copy, and leaves other values alone. */
int fsm_handle_index(lua_State *L);        /* handle, key -> value */
int fsm_handle_newindex(lua_State *L);     /* handle, key, value */
int fsm_handle_length(lua_State *L);       /* handle -> the n of 1..n */
int fsm_copy(lua_State *L);                /* copy(value) */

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

/* ---- environment.c ---- */
void fsm_open_environment(lua_State *L);   /* Sets up the globals and libraries. */
void fsm_freeze_environment(lua_State *L); /* Makes the globals read-only, when the app has loaded. */
int fsm_random(lua_State *L);              /* math.random and ctx.random */

#endif
