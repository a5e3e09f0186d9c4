/*
 * Checks the rows of an import as a node does, and turns them into writes. ../lines.c describes
 * `line`, `row` and `rows`. `at` and `after` are positions in `rows`, from 1. `first` and `last`
 * are numbers of lines.
 *
 *   checker(schema, level) -> checker
 *       Takes a schema (replicated/rows/schema.h) with one table, and the cluster's level.
 *   checker:check(line, number) -> row
 *       If the row of the line does not fit, returns nil, the name of a column, and a description
 *       of that column's values, or nil if there is no such column. For a document, the fourth
 *       result has the path of the fault in it, and the reason.
 *   checker:line(rows, at) -> line, number, after
 *       The reverse of `check`, for a row that need not be valid.
 *   checker:scan(rows, at, bytes_max, key_set) -> count, after, first, last
 *       Stops before a row that is invalid, or whose write may have more than `bytes_max` bytes.
 *       Adds the keys of the others to `key_set` (key_set.h), unless that is nil.
 *
 * The other methods take valid rows.
 *
 *   checker:cut(rows, at, count_max, bytes) -> count, after, first, last, bytes
 *       Passes rows until their writes take about `bytes`, and returns an upper bound of that size.
 *   checker:split(rows) -> list of rows, list of their numbers
 *   checker:keys(rows) -> list
 *       Returns the primary key of each row, as a table by column.
 *   checker:rule_keys(rows) -> list
 *       For each row, the list has its number, its primary key (replicated/rows/keys.h), the bound
 *       of its values in each unique index, and the value of each column that has a reference. An
 *       element is false if that rule does not apply to the row.
 *   checker:sort(rows)
 *       Keeps the rows in a temporary file (sorter.h).
 *   checker:sorted(position) -> rows, numbers
 *       Returns the next of those rows by primary key, or "" after the last. They are numbered from
 *       `position` on, and `numbers` has their former numbers, packed as "i8". If the temporary
 *       file has failed at any time, returns nil and the reason.
 *   checker:writes(rows, fields) -> bytes, count
 *       Returns the writes (replicated/fsm/features/import.c) for the cluster's level. `fields` is
 *       nil, or has further fields for each write.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_IMPORT_CHECKER_H
#define MOONCLAVE_TOOLS_BINDINGS_IMPORT_CHECKER_H

#include "replicated/rows/schema.h"

#include <lua.h>

void checker_define(lua_State *L); /* Defines the type of userdata. */
int checker_new(lua_State *L);     /* is checker(schema, level) */
/* Returns the table of the checker at this index of the stack. The checker owns it. */
const struct sql_table *checker_table(lua_State *L, int at);

/* Appends the row for the canonical map by column that `fields` reads next. Returns false, and
 * appends nothing, for another value. Unless `unknown` is null, it then gets the name that is no
 * column, if there is one. */
bool row_from_fields(struct buffer *out, const struct sql_table *table, int64_t number,
                     struct mp_reader fields, struct slice *unknown);

/* Pushes a string or an integer, and false for any other value. */
void push_key(lua_State *L, struct mp_item key);

#endif
