/*
 * Lets a feed notice that keep_ms has deleted rows after its cursor. For each SQL table, the table
 * `_expired` has the position of the last row that has expired. It changes in the transaction that
 * deletes the rows, and the feed's SELECT (lua/moonclave/modules/fsm.lua) reads it together with
 * them. Rows that the app has replaced or deleted do not count.
 *
 * A feed with deletions reads the position of its tombstones (replicated/fsm/sql/deletions.c).
 * The SELECT also compares the cursor's epoch with the cluster's, in order to notice a restore.
 *
 * All functions return a result code of SQLite.
 */
#ifndef MOONCLAVE_NODE_TABLES_EXPIRED_H
#define MOONCLAVE_NODE_TABLES_EXPIRED_H

#include "base/buffer.h"

#include <sqlite3.h>

/* The results of a SELECT whose cursor has expired, or is from another epoch. No SELECT has them
 * for another reason. */
#define SQL_CURSOR_EXPIRED SQLITE_CONSTRAINT
#define SQL_CURSOR_INVALID SQLITE_NOTFOUND

int sql_create_expired(sqlite3 *db); /* Creates the table, unless it exists. */
/* Records that the rows of `table` up to this `_index` expire. Call it before they are deleted. */
int sql_note_expired(sqlite3 *db, struct slice table, uint64_t index);
/* Replaces the position of the last expired row of `table`. */
int sql_set_expired(sqlite3 *db, struct slice table, uint64_t index, uint64_t number);
/* Defines the SQL functions _cursor_expired() and _cursor_invalid(), which fail with those results,
 * and _epoch(), which returns *epoch. The pointer must be valid whenever that function runs. */
int sql_define_feed_functions(sqlite3 *db, uint64_t *epoch);

#endif
