/* Writes parts of a schema (schema.h) as SQL. The text has no final zero. */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_SQL_TEXT_H
#define MOONCLAVE_NODE_TABLES_CONTROL_SQL_TEXT_H

#include "replicated/rows/schema.h"

/* The format of a table's or a column's name, which has no quotes in it. */
#define NAME "\"%.*s\""

/* Appends the CREATE INDEX statement. */
void sql_append_index(struct buffer *sql, const struct sql_table *table,
                      const struct sql_index *index, const char *name);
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
