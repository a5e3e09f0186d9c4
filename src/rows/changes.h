/*
 * The app's SQL tables, as the state machine describes them: their schema, and the changes that an
 * entry makes. Both are canonical msgpack. The machine has checked all of it, so a change cannot
 * fail because of its content.
 *
 * The schema is a map of the tables by name:
 *
 *   {TABLE: {"columns": [{"default"?, "name", "optional", "type"} ...],
 *            "indexes": [[COLUMN ...] ...], "keep_ms"?, "key": [COLUMN ...]}}
 *
 * Names are a lower-case letter followed by lower-case letters, digits and `_`. They may be
 * keywords of SQL. Columns are sorted by name, and do not include `_index` and `_number`. No index
 * is unique. `keep_ms` matters only to the machine.
 *
 *   type      value                          in SQLite
 *   integer   integer                        INTEGER
 *   number    float: finite, and not -0.0    REAL
 *   boolean   boolean                        BOOLEAN, 0 or 1
 *   string    UTF-8 without a zero byte      TEXT
 *   bytes     str or bin                     BLOB
 *
 * The columns of a key are integers or strings, and are not optional. The value of an optional
 * column may be nil.
 *
 * The changes of an entry are arrays, one after the other, and take effect in that order. Each
 * begins with its kind.
 */
#ifndef MOONCLAVE_ROWS_CHANGES_H
#define MOONCLAVE_ROWS_CHANGES_H

#include "base/buffer.h"
#include "base/hash.h"

#define ROWS_COLUMNS_MAX 200      /* of a table, without `_index` and `_number` */
#define ROWS_KEY_MAX     16       /* columns of a key */
#define ROWS_NAME_MAX    64       /* bytes of a name, with the final zero */
#define ROWS_RECORDS     "_reads" /* the table of read records: (_index, record) */

enum rows_change {
    /* [kind, schema]: replaces the schema. Tables, columns and indexes that it does not name are
     * dropped. New columns are optional or have a default, and other columns may become optional. A
     * key or a type never changes. The first change of an app is always of this kind. */
    ROWS_SCHEMA = 0,
    /* [kind, table, _index, _number, value ...]: inserts a row, or replaces the row that has its
     * key. There is a value for each column, in the schema's order. `_index` is ctx.index, which
     * includes the fence offset, so it also grows across a restore. `_number` counts the rows of
     * the entry from 1, over all tables. */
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
     * be replayed when the file is ahead (script/fsm/row_reads.c). Only the host makes this change,
     * and the ROWS_EXPIRE that deletes old records. */
    ROWS_RECORD = 5,
};

/* Returns the bit of an SQL table in a 64-bit set of tables. Several tables may share a bit. */
static inline uint64_t sql_bit(struct slice name)
{
    return UINT64_C(1) << hash_bytes(name.data, name.size) % 64;
}

#endif
