/*
 * Writes rows in the order of their keys. Each page of a table is then read and changed once, even
 * if a batch changes more pages than SQLite's cache holds. A row that a batch puts many times is
 * written once.
 *
 * Puts of different keys give the same rows in any order: each row carries its own `_index` and
 * `_number`, and SQLite enforces no unique index or reference. Deletes, expiry and a new schema do
 * depend on the rows before them, so the caller first writes the rows that it has deferred.
 */
#ifndef MOONCLAVE_NODE_TABLES_WRITING_ORDER_H
#define MOONCLAVE_NODE_TABLES_WRITING_ORDER_H

#include "node/tables/internal.h"

/* Rows that wait to be written. A struct that is filled with zeros has none. */
struct sql_deferred {
    struct buffer rows, keys;
    struct buffer key; /* This is temporary. */
};

void sql_deferred_deinit(struct sql_deferred *deferred);
/* Defers a ROWS_PUT or a ROWS_ADD, whose bytes are borrowed until sql_put_deferred. Returns false
 * instead if the rows of its table must be written in their original order. */
bool sql_defer_row(struct sql_connection *writer, struct sql_deferred *deferred,
                   const struct row_change *row);
/* Writes the deferred rows, and forgets them. Returns SQLite's result code. */
int sql_put_deferred(struct sql_connection *writer, struct sql_deferred *deferred);

/* ---- put.c ---- */
constexpr size_t SQL_GROUP_ROWS = 32;
/* Inserts those of SQL_GROUP_ROWS rows of one table whose keys are new, in one statement. */
int sql_add_group(struct sql_connection *writer, const struct row_change *const *rows);

#endif
