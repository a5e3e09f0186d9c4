/* What the files of this folder share. Functions that return an int return SQLite's result code. */
#ifndef MOONCLAVE_NODE_TABLES_INTERNAL_H
#define MOONCLAVE_NODE_TABLES_INTERNAL_H

#include "base/msgpack/mp.h"
#include "node/tables/control/sql_text.h"
#include "node/tables/integrity/file_sum.h"
#include "node/tables/search/search.h"
#include "node/tables/search/words.h"
#include "node/tables/tables.h"
#include "node/tables/writing/statistics.h"
#include "replicated/rows/changes.h"

#include <sqlite3.h>

/* A prepared statement for a table. */
struct sql_prepared {
    char name[ROWS_NAME_MAX];
    unsigned shape; /* which statement of a change, or the form of a lookup's bounds */
    sqlite3_stmt *statement;
    /* a byte for each column: true if a change binds it as a blob, or if a lookup returns it as a
     * boolean */
    struct buffer converted;
    uint64_t changed; /* the set of the indexed columns that an UPDATE assigns (put.c) */
};

/* A connection, with the schema that its file has. */
struct sql_connection {
    sqlite3 *db; /* null: closed */
    struct buffer schema;
    struct buffer tables; /* the parsed schema; empty until sql_parsed_tables is called */
    struct sql_statistics statistics; /* for a writer */
    struct sql_prepared *prepared;
    size_t prepared_count, prepared_capacity;
    sqlite3_stmt *position; /* for lookups; null: not prepared */
    size_t piece_bytes;     /* for a writer: the average size of a piece of a read record */
};

/* ---- execute.c ---- */
/* Runs statements, and ignores their rows. */
int sql_execute(sqlite3 *db, const char *sql);
/* Gets the first value that a statement returns. Without a row, *number is unchanged. */
int sql_read_number(sqlite3 *db, const char *sql, uint64_t *number);
/* Returns 0 if the statement fails. */
uint64_t sql_select_number(sqlite3 *db, const char *sql);

/* ---- position.c ---- */
/* Reads the row of `_moonclave`. `writer` gets the schema, unless it is null. */
int sql_read_position(sqlite3 *db, struct sql_position *position, struct sql_connection *writer);
/* Stores the log position, within the caller's transaction. */
int sql_write_position(sqlite3 *db, struct sql_position position);

/* ---- statements.c ---- */
/* Returns the place of a statement, which is null until the caller has prepared it. The place is
 * valid until the next call. */
struct sql_prepared *sql_find_prepared(struct sql_connection *writer, struct slice name,
                                       unsigned shape);
/* Copies the schema, and finalizes the statements for the tables. */
void sql_set_schema(struct sql_connection *writer, struct slice schema);
/* Returns the tables of the connection's schema, which are valid until that changes. */
const struct buffer *sql_parsed_tables(struct sql_connection *connection);
void sql_disconnect(struct sql_connection *connection); /* Closes it, and frees its memory. */
/* Binds the parameter `at`, and borrows its string, whose pointer must not be null. */
int sql_bind_value(sqlite3_stmt *statement, int at, const struct mp_item *value, bool is_blob);
/* Binds `count` values, and borrows their strings. Values beyond the statement's parameters are
 * skipped. `is_blob` has a byte for each value, or is empty. */
int sql_bind_values(sqlite3_stmt *statement, struct mp_reader values, uint32_t count,
                    struct slice is_blob);
/* Appends a column of the current row as msgpack. */
void sql_write_value(struct buffer *out, sqlite3_stmt *row, int column);

/* ---- changes.c ---- */
/* Makes the changes from the offset *done on, within the caller's transaction, and advances it past
 * those that are complete. Stops after rows_max rows, also within a delete, unless that is
 * INT64_MAX. */
int sql_change(struct sql_connection *writer, struct slice changes, size_t *done, int64_t rows_max);
/* Answers a lookup in one read transaction. Does not set found->error. */
int sql_look_up(struct sql_connection *connection, const struct row_lookup *lookup,
                struct lookup_result *found);
/* Appends only the rows of a lookup. The connection must have the schema of the file. */
int sql_select_rows(struct sql_connection *connection, const struct row_lookup *lookup,
                    struct lookup_result *found);
/* Runs the bound statement of a lookup until the result is full, and subtracts its rows from *left.
 */
int sql_append_rows(const struct sql_prepared *select, uint32_t *left, struct lookup_result *found);
/* Sets prepared->converted for the columns that have this type. */
void sql_mark_columns(const struct sql_connection *connection, struct sql_prepared *prepared,
                      const char *type);

/* ---- migrate.c ---- */
bool sql_has_integer_key(const struct sql_table *table); /* Such a key is SQLite's rowid. */

/* ---- put.c ---- */
/* Makes a change of the kind ROWS_PUT or ROWS_ADD. */
int sql_put_row(struct sql_connection *writer, const struct row_change *row);

/* ---- watched.c ---- */
/* Appends a bit for each slot (node/tables/control/watch.h), which is set if these changes will
 * change it. Appends nothing if they may change any slot. `columns` is the set of the watched
 * columns. */
int sql_find_watched(struct sql_connection *writer, struct slice changes, uint64_t columns,
                     struct buffer *slots);

/* ---- reader.c ---- */
int sql_set_reader_cache(sqlite3 *db); /* Lets its cache of pages grow to READER_CACHE_BYTES. */

/* ---- functions.c ---- */
/* Returns FORBIDDEN, with advice, unless a SELECT may call this function. Ignores the case. */
enum error_code sql_check_function(const char *name, struct error *error);
/* If SQLite was built with ICU, undoes its changes to the allowed functions as far as possible. */
int sql_restrict_icu(sqlite3 *db);

/* ---- syntax.c ---- */
/* Returns a static text that says why a SELECT is not supported, or null. The statement has no zero
 * byte. Sets *unites_star if it combines `SELECT *` with UNION ALL. */
const char *sql_check_syntax(struct slice sql, bool *unites_star);
bool sql_names_index(struct slice sql); /* Returns true if the statement has INDEXED BY. */
/* Advances *at past the next word, parameter, quoted text, arrow or other character, and returns
 * it. Skips comments. The result is borrowed from the statement, and is empty at its end. */
struct slice sql_next_token(struct slice sql, size_t *at);

/* ---- shrinking.c ---- */
#define SQL_SPARE_PAGES 2048

struct sql_shrinking {
    uint64_t spare_pages; /* so many free pages are always kept */
    uint64_t free_pages;  /* that the last step has left */
};

/* Returns the number of free pages that the next step should release, which may be 0. Call it at
 * regular intervals. `disk_bytes` is the free space of the disk. */
uint32_t sql_plan_shrinking(struct sql_shrinking *shrinking, uint64_t pages, uint64_t free_pages,
                            uint64_t disk_bytes);
/* Removes so many free pages from the database, within the caller's transaction. */
int sql_release_pages(sqlite3 *db, uint32_t count);

/* ---- mistakes.c ---- */
/* Turns the failure of a running SELECT into BAD_REQUEST with advice, if it is of a kind that the
 * caller's arguments cause. Returns the error's code. */
enum error_code sql_blame_arguments(sqlite3_stmt *statement, struct error *error);
/* Returns true if the statement mentions BLOB, and so may take strings that are not text. */
bool sql_takes_bytes(sqlite3_stmt *statement);

/* ---- ranges.c ---- */
/* Does an SQL_HASH_RANGE job on the writer's file, and appends its result. It opens the file with
 * this VFS, or uses the writer's connection if that is null. */
int sql_hash_range(struct sql_connection *writer, const char *vfs, const struct sql_job *job,
                   struct buffer *out);

/* ---- records.c ---- */
int sql_create_records(sqlite3 *db); /* Creates the tables of the records, if they are missing. */
/* Makes a change of the kind ROWS_RECORD, which has these values. */
int sql_put_record(struct sql_connection *writer, struct mp_reader values);
/* Appends the pieces that the record of this entry lists, up to the first that is missing. */
int sql_join_pieces(struct sql_connection *connection, uint64_t index, struct buffer *record);
/* Deletes up to count_max pieces that no record lists. */
int sql_delete_unused_pieces(struct sql_connection *writer, int64_t count_max);
int sql_delete_records(sqlite3 *db); /* Deletes all records and pieces. */
/* Adds the records of one file to another. Unreadable records and pieces are left out. */
int sql_copy_records(sqlite3 *from, sqlite3 *to);

#endif
