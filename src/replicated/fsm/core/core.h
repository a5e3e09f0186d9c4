/* The struct that all parts of the state machine share, its errors, and its long calls.
 * src/replicated/fsm/README.md describes the order of those parts. */
#ifndef MOONCLAVE_REPLICATED_FSM_CORE_CORE_H
#define MOONCLAVE_REPLICATED_FSM_CORE_CORE_H

#include "base/random.h"
#include "replicated/fsm/fsm.h"
#include "replicated/state/state.h"
#include "replicated/vm/sandbox/sandbox.h"

/* What the running script may do. */
enum fsm_mode { FSM_IDLE, FSM_LOADING, FSM_COMMAND, FSM_QUERY };

/* Why the script runs. FSM_MIGRATION is the step of a deploy that runs the app's migrate. */
enum fsm_purpose { FSM_ORDINARY, FSM_HEALTH, FSM_IMPORT, FSM_DEPLOY, FSM_MIGRATION };

/* The arguments and the result of the function in a protected call, which gets this as a light
 * userdata. */
struct fsm_call {
    struct fsm *fsm;
    struct slice name;
    struct slice arguments;     /* one msgpack value, or empty */
    struct slice bundle;        /* For loading. */
    const struct slice *config; /* For loading; null: init is not called. */
    lua_CFunction run; /* If not null, this runs instead of the app's function of that name. */
    bool is_dry_run;   /* The command is rolled back even if it succeeds. */
    bool skips_rollback_hooks;
    bool has_locks;      /* For a query of the app: an import has locked some tables. */
    struct slice caller; /* for ctx.user and ctx.caller, as from call_split */
    struct buffer *reply;
    enum error_code code;
    struct fsm_function *function; /* the function of that name, once it is found */
};

/* The verdict of lua/moonclave/sandbox/error_kinds.lua. An expected error is a rejection too. */
enum timer_error { TIMER_UNJUDGED, TIMER_TEMPORARY, TIMER_REJECTED, TIMER_EXPECTED, TIMER_BUG };

struct fsm {
    struct budget budget; /* must be the first field, for budget_of */
    struct settings settings;
    lua_State *L;
    struct state *state;
    bool loaded;
    /* The VM that takes over when the call in the background has ended, or null. */
    struct fsm *successor;
    /* a VM without an app, in which the event loop checks arguments; null: not needed yet */
    struct fsm *checker;
    void (*log)(void *context, const char *text);
    void *log_context;

    /* Each part defines its own struct, and vm.c creates them. None is null. */
    struct fsm_app *app;             /* core/app.h */
    struct fsm_rows *rows;           /* core/transaction.h */
    struct fsm_handles *handles;     /* handles/internal.h */
    struct fsm_expiries *expiries;   /* handles/expiry.h */
    struct sql_buffers *sql;         /* sql/rows.h */
    struct fired_timer *fired;       /* features/timers.h */
    struct fsm_snapshots *snapshots; /* snapshot.c */

    /* The entry that is being applied, or was applied last. */
    struct machine_entry entry;
    struct random random;
    /* Set when a script gets a value that differs in each entry, such as the time (exec.c). */
    bool has_used_entry;
    /* The SQL tables of the previous version during a deploy, and otherwise null. */
    const struct buffer *old_tables;

    /* The running call. */
    const struct fsm_call *call; /* null outside of fsm_run */
    enum fsm_mode mode;
    enum fsm_purpose purpose;
    const struct machine_timer *timer; /* The timer whose command it is, or null. */
    struct slice caller;               /* Its ctx.user and ctx.caller. */
    bool obeys_locks;                  /* An import has locked tables that it must not use. */
    uint64_t excess_percent;           /* The argument of its ctx.exceed_limit, or 0. */
    uint64_t moved_bytes;              /* The part of state_grown that a deploy has only moved. */
    int rollback_hooks;                /* How often it has called moonclave.on_rollback. */
    struct buffer scratch;             /* A temporary buffer, which a Lua error cannot leak. */
    /* Its log lines, if it may still be interrupted. Each ends with a zero byte. */
    struct buffer logged;

    /* What the last calls have left for their callers. */
    struct buffer traceback;
    /* After BUDGET_NOT_READY: "TABLE.INDEX", or "" if an import has locked a table. */
    char missed_index[2 * ROWS_NAME_MAX + 1];
    unsigned seen; /* The fields of ctx that were read since the last query began (machine_seen). */
    enum timer_error timer_error; /* The kind of the error table that a timer has raised. */
    struct buffer bugs;           /* for machine.take_bugs */
    struct machine_peaks peaks;
    struct fsm_heaviest { /* The command that has taken the most steps for the entry at `index`. */
        uint64_t index, steps;
        struct slice name;
    } heaviest;
};

static inline struct fsm *fsm_of(lua_State *L)
{
    return (struct fsm *)budget_of(L);
}

/* Returns ctx.index: the index of the current entry, which also grows through a restore. */
static inline uint64_t fsm_index(const struct fsm *fsm)
{
    return fsm->entry.index + fsm->entry.fence_offset;
}

/* Returns true while a query runs that is not a part of a log entry. */
static inline bool fsm_has_query_limits(const struct fsm *fsm)
{
    return fsm->budget.memory_max > 0;
}

/* Returns true while a step of a deploy is running. */
static inline bool fsm_is_deploying(const struct fsm *fsm)
{
    return fsm->purpose == FSM_DEPLOY || fsm->purpose == FSM_MIGRATION;
}

/* Each element that is stored, copied or rejected costs this, in addition to its bytes. */
#define FSM_ITEM_STEPS 8

/* These two write and read 8 bytes, which memcmp orders as their numbers. */
static inline void put_big_endian(uint8_t *at, uint64_t number)
{
    put_u64(at, __builtin_bswap64(number));
}
static inline uint64_t get_big_endian(const uint8_t *at)
{
    return __builtin_bswap64(get_u64(at));
}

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
/* Appends the temporary error of a call that has ended with BUDGET_NOT_READY. */
void fsm_write_not_ready(struct fsm *fsm, struct buffer *reply);
/* Returns the code of that error, as a static string. */
const char *fsm_not_ready_code(const struct fsm *fsm);
/* Returns true if the open transaction has grown the state, which had `before` bytes, to more than
 * state_bytes_max. */
bool fsm_is_full(const struct fsm *fsm, uint64_t before);
/* Returns true if the state is larger than state_bytes_max and the running command's allowed
 * excess. */
bool fsm_exceeds_limit(const struct fsm *fsm);
int fsm_exceed_limit(lua_State *L); /* ctx.exceed_limit */
/* Writes the error for a full state, and returns `text`. Call it while the transaction is open. */
char *fsm_full_text(const struct fsm *fsm, char text[FSM_MESSAGE_MAX]);
/* Ends the command if `grown`, the bytes that it has added to the state, exceed state_bytes_max. */
void fsm_check_growth(lua_State *L, uint64_t grown);
/* Appends a message as a short msgpack string that is the same on all nodes. */
void fsm_write_portable(struct buffer *out, struct slice message);
/* Keeps a bug of background work for machine.take_bugs, unless too many are waiting. */
void fsm_note_bug(struct fsm *fsm, struct slice kind, struct slice name, struct slice message,
                  struct slice traceback);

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

#endif
