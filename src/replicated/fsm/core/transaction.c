/*
 * Ends a transaction, which covers the state tree and the rows of the SQL tables.
 *
 * A transaction's changes of rows are appended to those of its entry, and cut off again if it
 * fails. If it commits, they go into a hash in the system root (system_root.c). So nodes that have
 * written other rows have different states. A commit also sets the marks for keep_ms
 * (sql/tables.c).
 */
#include "replicated/fsm/core/transaction.h"

#include "base/hash.h"
#include "base/memory.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/state/readers.h"

#include <assert.h>

/* An SQL table has about this many marks, so rows expire up to keep_ms / 1000 late. */
#define MARKS_MAX   1000
#define MARK_MS_MIN 100

void fsm_end_transaction(struct fsm *fsm, bool commits)
{
    if (rows_are_pending(fsm)) rows_end(fsm, commits);
    if (commits)
        state_commit(fsm->state);
    else
        state_rollback(fsm->state);
}

uint64_t rows_hash(const struct fsm *fsm)
{
    return (uint64_t)system_root_integer(fsm, PART_ROWS_HASH);
}

struct buffer *rows_begin_change(struct fsm *fsm, uint64_t index)
{
    assert(fsm->mode != FSM_QUERY);
    if (fsm->rows->overlay.entry_index != index) fsm->rows->committed_puts = 0;
    return overlay_begin_change(&fsm->rows->overlay, index);
}

void rows_truncate(struct fsm_rows *rows, size_t size)
{
    overlay_truncate(&rows->overlay, size);
    record_note_truncation(&rows->record, size);
}

void rows_roll_back(struct fsm *fsm, size_t size, uint64_t puts)
{
    rows_truncate(fsm->rows, size);
    fsm->rows->puts = puts;
    if (!rows_are_pending(fsm)) rows_end(fsm, false);
}

void fsm_rows_free(struct fsm_rows *rows)
{
    overlay_deinit(&rows->overlay);
    buffer_deinit(&rows->record.bytes);
    memory_free(rows);
}

static void set_mark(struct fsm *fsm, const struct sql_table *table)
{
    uint64_t gap_ms =
        table->keep_ms / MARKS_MAX > MARK_MS_MIN ? table->keep_ms / MARKS_MAX : MARK_MS_MIN;
    uint64_t time_ms =
        (system_root_stored_ms(fsm, fsm->entry.time_ms) + gap_ms - 1) / gap_ms * gap_ms;
    struct state_table *marks = state_make_table(fsm->state, system_root_table(fsm, PART_MARKS),
                                                 state_key_string(table->name));
    state_put(fsm->state, marks, state_key_integer((int64_t)time_ms),
              state_integer((int64_t)fsm_index(fsm)));
}

/* Notifies the live queries that have read a key which the open transaction changes. They depend on
 * the keys that they read, and on the name of the table (sql/reads.c). */
static void notify_readers(void *state, struct slice key)
{
    state_readers_touch(state, state_system_root(state), state_key_string(key));
}

/* The hash and the marks are written after the state's size was checked, so a full state does not
 * stop rows. */
void rows_end(struct fsm *fsm, bool commits)
{
    struct fsm_rows *rows = fsm->rows;
    if (commits) {
        assert(fsm->mode == FSM_IDLE); /* No script can commit its own transaction. */
        assert(rows_are_pending(fsm));

        system_root_extend(fsm, PART_MARKS);
        uint64_t hash = rows_hash(fsm);
        const struct slice added =
            buffer_from(&rows->overlay.changes, rows->overlay.committed_size);
        hash = hash_seeded(added.data, added.size, hash);
        system_root_put(fsm, PART_ROWS_HASH, state_integer((int64_t)hash));

        if (rows->has_live_readers)
            overlay_visit_keys(&rows->overlay, &fsm->app->tables, notify_readers, fsm->state);
        overlay_commit(&rows->overlay);
        rows->committed_puts += rows->puts;
    } else {
        rows_truncate(rows, rows->overlay.committed_size);
    }

    FOR_EACH_TABLE (table, &fsm->app->tables) {
        if (commits && table->needs_mark && table->keep_ms > 0) set_mark(fsm, table);
        if (commits && table->needs_mark && fsm->settings.level >= LEVEL_1_3)
            locks_note_write(fsm, table->name);
        table->needs_mark = false;
    }

    assert(!rows_are_pending(fsm));
    rows->puts = 0;
}
