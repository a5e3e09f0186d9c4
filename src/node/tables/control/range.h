/*
 * The hash of a range of rows, by which nodes compare their files (SQL_HASH_RANGE in jobs.h).
 *
 * A range begins at a cursor, and has the following rows of one table in the order of its primary
 * key, up to a number of rows or about 256 KiB. Files with the same rows therefore give the same
 * result for a cursor. A cursor is a string that only the store reads. The empty cursor is the
 * beginning of the first table, and any cursor is valid with any schema.
 *
 * The result is a msgpack map:
 *
 *   bytes, count  the size and the number of the rows
 *   hash          covers all their values, including `_index` and `_number`
 *   key           the values of the primary key, if only one row was asked for and it exists
 *   next          the cursor of the next range. It is empty after the last table
 *   table         the name of the table. It is empty if no table follows the cursor
 */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_RANGE_H
#define MOONCLAVE_NODE_TABLES_CONTROL_RANGE_H

#define RANGE_ROWS_MAX 4096

#endif
