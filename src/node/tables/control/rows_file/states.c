/* The states of the SQL file: their legal transitions, their invariants, and what each allows. */
#include "node/tables/control/rows_file/internal.h"

#include <assert.h>

#define TO(state) (1u << ROWS_FILE_##state)
/* the states that follow from the position of an open file, before it is verified */
#define TO_OPEN (TO(BEHIND) | TO(UNVERIFIED) | TO(SUPERSEDED))

/* clang-format off */
static const struct {
    const char *name;
    bool is_open;
    unsigned next; /* the set of the states that may follow */
} states[ROWS_FILE_STATES] = {
    [ROWS_FILE_UNUSED]     = {"unused",     false, TO(CLOSED)},
    [ROWS_FILE_CLOSED]     = {"closed",     false, TO_OPEN | TO(VERIFIED) | TO(DISCARDING)},
    [ROWS_FILE_BEHIND]     = {"behind",     true,  TO_OPEN | TO(CLOSED) | TO(WRONG)},
    [ROWS_FILE_UNVERIFIED] = {"unverified", true,  TO_OPEN | TO(CLOSED) | TO(WRONG) | TO(VERIFIED)},
    [ROWS_FILE_VERIFIED]   = {"verified",   true,  TO_OPEN | TO(CLOSED) | TO(WRONG)},
    [ROWS_FILE_SUPERSEDED] = {"superseded", true,  TO_OPEN | TO(CLOSED) | TO(WRONG)},
    [ROWS_FILE_WRONG]      = {"wrong",      true,  TO(DISCARDING)},
    [ROWS_FILE_DISCARDING] = {"discarding", false, TO_OPEN | TO(WRONG)},
};
/* clang-format on */

void rows_become(struct rows_file *file, enum rows_state state)
{
    assert(state == file->state || (states[file->state].next & 1u << state) != 0);
    file->state = state;
}

void rows_emit(const struct rows_step *step, struct sql_job job)
{
    struct rows_effects *effects = step->effects;
    if (sql_changes_file(job.kind)) {
        assert(!step->file->busy);
        assert(rows_file_is_open(step->file) == (job.kind == SQL_WRITE));
        step->file->busy = true;
    }
    assert(effects->job_count < ROWS_JOBS_MAX);
    effects->jobs[effects->job_count++] = job;
}

void rows_check_invariants(const struct rows_file *file)
{
    if (rows_file_is_wrong(file)) {
        assert(file->synced == 0); /* No snapshot may rely on its rows. */
    } else if (rows_file_is_open(file)) {
        const bool is_superseded = file->state == ROWS_FILE_SUPERSEDED;
        assert(is_superseded == file->restore.is_pending);
        assert(is_superseded || rows_are_whole(file) == (file->position.index >= file->base));
    }
    assert(file->synced <= file->position.index);
    assert(file->writes.pending.size == 0 || file->writes.first != 0);
    assert(file->writes.queuing_bytes <= file->writes.pending.size);
    assert(file->frozen.size == 0 || file->frozen.copy != 0);
}

const char *rows_state_name(enum rows_state state)
{
    return states[state].name;
}

bool rows_file_is_open(const struct rows_file *file)
{
    return states[file->state].is_open;
}

bool rows_file_is_wrong(const struct rows_file *file)
{
    return file->state == ROWS_FILE_WRONG || file->state == ROWS_FILE_DISCARDING;
}

bool rows_are_whole(const struct rows_file *file)
{
    return file->state == ROWS_FILE_UNVERIFIED || file->state == ROWS_FILE_VERIFIED;
}

/* The entry after a file's position waits until that file is verified. */
bool rows_file_is_usable(const struct rows_file *file, uint64_t applied)
{
    return file->state == ROWS_FILE_VERIFIED ||
           (file->state == ROWS_FILE_UNVERIFIED && applied < file->position.index);
}

bool rows_file_is_readable(const struct rows_file *file, const struct rows_owner *owner)
{
    return file->state == ROWS_FILE_VERIFIED && !owner->is_loading && owner->is_trusted;
}
