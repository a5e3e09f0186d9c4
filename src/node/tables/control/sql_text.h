/* Writes parts of a schema (schema.h) as SQL. The text has no final zero. */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_SQL_TEXT_H
#define MOONCLAVE_NODE_TABLES_CONTROL_SQL_TEXT_H

#include "replicated/rows/schema.h"

/* The format of a table's or a column's name, which has no quotes in it. */
#define NAME "\"%.*s\""

/* Appends the CREATE INDEX statement. */
void sql_append_index(struct buffer *sql, const struct sql_table *table,
                      const struct sql_index *index, const char *name);
/* In a table with large rows, SQLite ends each index with the rowid instead of the key. This adds
 * the columns of the key that are not among the first `count` of `columns`, so that an index has
 * the same order in both layouts. Returns the new count. */
uint32_t sql_complete_index(const struct sql_table *table, struct slice columns[2 * ROWS_KEY_MAX],
                            uint32_t count);
/* Appends the indexed column at this position, with its collation. */
void sql_append_indexed(struct buffer *sql, const struct sql_table *table,
                        const struct sql_index *index, uint32_t position);
/* Returns true if the index ignores the case of its column at this position. */
bool sql_is_folded(const struct sql_table *table, const struct sql_index *index, uint32_t position);
/* Appends " AND ..." for each condition of a partial index, so that a SELECT may use the index. */
void sql_append_conditions(struct buffer *sql, const struct sql_table *table,
                           const struct sql_index *index);
/* Appends a value of a column as a literal. A `number` must be whole, because releases of SQLite
 * may round a decimal fraction differently. */
void sql_append_literal(struct buffer *sql, const struct sql_column *column, struct mp_item value);

#endif
