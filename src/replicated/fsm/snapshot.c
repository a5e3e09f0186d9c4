/*
 * Snapshots: the state as bytes, written while commands continue. Restoring one takes a new VM,
 * loads the app's code without its init, and builds the tree from the bytes without running Lua.
 */
#include "replicated/fsm/internal.h"

#include "base/memory.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/dormant.h"
#include "replicated/fsm/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

/* Each pointer is null while there is no such work. */
struct fsm_snapshots {
    struct state_snapshot *written; /* The snapshot that is being written. */
    struct state_restore *restored; /* The snapshot that is being restored. */
    struct state_restore *staged;   /* The restore in the background. */
    uint64_t staged_bytes_max;      /* The state_bytes_max of that restore. */
    struct state *replaced;         /* An old state that is being freed piece by piece. */
};

struct fsm_snapshots *snapshots_new(void)
{
    return memory_zero(1, sizeof(struct fsm_snapshots));
}

void snapshots_cancel(struct fsm_snapshots *snapshots)
{
    state_restore_free(snapshots->restored);
    snapshots->restored = NULL;
    if (snapshots->written) state_snapshot_end(snapshots->written);
    snapshots->written = NULL;
}

void snapshots_free(struct fsm_snapshots *snapshots)
{
    assert(!snapshots->written && !snapshots->restored);
    state_restore_free(snapshots->staged);
    state_free(snapshots->replaced);
    memory_free(snapshots);
}

/* ---- writing and restoring ---- */

static uint64_t snapshot_begin(void *context)
{
    struct fsm *fsm = context;
    assert(fsm->snapshots->written == NULL);
    fsm->snapshots->written = state_snapshot_begin(fsm->state);
    return state_snapshot_hash(fsm->snapshots->written);
}

static bool snapshot_step(void *context, size_t work_max, struct buffer *out)
{
    return state_snapshot_step(((struct fsm *)context)->snapshots->written, work_max, out);
}

static uint64_t snapshot_sum(void *context)
{
    return state_snapshot_sum(((struct fsm *)context)->snapshots->written);
}

static void snapshot_end(void *context)
{
    struct fsm *fsm = context;
    state_snapshot_end(fsm->snapshots->written);
    fsm->snapshots->written = NULL;
}

/* Loads the app without limits. It did load once, and if the limits have become smaller since, the
 * restored node would stop while the others continue. */
static enum error_code load_again(struct fsm *fsm, const struct machine_entry *entry,
                                  struct slice bundle, struct error *error)
{
    const struct settings limits = fsm->settings;
    struct settings none = limits;
    none.command_steps_max = INT64_MAX / 16; /* This limit is also converted to bytes. */
    none.value_bytes_max = SIZE_MAX / 2;     /* Sizes are added to this limit. */
    fsm_set_limits(fsm, &none);
    enum error_code code = fsm_load(fsm, entry, bundle, NULL, error);
    fsm_set_limits(fsm, &limits);
    return code;
}

static enum error_code restore_begin(void *context, const struct machine_entry *entry,
                                     struct slice bundle, struct error *error)
{
    struct fsm *fsm = context;
    fsm_reset(fsm);
    enum error_code code = load_again(fsm, entry, bundle, error);
    if (code == ERROR_OK) fsm->snapshots->restored = state_restore_begin(VALUE_DEPTH_MAX);
    return code;
}

static enum error_code restore_feed(void *context, struct slice bytes, size_t *used,
                                    struct error *error)
{
    return state_restore_feed(((struct fsm *)context)->snapshots->restored, bytes, used, error);
}

static void end_restore(struct fsm *fsm, const struct machine_entry *entry)
{
    state_restore_free(fsm->snapshots->restored);
    fsm->snapshots->restored = NULL;
    fsm->entry = *entry;
    dormant_adopt(fsm, fsm);
    dormant_summarize(fsm);
}

static enum error_code restore_finish(void *context, const struct machine_entry *entry,
                                      uint64_t hash, struct error *error)
{
    struct fsm *fsm = context;
    enum error_code code = state_restore_finish(fsm->snapshots->restored, hash, fsm->state, error);
    end_restore(fsm, entry);
    return code;
}

void fsm_restore_state(struct fsm *fsm, const struct machine_entry *entry, struct state *state)
{
    assert(fsm->snapshots->restored != NULL);
    state_free(fsm->state);
    fsm->state = state;
    end_restore(fsm, entry);
}

/* ---- restoring another app and state in the background ---- */

/*
 * The new state is built beside the current one, which stays in use.
 * The code is first loaded in a temporary VM, so that stage_take cannot fail halfway: it loads the
 * same code again.
 */

#define SWEEP_KEYS 1024 /* stage_sweep frees this many keys per call, in under a millisecond. */

static enum error_code stage_begin(void *context, const struct settings *settings,
                                   const struct machine_entry *entry, struct slice bundle,
                                   struct error *error)
{
    struct fsm *fsm = context;
    struct fsm *trial = fsm_new(settings, NULL, NULL);
    assert(fsm->snapshots->staged == NULL);
    enum error_code code = fsm_load(trial, entry, bundle, NULL, error);
    if (trial->budget.exhausted) fsm->budget.exhausted = true;
    fsm_free(trial);
    if (code == ERROR_OK)
        fsm->snapshots->staged = state_restore_begin(value_depth_at(settings->level));
    fsm->snapshots->staged_bytes_max = settings->state_bytes_max;
    return code;
}

static enum error_code check_size(const struct state_restore *restore, uint64_t bytes_max,
                                  struct error *error)
{
    if (bytes_max == 0 || state_restore_bytes(restore) <= bytes_max) return ERROR_OK;
    return error_set(
        error, ERROR_STATE_FULL,
        "its state takes more than state_bytes_max allows (%" PRIu64
        " bytes): raise the limit first, with `moonclave config set state_bytes_max=...`",
        bytes_max);
}

/* Rejects a state that is too large while it is still arriving, before it has taken all that
 * memory. */
static enum error_code stage_feed(void *context, struct slice bytes, size_t *used,
                                  struct error *error)
{
    struct fsm *fsm = context;
    enum error_code code = state_restore_feed(fsm->snapshots->staged, bytes, used, error);
    return code == ERROR_OK
               ? check_size(fsm->snapshots->staged, fsm->snapshots->staged_bytes_max, error)
               : code;
}

static void stage_end(void *context)
{
    struct fsm *fsm = context;
    state_restore_free(fsm->snapshots->staged);
    fsm->snapshots->staged = NULL;
}

static enum error_code stage_take(void *context, const struct settings *settings,
                                  const struct machine_entry *entry, struct slice bundle,
                                  const struct machine_entry *last, uint64_t hash,
                                  struct error *error)
{
    struct fsm *fsm = context;
    struct fsm_snapshots *snapshots = fsm->snapshots;
    struct state *next = state_new();
    /* the limit may have changed */
    enum error_code code = check_size(snapshots->staged, settings->state_bytes_max, error);
    if (code == ERROR_OK) code = state_restore_finish(snapshots->staged, hash, next, error);
    if (code != ERROR_OK) {
        state_free(next);
        return code;
    }

    /* stage_sweep frees the old state in slices, because freeing millions of items takes longer
     * than a leader may be silent. */
    stage_end(fsm);
    state_free(snapshots->replaced);
    snapshots->replaced = fsm->state;
    state_observe(snapshots->replaced, NULL);
    fsm->state = state_new();

    /* The timers of the replaced state may have read rows in this entry, and may be replayed. */
    const struct read_record record = fsm->rows->record;
    fsm->rows->record.bytes = (struct buffer){0};
    fsm_set_limits(fsm, settings); /* The new VM is made for their level. */
    fsm_reset(fsm);
    fsm->rows->record = record;

    code = load_again(fsm, entry, bundle, error);
    assert(code == ERROR_OK || code == ERROR_INTERNAL); /* The app did load in stage_begin. */

    state_free(fsm->state);
    fsm->state = next;
    fsm->entry = *last;
    dormant_adopt(fsm, fsm);
    dormant_summarize(fsm);
    rows_declare(fsm);
    return code;
}

/* Deletes the last key of the last table that has any keys. Returns false if the tree is empty. */
static bool sweep_key(struct state *state)
{
    struct state_table *table = state_root(state);
    if (state_count(table) == 0 && state_system_root(state)) table = state_system_root(state);
    for (;;) {
        struct state_cursor cursor;
        struct state_key key;
        struct state_value value;
        state_scan(&cursor, table, &(struct state_range){.reverse = true});
        /* only the root can be empty here */
        if (!state_scan_next(&cursor, &key, &value)) return false;
        if (value.type != STATE_TABLE || state_count(value.table) == 0) {
            state_put(state, table, key, state_nil());
            return true;
        }
        table = value.table;
    }
}

/* Frees a part of the replaced state. It deletes from the end, which is cheapest. */
static bool stage_sweep(void *context)
{
    struct fsm *fsm = context;
    struct fsm_snapshots *snapshots = fsm->snapshots;
    if (snapshots->replaced == NULL) return false;
    unsigned left = SWEEP_KEYS;
    state_begin(snapshots->replaced);
    while (left > 0 && sweep_key(snapshots->replaced))
        left--;
    state_commit(snapshots->replaced);
    if (left == 0) return true;
    state_free(snapshots->replaced);
    snapshots->replaced = NULL;
    return false;
}

void fsm_machine_snapshots(struct machine *machine)
{
    machine->snapshot_begin = snapshot_begin;
    machine->snapshot_step = snapshot_step;
    machine->snapshot_sum = snapshot_sum;
    machine->snapshot_end = snapshot_end;
    machine->restore_begin = restore_begin;
    machine->restore_feed = restore_feed;
    machine->restore_finish = restore_finish;
    machine->stage_begin = stage_begin;
    machine->stage_feed = stage_feed;
    machine->stage_take = stage_take;
    machine->stage_end = stage_end;
    machine->stage_sweep = stage_sweep;
}
