/*
 * The read record. After a restart, or with a copy from another node, the file is ahead of the
 * entries that are applied, and has rows from their future. So the results of an entry's reads are
 * recorded, and are written to the file together with its changes. A replayed entry makes the same
 * reads in the same order, and gets its rows from that record. For each read, the record has 4
 * bytes of a hash, the size of the row in 4 bytes, and the row. The hash covers the bounds and all
 * earlier changes of rows, because a file that is ahead may belong to another history, which the
 * host can tell only when the state has reached it (node/tables/control/rows_file/events.c).
 *
 * The hash omits the changes and the end of the range if the previous read of the call has covered
 * the same ones. Entries that read the same rows therefore have long runs of the same bytes in
 * their records, which the store keeps only once (node/tables/writing/records.c).
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_RECORD_H
#define MOONCLAVE_REPLICATED_ROWS_RECORD_H

#include "replicated/rows/overlay.h"

/* The rows that the entry at `index` has read. */
struct read_record {
    uint64_t index;
    struct buffer bytes;
    size_t kept_size; /* The bytes from this offset on belong to the running call. */
    size_t hashed;    /* `history` covers the overlay's changes up to this offset. */
    uint64_t history;
    uint64_t last_history, last_end; /* the hashes that the previous read of the call has covered */
    bool is_replayed;                /* overlay.found has the file's record of this entry. */
};

/* Empties the record, unless it belongs to the entry at this index already. */
void record_begin(struct read_record *record, uint64_t index);
/* Works like overlay_find, and appends the result to the record. If the file is ahead, the row
 * comes from the file's record, and OVERLAY_FILE_AHEAD means that this read is missing there.
 * committed_hash is the hash of all changes of rows before the open transaction. */
enum overlay_result record_find(struct read_record *record, struct overlay *overlay,
                                const struct row_read *read, uint64_t committed_hash,
                                struct slice *row);
/* Call this when the overlay's changes were truncated to `size`. The reads stay in the record. */
void record_note_truncation(struct read_record *record, size_t size);
/* Ends a command or a deploy. An interrupted one will be repeated, so its reads are forgotten. */
void record_end_call(struct read_record *record, bool was_interrupted);

/* Returns the first reads of a record, or of the rest of one: `average_bytes` on average, and at
 * least one read. Whether a piece ends with a read depends only on that read, so two records that
 * have a run of reads in common soon split it into the same pieces. If the last of those
 * reads has a row of more than `average_bytes`, the result ends before that row, and *large_row
 * gets it as a piece of its own: it is then the same whichever read has found it. Otherwise
 * *large_row is empty. */
struct slice record_first_piece(struct slice record, size_t average_bytes, struct slice *large_row);

#endif
