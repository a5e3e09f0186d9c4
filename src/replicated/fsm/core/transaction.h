/* What a transaction covers beside the state tree: the rows of SQL tables. */
#ifndef MOONCLAVE_REPLICATED_FSM_CORE_TRANSACTION_H
#define MOONCLAVE_REPLICATED_FSM_CORE_TRANSACTION_H

#include "replicated/fsm/core/core.h"
#include "replicated/rows/record.h"

/* The rows that entries have changed and read. */
struct fsm_rows {
    /* The number of rows put by the entry's earlier transactions, and by the open one. */
    uint64_t committed_puts, puts;
    struct overlay overlay;
    struct read_record record;
    bool has_live_readers; /* A live query has read a row. */
};

void fsm_rows_free(struct fsm_rows *rows);
/* Commits or rolls back the state and the rows. */
void fsm_end_transaction(struct fsm *fsm, bool commits);
uint64_t rows_hash(const struct fsm *fsm); /* Returns the hash of all committed changes of rows. */
/* Returns the buffer to which the caller appends one change of the entry at `index`. */
struct buffer *rows_begin_change(struct fsm *fsm, uint64_t index);
/* Returns whether the open transaction has changed an SQL table. */
static inline bool rows_are_pending(const struct fsm *fsm)
{
    return fsm->rows->overlay.changes.size > fsm->rows->overlay.committed_size;
}
/* Commits or drops the pending changes, in the open transaction. */
void rows_end(struct fsm *fsm, bool commits);
/* Undoes the changes from this offset on. */
void rows_truncate(struct fsm_rows *rows, size_t size);
/* Returns to the point of the open transaction at which the changes had `size` bytes, and
 * fsm->rows->puts was `puts`. The transaction stays open. */
void rows_roll_back(struct fsm *fsm, size_t size, uint64_t puts);

#endif
