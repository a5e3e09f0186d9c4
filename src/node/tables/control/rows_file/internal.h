/* What the files of the state machine share. */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_ROWS_FILE_INTERNAL_H
#define MOONCLAVE_NODE_TABLES_CONTROL_ROWS_FILE_INTERNAL_H

#include "node/tables/control/rows_file.h"

/* The arguments of rows_file_step. */
struct rows_step {
    struct rows_file *file;
    const struct rows_owner *owner;
    const struct rows_event *event;
    struct rows_effects *effects;
};

/* ---- states.c ---- */
/* Changes the state. Nothing else assigns it. */
void rows_become(struct rows_file *file, enum rows_state state);
/* Returns whether the file is open, and has the rows of all entries up to `base`. */
bool rows_are_whole(const struct rows_file *file);
void rows_emit(const struct rows_step *step, struct sql_job job);
void rows_check_invariants(const struct rows_file *file);

/* ---- writes.c ---- */
/* Appends the changes and the read record of an APPLIED event. Many changes delay the next write.
 */
void writes_append_entry(const struct rows_step *step, struct buffer *out);
/* Drops the unwritten changes. If the file has not reached `base`, the node then needs a copy. */
void writes_forget(struct rows_file *file, uint64_t base);
/* Returns true if older changes than `pending` are unwritten. */
bool writes_have_backlog(const struct rows_writes *writes);
bool writes_may_start(const struct rows_file *file, uint64_t now_us);
bool writes_are_due(const struct rows_file *file, const struct rows_owner *owner);
/* Delays the next write, unless a request or the limit on memory needs it. */
void writes_postpone(const struct rows_step *step);
/* Writes the oldest changes. Unless `copy` is 0, the file is then frozen under that number. */
void writes_start(const struct rows_step *step, uint64_t copy);
void writes_queue_if_due(const struct rows_step *step);
void writes_cut(const struct rows_step *step); /* Handles ROWS_EVENT_CUT. */
/* These two handle the report of a successful job: a write, and an append to the queue. */
void writes_on_written(const struct rows_step *step);
void writes_on_queued(const struct rows_step *step);

/* ---- freeze.c ---- */
void freeze_start(const struct rows_step *step);
void freeze_on_report(const struct rows_step *step); /* of a job that changes the file */
void freeze_thaw_if_due(const struct rows_step *step);

#endif
