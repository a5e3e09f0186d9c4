/*
 * The changes that an entry makes to the app's SQL tables, as canonical msgpack. The machine has
 * checked them against the schema (schema.h), so a change cannot fail because of its content.
 *
 * The changes of an entry are arrays, one after the other, and take effect in that order. Each
 * begins with its kind.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_CHANGES_H
#define MOONCLAVE_REPLICATED_ROWS_CHANGES_H

#include "replicated/rows/schema.h"

/* the tables of the read records, and of the pieces that they share (node/tables/writing/records.c)
 */
#define ROWS_RECORDS "_reads"
#define ROWS_PIECES  "_read_pieces"

enum rows_change {
    /* [kind, schema]: replaces the schema. Tables and columns get the names of their
     * counterparts (rows_match_table), and are dropped if they have none, as are indexes. New
     * columns are optional or have a default, and other columns may become optional, or required
     * once they are filled. A key or a type never changes. The first change of an app is always of
     * this kind. */
    ROWS_SCHEMA = 0,
    /* [kind, table, _index, _number, value ...]: inserts a row, or replaces the row that has its
     * key. There is a value for each column, in the schema's order. `_index` is ctx.index, which
     * includes the fence offset, so it also grows across a restore. `_number` counts the rows of
     * the entry from 1, over all tables. Only a fill writes a row with the numbers that it had. */
    ROWS_PUT = 1,
    /* [kind, table, from, to, value ...]: deletes the rows whose key begins with these values,
     * which may be all of the key or none of it. Unless they are nil, `from` and `to` are the
     * lowest and the highest value of the key's next column. */
    ROWS_DELETE = 2,
    /* [kind, table, index]: deletes the rows whose `_index` is at most this, because their
     * `keep_ms` has passed. */
    ROWS_EXPIRE = 3,
    /* Like ROWS_PUT, but changes nothing if a row has that key. Only an import makes this change,
     * to bring back lost rows without replacing those that were written since. */
    ROWS_ADD = 4,
    /* [kind, ROWS_RECORDS, log index, bytes]: stores the read record of an entry, from which it can
     * be replayed when the file is ahead (record.h). Only the host makes this change,
     * and the ROWS_EXPIRE that deletes old records. */
    ROWS_RECORD = 5,
    /* [kind, table, _index, _number]: sets the position of the table's last expired row
     * (node/tables/expired.h). Only `repair salvage` makes this change. */
    ROWS_SET_EXPIRED = 6,
    ROWS_CHANGE_KINDS,
};

/* A change. Its slices are borrowed. */
struct row_change {
    enum rows_change kind;
    struct slice table; /* empty for ROWS_SCHEMA */
    /* The remaining elements, and their number. For ROWS_PUT and ROWS_ADD they are a row. */
    struct slice values;
    uint32_t count;
};

/* Reads the next change. Returns false at the end, and if the next value is not a change. */
bool change_read(struct mp_reader *changes, struct row_change *change);

/* Replaces the contents of the buffers with the bounds (keys.h) of the rows that a change of this
 * table may affect: from `low` on, and below `high`. For one row, `low` is its key. */
void change_bounds(const struct sql_table *table, const struct row_change *change,
                   struct buffer *low, struct buffer *high);

/* These append a whole change. */
void change_write_schema(struct buffer *out, struct slice schema);
void change_write_expire(struct buffer *out, struct slice table, uint64_t index);
void change_write_set_expired(struct buffer *out, struct slice table, uint64_t index,
                              uint64_t number);
void change_write_record(struct buffer *out, uint64_t index, struct slice record);
/* Begins a ROWS_PUT or a ROWS_ADD. The caller appends a row. */
void change_begin_row(struct buffer *out, enum rows_change kind, struct slice table,
                      uint32_t column_count);
/* Begins a ROWS_DELETE. The caller appends `from`, `to`, and `key_count` values of the key. */
void change_begin_delete(struct buffer *out, struct slice table, uint32_t key_count);

#endif
