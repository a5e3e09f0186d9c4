/* The state behind tables.h, and what the files that do its jobs share. Functions that return an
 * int return SQLite's result code. */
#ifndef MOONCLAVE_NODE_TABLES_WRITING_WRITER_H
#define MOONCLAVE_NODE_TABLES_WRITING_WRITER_H

#include "node/store/file.h"
#include "node/tables/internal.h"
#include "node/tables/reading/cached.h"

#define CHECKPOINT_WAIT_MS 20 /* how long an ordinary checkpoint waits for readers */
/* How long a checkpoint waits if it freezes the file, or after one has failed. This is enough for
 * all short SELECTs. */
#define INSIST_WAIT_MS 400
#define LOCK_WAIT_MS   1000 /* how long a write waits while another program has locked the file */

struct sql_lookups {
    atomic_bool is_expired; /* no further lookup may use the open transaction */
    sqlite3_mutex *mutex;   /* guards the fields below */
    bool are_admitted;
    struct sql_connection connection; /* read-only, and opened when it is needed */
    /* the file's log index in the open transaction; UINT64_MAX: its schema is not read yet */
    uint64_t index;
    struct sql_cached_vfs cached;
    struct sql_vfs checked; /* on top of `cached` */
};

struct sql_key_place {
    size_t table; /* its position in the schema */
    int64_t key;
};

/* The progress of a purge in separators.c. */
struct sql_separators {
    uint64_t version;             /* a hash of the purge's token and of the schema; 0: none */
    struct sql_key_place place;   /* everything before it is erased */
    struct sql_key_place *moving; /* if not null, the current write continues from here */
    uint64_t needed_bytes;        /* the free space that the last write has lacked */
};

struct tables_writer {
    struct tables_writer_options options;
    sqlite3_vfs *vfs;       /* for the files as bytes */
    struct sql_vfs checked; /* for connections */
    struct sql_shrinking shrinking;
    /* statements that the current write also runs (statistics.h, search.h) */
    struct buffer maintenance;
    /* the token of the last purge, and the size of the search indexes that it has yet to rebuild */
    uint64_t purge_token, unpurged_bytes;
    struct sql_separators separators;
    const char *names[SQL_FILES];
    struct sql_connection writer;
    struct sql_lookups lookups;
    /* the length of the WAL now, and at the last checkpoint that could not empty it */
    int wal_pages, tried_pages;
    int copied_pages; /* how far into the WAL the last checkpoint got */
    bool blocked;     /* another program's transaction keeps checkpoints from getting further */
    uint64_t copy, copy_size; /* the frozen file; copy 0: none */
    struct sql_version frozen;
    struct sql_pass sent;      /* verifies the frozen file as far as other nodes have read it */
    sqlite3 *pin;              /* the connection whose read transaction keeps the file frozen */
    struct sql_packed *packed; /* of the frozen file; null: no backup has asked for it */
    bool unfinished;           /* the file may have a part of a write, so readers are excluded */
    size_t done;               /* the bytes of that write's changes that are committed */
    bool was_scattered;        /* the last write has rewritten many pages */
    bool is_backup_checked;    /* this process has found SQL_OF_BACKUP complete and sound */
    atomic_bool failed;        /* the disk has failed, so closing must write nothing */
};

/* ---- connection.c ---- */
/* Converts a result of SQLite to an error. SQLITE_ERROR means that the tables differ from the
 * schema that the file records, which counts as damage only while the file is being opened. */
enum error_code sql_error_of(const char *name, sqlite3 *db, int result, struct error *error);
/* Returns nonzero if the node is stopping. `context` is the tables_writer. */
int sql_is_stopping(void *context);
/* Opens or creates a file for writing. Close *db even after a failure. */
int sql_connect(struct tables_writer *tables, enum sql_file file, sqlite3 **db);
/* Returns the average size of a piece of a read record. On a simulated disk it is so small that
 * most records are split. */
size_t sql_piece_bytes(const struct tables_writer *tables);
/* Calls sql_verify_wal with the stamp of the file's last commit. */
int sql_verify_stamps(sqlite3 *db);
/* Creates the tables that every file has, if they are missing, and commits. */
int sql_create_own_tables(sqlite3 *db);
/* Makes a checkpoint in one of SQLite's modes. Waits up to `wait_ms` for readers. */
int sql_checkpoint(struct tables_writer *tables, int mode, int wait_ms);
/* Thaws and closes the node's file, if it is open. Readers must be excluded. */
void sql_close_own(struct tables_writer *tables, bool checkpoints);
/* Opens and syncs the node's file, and reports its position. It stays closed after a failure. */
enum error_code sql_open_own(struct tables_writer *tables, struct sql_report *report);
/* Keeps lookups and SELECTs away from the file, or admits them again. */
void sql_exclude_readers(struct tables_writer *tables, bool excluded);
/* Borrows the writer's open database file. */
struct store_file sql_own_file(struct tables_writer *tables);
/* Returns UINT64_MAX if the free space is not known. */
uint64_t sql_free_space(const struct tables_writer *tables);

/* ---- lookups.c ---- */
void sql_lookups_init(struct sql_lookups *lookups);   /* The struct must be zeroed. */
void sql_lookups_deinit(struct sql_lookups *lookups); /* Call sql_close_own afterwards. */
/* Waits for a running lookup, closes the connection, and admits or rejects further lookups. */
void sql_lookups_admit(struct sql_lookups *lookups, bool are_admitted);
/* Ends the read transaction. If a lookup is running, that is left to a later lookup or call. */
void sql_lookups_expire(struct sql_lookups *lookups);

/* ---- writes.c ---- */
/* Returns false if the open file or its WAL was deleted, moved or emptied. */
bool sql_is_in_place(struct tables_writer *tables);
/* Makes a checkpoint if one is due, and freezes the file if the job asks for a copy. */
enum error_code sql_after_commit(struct tables_writer *tables, const struct sql_job *job,
                                 struct sql_report *report);
/* Does a SQL_WRITE job. */
enum error_code sql_write_own(struct tables_writer *tables, const struct sql_job *job,
                              struct sql_report *report);
/* Completes the write that the last process has left in `_unfinished`, if there is one. Closes the
 * file on failure. */
enum error_code sql_finish_write(struct tables_writer *tables, struct sql_report *report);

/* ---- separators.c ---- */
/* Erases some of the deleted integer keys, by a write that changes no row. Returns UNAVAILABLE
 * until it has done all tables for the purge with this token. */
enum error_code sql_purge_separators(struct tables_writer *tables, uint64_t token,
                                     struct sql_report *report);
/* Does the work of one such write, in a transaction that has changed a page. Advances `place`. */
int sql_erase_separators(struct tables_writer *tables, struct sql_key_place *place);

/* ---- frozen.c ---- */
/* Gives up the frozen copy, if there is one. */
void sql_thaw(struct tables_writer *tables);
/* Call it after a complete checkpoint. Returns false if the file cannot be kept frozen now. No
 * other program can open a simulated file. */
bool sql_pin(struct tables_writer *tables);
/* Does a SQL_READ or SQL_READ_PACKED job. */
enum error_code sql_read_frozen(struct tables_writer *tables, const struct sql_job *job,
                                struct sql_report *report);

/* ---- files.c ---- */
/* Deletes a database's WAL and other side files, and with `itself` also the database. */
enum error_code sql_delete_database(struct tables_writer *tables, enum sql_file file, bool itself,
                                    struct error *error);
/* Returns false only if the file is known to be missing. */
bool sql_exists(struct tables_writer *tables, const char *name);
/* Deletes the file that was set aside, once the node has all rows again. */
enum error_code sql_delete_aside(struct tables_writer *tables, struct error *error);
/* Does a SQL_RECEIVE job. */
enum error_code sql_receive_piece(struct tables_writer *tables, const struct sql_job *job,
                                  struct error *error);
/* Verifies all checksums, and then runs a pragma that checks the file's structure. */
int sql_check_file(sqlite3 *db, bool has_wal, const char *pragma);
/* Does a SQL_CHECK job. */
enum error_code sql_check_received(struct tables_writer *tables, enum sql_file which,
                                   struct sql_report *report);
/* Does a SQL_OPEN, SQL_DISCARD, SQL_ADOPT or SQL_RESTORE job. */
enum error_code sql_reopen(struct tables_writer *tables, const struct sql_job *job,
                           struct sql_report *report);

#endif
