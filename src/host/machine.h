/*
 * The replicated machine as the host sees it: a table of functions. `script` provides one that runs
 * fsm.lua; the simulator may use its own in C. Calls are synchronous, and only one runs at a time;
 * slices are borrowed for the call; replies are appended to the buffer given.
 *
 * All results must depend only on the calls made so far: the same calls give the same bytes on
 * every node.
 */
#ifndef MOONCLAVE_HOST_MACHINE_H
#define MOONCLAVE_HOST_MACHINE_H

#include "base/buffer.h"
#include "base/error.h"
#include "host/settings.h"
#include "host/sql/select.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

/* The stamps of the entry being applied. */
struct machine_entry {
    uint64_t index;
    uint64_t term;
    uint64_t fence_offset; /* the app sees index and term plus this (host/backup/offsets.h) */
    /* the replicated time, not less than the previous entry's, except after `rewind` */
    uint64_t time_ms;
    uint64_t seed;    /* for ctx.random() and math.random */
    uint64_t session; /* 0: none */
    uint64_t sequence;
    /* disk space is short: what makes the state larger is rejected with STATE_FULL */
    bool no_growth;
    /* for upgrade: the operator allows the new version to drop rows or columns of SQL tables */
    bool may_drop;
};

/* The version numbers in the app's code; 0: none. */
struct machine_versions {
    int64_t from, to;
};

/* A request that runs many calls ends when its reply has reached this size. So a reply is at most
 * so much larger than block_bytes_max. Changing it changes the outcome of entries. */
#define MACHINE_REPLY_EXTRA_BYTES 1048576

enum machine_seen { MACHINE_TIME = 1, MACHINE_USER = 2 };
#define MACHINE_NEVER UINT64_MAX

/* A timer that has fired, or a key or rows that have expired. The slices are borrowed until the
 * next one fires. */
struct machine_timer {
    uint64_t id; /* 0: a key has expired, or rows of the SQL table that `command` names */
    uint64_t due_ms;
    struct slice command, body; /* the name, and [name, argument] */
};

struct machine_pending {
    uint64_t timers, expiries;
};

/* The most that one successful command or query has used of each budget. */
struct machine_peaks {
    uint64_t steps;                     /* of a command */
    uint64_t query_steps, memory_bytes; /* of a query */
    uint64_t result_bytes;
};

/* How long a call may run. All zero: until its end. */
struct machine_run_limits {
    uint64_t steps_max;           /* in the foreground: about so many VM instructions */
    uint64_t us_max;              /* and about so much time, unless this is 0 */
    const atomic_bool *interrupt; /* in the background: until another thread sets this */
};

struct state;

struct machine {
    void *context;

    /* Sets the settings from now on: called before load or restore_begin, and then between any two
     * entries. The replicated settings are the cluster's, from the log: results may depend on these
     * only. May be null. */
    void (*configure)(void *context, const struct settings *settings);

    /* Sets how long load, apply, upgrade, query and fire may run from now on. May be null: they are
     * always short.
     *
     * A call that exceeds either limit returns TIMEOUT, which is never a result. A query may then
     * be repeated at any time. Any other call must be repeated next, in the background, with the
     * same arguments and the reply as it was left. Its result is then exactly that of a single
     * call.
     *
     * A call in the background may run on another thread. What it changes for the machine's owner,
     * such as the names of the app's commands, takes effect with the next call of this function. A
     * call that is interrupted returns TIMEOUT, too. An interrupted apply or fire may be done in
     * part, so that only restore_begin may follow. */
    void (*set_run_limits)(void *context, struct machine_run_limits limits);

    /* Loads the app's code from a bundle (script/bundle.h) and creates the first state with its
     * init(config); config is one msgpack value. OK, or SCRIPT with the reason: nothing is loaded,
     * and load may be called again. */
    enum error_code (*load)(void *context, const struct machine_entry *entry, struct slice bundle,
                            struct slice config, struct error *error);

    /* Applies one command: body is as in `struct request`. OK: reply holds the result, one msgpack
     * value. Otherwise the state is unchanged and reply holds an error body (protocol/request.h):
     * REJECTED with the app's own error, COMMAND_FAILED, NO_SUCH_COMMAND, BAD_REQUEST; STATE_FULL
     * if the state would exceed state_bytes_max.
     *
     * INTERNAL, from this function as from load and query, is never a result: only this node has
     * run out of memory. The machine cannot be used any more, and the node must stop. */
    enum error_code (*apply)(void *context, const struct machine_entry *entry, struct slice body,
                             struct buffer *reply);

    /* Upgrades the loaded app to other code: loads `bundle` without its init, and lets its migrate
     * convert the state. OK, with both versions: the new code and state are in force. SCRIPT, with
     * the reason: it does not load, cannot follow, or its migrate has failed, and everything is as
     * before. INTERNAL as above. */
    enum error_code (*upgrade)(void *context, const struct machine_entry *entry,
                               struct slice bundle, struct machine_versions *versions,
                               struct error *error);

    /* Answers one query on the present state; never changes it. Replies like apply. */
    enum error_code (*query)(void *context, struct slice body, struct buffer *reply);
    /* The app's SELECTs, which the host runs (host/sql/selects.c). These two run no script, and may
     * be called while a call runs in the background. Both are null if the machine has no tables.
     *
     * find_select returns whether a query is a SELECT. If its arguments are declared, `query`
     * checks them, and replies with them in their declared form. count_select adds to the
     * statistics of that query: a call if `outcome` is null, and otherwise its time and error. */
    bool (*find_select)(void *context, struct slice body, struct select_query *select);
    void (*count_select)(void *context, struct slice name, const struct select_outcome *outcome);

    /* Timers and expiries, which are part of the state. A machine without them leaves all these
     * functions null.
     *
     * advance sets the time that queries see, and returns the time at which the first one is due,
     * or MACHINE_NEVER. fire runs the first one, before `entry` is applied, and replies like apply.
     * With `skip`, a timer's command fails without running. saw: did the last query read this field
     * of ctx? */
    uint64_t (*advance)(void *context, uint64_t time_ms);
    enum error_code (*fire)(void *context, const struct machine_entry *entry, bool skip,
                            struct machine_timer *timer, struct buffer *reply);
    /* The time goes back by `back_ms`. The times of all timers and expiries go back by as much. */
    void (*rewind)(void *context, uint64_t back_ms);
    bool (*saw)(void *context, enum machine_seen field);
    struct machine_pending (*pending)(void *context);

    /* Returns the changes of SQL tables (host/sql/rows.h) that the entry at `index` and its
     * timers have made. Call it once that entry is applied, whatever its type and its result: only
     * the latest entry's changes are kept, and a restore has none. The state's hash covers all
     * changes so far. The result is borrowed until the machine next changes. Null if the machine
     * has no tables. */
    struct slice (*changes)(void *context, uint64_t index);

    /* A hash of the whole state, updated with every change: cheap. */
    uint64_t (*hash)(void *context);

    /* Appends the canonical encoding of the state without its timers: for tests. */
    void (*encode)(void *context, struct buffer *out);

    /* A snapshot: the bytes of the whole state as it is, written in steps between other calls, even
     * if these change the state. One at a time. begin returns the hash of what will be written.
     * step appends about work_max bytes, and returns whether there is more. end is called once,
     * complete or not. */
    uint64_t (*snapshot_begin)(void *context);
    bool (*snapshot_step)(void *context, size_t work_max, struct buffer *out);
    void (*snapshot_end)(void *context);
    /* After the last step: the hash computed from what was written. It differs from begin's if
     * memory was damaged. May be null. */
    uint64_t (*snapshot_sum)(void *context);

    /* Restores a snapshot, whether an app is loaded or not. begin drops app and state and loads the
     * app's code without its init; `entry` is as in load. SCRIPT, with the reason: it does not
     * load. Present limits do not apply, because the code did load once, with the settings of that
     * time. feed takes the state's bytes in pieces of any size, and sets *used to how many of them
     * belong to it. finish makes it the state; `entry` was the last one applied to it. CORRUPT: not
     * what snapshot_step wrote, or of another hash; INTERNAL as above. */
    enum error_code (*restore_begin)(void *context, const struct machine_entry *entry,
                                     struct slice bundle, struct error *error);
    enum error_code (*restore_feed)(void *context, struct slice bytes, size_t *used,
                                    struct error *error);
    enum error_code (*restore_finish)(void *context, const struct machine_entry *entry,
                                      uint64_t hash, struct error *error);

    /* Stages an app and a state from a snapshot beside the current ones, to replace them at one
     * index or never. One at a time; everything else continues meanwhile. begin checks that the
     * code loads under `settings` (SCRIPT, with the reason: nothing was begun); `entry` and
     * `bundle` are as in restore_begin. feed is like restore_feed. take makes them the current app
     * and state; it is given the same arguments again, and `last`, the entry applied last. From
     * feed and take: STATE_FULL: the state is larger than `settings` allow; CORRUPT: not what
     * snapshot_step wrote, or of another hash. Then everything is as before. INTERNAL as above.
     * Always call end, after an error or when done: it drops what was not taken, and is harmless if
     * there is nothing. */
    enum error_code (*stage_begin)(void *context, const struct settings *settings,
                                   const struct machine_entry *entry, struct slice bundle,
                                   struct error *error);
    enum error_code (*stage_feed)(void *context, struct slice bytes, size_t *used,
                                  struct error *error);
    enum error_code (*stage_take)(void *context, const struct settings *settings,
                                  const struct machine_entry *entry, struct slice bundle,
                                  const struct machine_entry *last, uint64_t hash,
                                  struct error *error);
    void (*stage_end)(void *context);
    /* The replaced app and state may be large: each call frees a part. true: there is more. May be
     * null. */
    bool (*stage_sweep)(void *context);

    /* The state's memory, as state_bytes_max counts it; it depends on the content alone. May be
     * null: unknown. */
    uint64_t (*bytes)(void *context);

    /* Returns the peaks since the last call, for monitoring only: they may differ between nodes.
     * May be null. */
    struct machine_peaks (*take_peaks)(void *context);
    /* Returns the name of the command that has taken the most steps for the latest entry, which is
     * at `index`: its own, one of its batch, or a timer's. Empty: none has run. Borrowed until the
     * next call. May be null. */
    struct slice (*heaviest)(void *context, uint64_t index);

    /* The present tree, if queries record what they read in it (state/readers.h). May be null: live
     * queries then run again after every entry. */
    const struct state *(*state)(void *context);
};

#endif
