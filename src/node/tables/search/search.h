/*
 * The search index of a table with `search` in its schema. For a table T, the file then has:
 *
 *   T_search           an FTS5 table with external content, which SELECTs read. It has the searched
 *                      columns and the key. FTS5 keeps the words in tables named T_search_*
 *   _search:T:keys     a number for each primary key, because FTS5 identifies a row by an integer
 *   _search:T:content  the view from which FTS5 reads the rows
 *   _search:T:queue    the changes that FTS5 has not seen yet
 *
 * Triggers on T fill the queue, so no kind of write can miss the index. FTS5 is much faster with
 * one statement for many rows, so the queue is applied once, before the transaction ends.
 *
 * The index is derived from the rows, and its bytes differ between nodes. It uses no option that
 * SQLite 3.40 lacks, so that all releases can use each other's files. FTS5 therefore keeps deleted
 * words until it merges them away. A purge rebuilds the index, and a backup has an empty one.
 *
 * Schemas are those of replicated/rows/schema.h. Functions that return an int return SQLite's
 * result code.
 */
#ifndef MOONCLAVE_NODE_TABLES_SEARCH_SEARCH_H
#define MOONCLAVE_NODE_TABLES_SEARCH_SEARCH_H

#include "base/buffer.h"
#include "base/error.h"

struct sqlite3;

/* These append the statements that precede and follow a change of the tables. `before` and `after`
 * are from rows_parse_schema. FTS5 cannot rename a column, so a rename builds the index again. */
void sql_search_write_drops(struct buffer *sql, const struct buffer *before,
                            const struct buffer *after);
void sql_search_write_creates(struct buffer *sql, const struct buffer *before,
                              const struct buffer *after);
/* Appends the statements that build all search indexes again. */
void sql_search_write_rebuilds(struct buffer *sql, struct slice schema);

/* Brings all search indexes up to date, within the caller's transaction. `tables` is the parsed
 * schema. */
int sql_search_update(struct sqlite3 *db, const struct buffer *tables);
/* Estimates the size of all search indexes, by reading them. */
int sql_search_measure(struct sqlite3 *db, struct slice schema, uint64_t *bytes);
/* Empties all search indexes, within the caller's transaction, and allocates no page. The next
 * sql_search_update fills them again. */
int sql_search_clear(struct sqlite3 *db);
/* Builds the indexes that ignore accents again, with a tokenizer that other programs have. */
int sql_search_make_portable(struct sqlite3 *db, struct slice schema);

/* `error` says why SQLite could not prepare `sql`. Adds the advice to join a table, if the error is
 * about a column of that table which the search index in `sql` lacks. */
void sql_search_advise_join(struct sqlite3 *db, struct slice sql, struct error *error);

/* Returns false if the schema has a search index, and this process's SQLite lacks FTS5. */
bool sql_search_is_supported(struct slice schema);

#endif
