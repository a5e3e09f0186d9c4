/*
 * The file of the app's SQL tables, and its only writer, which does the jobs of
 * replicated/rows/jobs.h. A node runs it on a thread, and the simulator on a virtual disk. The host
 * decides what is written, synced and copied. Calls are synchronous, and are made by one thread at
 * a time, except that another thread may do the jobs on SQL_QUEUE.
 *
 * These files are in the data folder:
 *
 * - tables.db, with -wal and -shm, has the tables. Each has a layout (writing/migrate.c),
 *   and the indexes of its schema. The table _moonclave has one row with the log index that
 *   the file has reached, the hash of the state at that index, and the schema. _reads and
 *   _read_pieces have the read records (records.c), and _expired serves feeds (expired.h).
 * - tables.incoming is a copy that is being fetched from another node.
 * - tables.restore is the file of a backup. It stays until its restore is committed, or for an
 *   hour.
 * - tables.queue has changes that wait for a long write to end. The next process deletes it,
 *   because the log has these changes too.
 * - tables.damaged, with -wal, is a file that was set aside. It is never overwritten, and stays
 *   until the node has all rows again, or needs its space for a copy (node/host/sql/copies.c).
 * - tables.salvaged-* are the files that `moonclave repair salvage` has replaced.
 */
#ifndef MOONCLAVE_NODE_TABLES_TABLES_H
#define MOONCLAVE_NODE_TABLES_TABLES_H

#include "replicated/rows/jobs.h"
#include "replicated/rows/keys.h"
#include "replicated/rows/lookup.h"

#include <stdatomic.h>

#define SQL_FILE "tables.db"

struct sqlite3;
struct tables_writer;

struct tables_writer_options {
    const char *folder; /* borrowed until tables_writer_free, like the other pointers */
    void *context;
    /* Called with true before the file is closed, replaced, opened, or changed in several
     * transactions, and before a checkpoint that cannot wait. It must return only when this process
     * has no other connection to the file, and none may be opened until the call with false. May be
     * null. */
    void (*exclude_readers)(void *context, bool excluded);
    /* Called before the file is frozen, and after each commit while readers keep the WAL from being
     * emptied. Returns false while a long SELECT is running. After true, none starts for a while.
     * May be null. */
    bool (*make_way)(void *context);
    /* Once this flag is set, long statements end with UNAVAILABLE. May be null. */
    const atomic_bool *stopping;

    /* For a simulated disk. The file is then locked exclusively, and has small pages and frequent
     * checkpoints. */
    const char *vfs;
    /* Renames a file durably. Returns false if the disk has failed. */
    bool (*rename)(void *context, const char *from, const char *to);
};

/* Creates the writer. No file is opened until the first job. */
struct tables_writer *tables_writer_new(const struct tables_writer_options *options);
void tables_writer_free(struct tables_writer *tables); /* Null is allowed. */

/* Does a job and fills in the report. The caller frees report->bytes. */
void tables_writer_run(struct tables_writer *tables, const struct sql_job *job,
                       struct sql_report *report);

/* A row_reader, whose context is a struct tables_writer. It has a connection of its own, so another
 * thread may call it during a job. It always waits for the disk. */
void tables_writer_look_up(void *context, const struct row_lookup *lookup,
                           struct lookup_result *found);
/* Admits lookups although no job has opened the file, for a tool that only reads it. The file's WAL
 * must exist, and nothing may write the file until tables_writer_free. */
void tables_writer_admit_lookups(struct tables_writer *tables);
/* Answers a lookup without waiting for the disk or for another thread. Returns false, with an empty
 * buffer, if that is not possible or if it meets any error. Use tables_writer_look_up then. */
bool tables_writer_look_up_cached(struct tables_writer *tables, const struct row_lookup *lookup,
                                  struct lookup_result *found);

/* Appends the SELECT that answers a lookup, without a LIMIT. Its parameters are the values of
 * `low`, and then those of `high`. `filter` is a further condition in SQL, or null. */
void tables_writer_write_lookup(struct buffer *sql, struct slice schema,
                                const struct key_parts *low, const struct key_parts *high,
                                bool reverse, const char *filter);
/* The same for the bounds of a named index, and the tables of rows_parse_schema. Appends a struct
 * mp_item to `arguments` for each parameter, with strings borrowed from the bounds. Returns false
 * if there is no such index. */
bool tables_writer_write_index_lookup(struct buffer *sql, struct buffer *arguments,
                                      const struct buffer *tables, const struct key_parts *low,
                                      const struct key_parts *high, bool reverse,
                                      const char *filter);

/* Like sqlite3_open_v2, and defines the collation that the indexes of a file of tables may need. */
int sql_open_database(const char *name, struct sqlite3 **db, int flags, const char *vfs);

/* Returns the writer's connection, for reading between jobs on a simulated disk. Returns null if
 * the file is closed. */
struct sqlite3 *tables_writer_connection(struct tables_writer *tables);

/* Changes the tables of a database from one schema (replicated/rows/schema.h) to another. An empty
 * slice is a schema without tables. Returns SQLite's result code. */
int tables_writer_migrate(struct sqlite3 *db, struct slice from, struct slice to);

/* A summary of a file. The hash is the sum of the rows' hashes, so it does not depend on the file's
 * layout. */
struct sql_digest {
    struct sql_position position;
    uint64_t rows, hash;
};

static inline uint64_t sql_cell_hash(struct slice column, struct slice msgpack)
{
    return hash_seeded(msgpack.data, msgpack.size, hash_bytes(column.data, column.size));
}

/* `cells` is the sum of the hashes of the row's cells that are not NULL. */
static inline uint64_t sql_row_hash(struct slice table, uint64_t cells)
{
    return hash_seeded(table.data, table.size, cells);
}

/* Returns SQLite's result code. */
int tables_writer_digest(struct sqlite3 *db, struct sql_digest *digest);
/* Returns false if a file has named indexes, and an index disagrees with its table or cannot be
 * read. */
bool tables_writer_indexes_agree(struct sqlite3 *db);
/* Checks and reads the whole file of a stopped node, and changes nothing. Fails with CORRUPT or
 * IO. */
enum error_code tables_writer_inspect(const char *folder, struct sql_digest *digest,
                                      struct error *error);

/* Returns true if a file passes SQLite's own integrity check, which ignores the checksums of the
 * pages. Changes nothing. */
bool tables_writer_is_well_formed(const char *path);

/* Builds the search indexes in the file of a backup, in a folder. `is_portable` prepares the file
 * for other programs, which lack this program's collation and tokenizer: it drops or replaces the
 * indexes that use those. No node can use the file afterwards. */
enum error_code tables_writer_complete(const char *folder, bool is_portable, struct error *error);

/* Returns whether a folder on the system's file system has this file. */
bool tables_writer_exist(const char *folder, enum sql_file file);
/* Makes SQLite keep this process's temporary files in a folder. Call it once, before other threads
 * use SQLite. */
void tables_writer_set_temporary_folder(const char *folder);

#endif
