/*
 * Joins consecutive writes to a file. SQLite writes each frame of a WAL with two system calls,
 * which cost more than copying its bytes. Functions return SQLite's result code.
 */
#ifndef MOONCLAVE_NODE_TABLES_WRITING_GATHER_H
#define MOONCLAVE_NODE_TABLES_WRITING_GATHER_H

#include "base/buffer.h"

#include <sqlite3.h>

/* All zero is empty. The owner frees `bytes`. */
struct sql_gather {
    sqlite3_file *file;
    const sqlite3_io_methods *methods;
    struct buffer bytes; /* that are not written yet */
    int64_t at;          /* their offset in the file */
};

/* Copies bytes, to be written with these methods. All calls must be for the same file. An error is
 * that of earlier bytes. */
int sql_gather_write(struct sql_gather *gather, sqlite3_file *file,
                     const sqlite3_io_methods *methods, struct slice bytes, int64_t at);
/* Writes the gathered bytes, and forgets them even if that fails. Null is allowed. */
int sql_gather_flush(struct sql_gather *gather);

#endif
