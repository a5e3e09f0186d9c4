/*
 * The fsm VM: runs an app's fsm.lua, sandboxed and deterministic, over the state tree, behind base/types/machine.h.
 */
#ifndef MOONCLAVE_SCRIPT_FSM_FSM_H
#define MOONCLAVE_SCRIPT_FSM_FSM_H

#include "base/types/machine.h"
#include "base/types/settings.h"
#include "script/sandbox/write_guards/self_test.h"

struct fsm;
struct state;

/* `log` receives the lines of the script's log(...); may be null. Settings used: command_steps_max, command_memory_max,
 * block_bytes_max. Free it with fsm_free. */
struct fsm *fsm_new(const struct settings *settings, void (*log)(void *context, const char *text), void *log_context);
void fsm_free(struct fsm *fsm);
void fsm_machine(struct fsm *fsm, struct machine *machine); /* fills the table; context is the fsm */

/* Does the app have a command, or a query, of this name? false for both before it is loaded. */
bool fsm_has_command(const struct fsm *fsm, struct slice name);
bool fsm_has_query(const struct fsm *fsm, struct slice name);
/* Both as one msgpack map {"commands": [...], "queries": [...]}, sorted. Borrowed until the next call. */
struct slice fsm_names(const struct fsm *fsm);
/* The arguments that the app declares, as {NAME: {ARGUMENT: "integer"}}; a name that is missing takes any. */
struct slice fsm_types(const struct fsm *fsm);

/* The same, and what the source in `bundle` says about them, as {"about": {"command": {NAME: its comment}, "query":
 * ...}, "arguments": {"command": {NAME: [the fields it reads]}, "query": ...}, "commands": [...], "queries": [...],
 * "types": as fsm_types}. Runs nothing. */
void fsm_about(struct fsm *fsm, struct slice bundle, struct buffer *out);
/* The app's table fsm.redis, sorted by name. Borrowed until the next call of the machine. */
#define FSM_REDIS_NAME_MAX 32 /* with the final zero */
struct fsm_redis {
    char name[FSM_REDIS_NAME_MAX];
    int64_t arity; /* words, with the name; negative: at least so many */
    bool query, blocks;
    bool dispatches; /* it runs other commands or queries that its client names, as EXEC and EVAL do */
};
const struct fsm_redis *fsm_redis_rows(const struct fsm *fsm, size_t *count);
bool fsm_dispatches(const struct fsm *fsm, struct slice name); /* has the name a row with `dispatches`? */

/* Gets what commands give to ctx.publish, when they commit. `skipped`: the state was restored from a snapshot, so
 * messages may be missing or repeated. Both are called within a call of the machine. */
struct fsm_subscriber {
    void *context;
    void (*message)(void *context, struct slice channel, struct slice message);
    void (*skipped)(void *context);
};
void fsm_subscribe(struct fsm *fsm, const struct fsm_subscriber *subscriber); /* borrowed; null: none */

/* Valid between two calls of the machine: a snapshot or an upgrade may replace it. */
const struct state *fsm_state(const struct fsm *fsm);

/* The traceback of the last call's error (load, upgrade, apply, query), a line for each frame, the innermost first.
 * Borrowed until the next call; empty if no script raised it. */
struct slice fsm_traceback(const struct fsm *fsm);

/* For tests: from the VM's nth allocation on (1: the next; 0: never) the system has no memory for it. */
void fsm_fail_allocation(struct fsm *fsm, uint64_t nth);
/* The system had no memory for the VM: every call since then answers INTERNAL. */
bool fsm_exhausted(const struct fsm *fsm);

/* Loads the app in a temporary VM and makes its first state from config: `start` does this before it opens anything.
 * SCRIPT with file, line and reason. */
enum error_code fsm_check(struct slice bundle, struct slice config, const struct settings *settings,
                          struct error *error);

#endif
