/*
 * Named indexes (replicated/rows/schema.h) as indexes of SQLite. None is UNIQUE, because the state
 * machine keeps the rules. An index that ignores case has the collation `ignore_case`.
 *
 * SQLite cannot rename an index, so its name there is the one it was created with and a number, as
 * in "orders.open:7". The table `_indexes` maps the present "TABLE.INDEX" to that name. A file
 * without named indexes does not have this table.
 *
 * Functions that return an int return SQLite's result code.
 */
#ifndef MOONCLAVE_NODE_TABLES_INDEXES_H
#define MOONCLAVE_NODE_TABLES_INDEXES_H

#include "node/tables/internal.h"

/* The bytes of an index's name in SQLite, with the final zero. */
#define SQL_INDEX_NAME_MAX (2 * ROWS_NAME_MAX + 24)

/* ---- indexes.c ---- */
/* Gets the name that an index of the file's schema has in SQLite. */
int sql_find_index(sqlite3 *db, const struct sql_table *table, const struct sql_index *index,
                   char name[SQL_INDEX_NAME_MAX]);
/* Drops the indexes of the file's schema that ignore case. */
int sql_drop_folded(sqlite3 *db, struct slice schema);

/* ---- index_lookups.c ---- */
/* Does the work of sql_select_rows for the decoded bounds of an index. */
int sql_select_by_index(struct sql_connection *connection, const struct row_lookup *lookup,
                        const struct key_parts *low, const struct key_parts *high,
                        struct lookup_result *found);

#endif
