/* What the files of this folder share. Functions that return an int return SQLite's result code. */
#ifndef MOONCLAVE_STORE_SQL_INTERNAL_H
#define MOONCLAVE_STORE_SQL_INTERNAL_H

#include "base/msgpack/mp.h"
#include "store/sql/checksums.h"
#include "store/sql/tables.h"

#include <sqlite3.h>

/* The statement that puts a row into a table. The slices are parts of the schema. */
struct sql_put {
    struct slice name;
    bool replaces; /* true for ROWS_PUT, and false for ROWS_ADD */
    sqlite3_stmt *statement;
    struct buffer is_blob; /* a byte for each column */
};

/* A connection, with the schema that its file has. */
struct sql_writer {
    sqlite3 *db; /* null: closed */
    struct buffer schema;
    struct sql_put *puts;
    size_t put_count, put_capacity;
};

/* ---- tables.c ---- */
/* Reads the row of `_moonclave`. `writer` gets the schema, unless it is null. */
int sql_read_position(sqlite3 *db, struct sql_position *position, struct sql_writer *writer);

/* ---- changes.c ---- */
/* Makes the changes from the offset *done on, within the caller's transaction, and advances it past
 * those that are complete. Stops after rows_max rows, also within a delete, unless that is
 * INT64_MAX. */
int sql_change(struct sql_writer *writer, struct slice changes, size_t *done, int64_t rows_max);
/* Also finalizes all statements. */
void sql_set_schema(struct sql_writer *writer, struct slice schema);

#endif
