/*
 * A read-only connection to the tables' file, which runs SELECTs (replicated/rows/select.h). All
 * calls are synchronous, and one thread at a time makes them, except for sql_reader_interrupt.
 *
 * A result is copied completely before a call returns. So no client can keep a snapshot of the file
 * open. Only the tools stream a result, from their own copy of the file.
 *
 * A reply does not tell text from a BLOB that is valid UTF-8. For CSV, the tools therefore add the
 * private key "hex_blobs": true to a SELECT, which then returns bytes as a text such as \x00ff.
 * Over HTTP, the response is then the CSV itself (node/server/http/csv.c).
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_READER_H
#define MOONCLAVE_NODE_TABLES_READING_READER_H

#include "replicated/rows/select.h"

struct sqlite3;
struct sql_reader;

/* Limits the memory that SQLite may take for one SELECT. Call it once, before the process first
 * uses SQLite. */
void sql_reader_limit_memory(void);

/* A SELECT opens the file if necessary. */
struct sql_reader *sql_reader_new(const char *folder);
void sql_reader_close(struct sql_reader *reader); /* Closes the file. */
void sql_reader_free(struct sql_reader *reader);

/* Runs a SELECT, and fills in *outcome, except for took_us. The caller frees outcome->body.
 * bytes_max limits the result and every value on the way to it. Call it on a thread of stack.h. */
void sql_reader_select(struct sql_reader *reader, struct slice select, size_t bytes_max,
                       struct select_outcome *outcome);
/* Does the same for any other thread: it starts a thread of stack.h, and waits for it. */
void sql_reader_select_in_thread(struct sql_reader *reader, struct slice select, size_t bytes_max,
                                 struct select_outcome *outcome);

/* Receives a result in pages, each of which has the form of a whole result. */
struct sql_stream {
    bool (*take)(void *context, struct slice page); /* returns false to end the SELECT */
    void *context;
};
/* Works like sql_reader_select_in_thread for a result of any size: bytes_max limits only a page.
 * `take` runs on that thread, and gets every page but the last, which is outcome->body. */
void sql_reader_stream(struct sql_reader *reader, struct slice select, size_t bytes_max,
                       const struct sql_stream *stream, struct select_outcome *outcome);

/* Appends the msgpack list [{bytes, name, rows}] of the app's tables to outcome->body. `bytes`
 * includes a table's indexes, except for full-text search. This reads all of their pages, and can
 * be interrupted like a SELECT. Fails if SQLite was built without dbstat. */
void sql_reader_measure(struct sql_reader *reader, struct select_outcome *outcome);

/* Any thread may end the running SELECT with TIMEOUT. SQLite forgets an interrupt that comes before
 * a statement's first step, so repeat the call until the SELECT has returned. */
void sql_reader_interrupt(struct sql_reader *reader);

/* Works like sql_reader_select_in_thread on the writer's connection, for a simulated disk. It
 * limits steps instead of time. */
void sql_select_on(struct sqlite3 *db, struct slice select, size_t bytes_max,
                   struct select_outcome *outcome);

/* Prepares the statement of a named query on empty tables of this schema
 * (replicated/rows/schema.h), without running it. Appends the rows of EXPLAIN QUERY PLAN. Returns
 * FORBIDDEN if it calls a function that no node allows or has a form that this SQLite gets wrong,
 * and COMMAND_FAILED if it is invalid for another reason. Any thread may call it. */
enum error_code sql_check_select(struct slice schema, struct slice sql, struct buffer *out,
                                 struct error *error);

/* Returns the release of the SQLite library in use, such as "3.40.1". The text is static. */
const char *sql_release(void);
/* Returns true if the library was built with ICU, whose upper and lower convert all of Unicode. */
bool sql_has_icu(void);

#endif
