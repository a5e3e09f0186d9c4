/*
 * Declarations that the store's own files share. Nothing outside src/node/store includes this
 * header.
 *
 * The database is FOLDER/moonclave.db. Its `application_id` marks it as a store, and its
 * `user_version` is the format version. It has two tables:
 *
 * - log(idx INTEGER PRIMARY KEY, bytes BLOB) has the encoded entries (raft/types/entry.h). Rows up
 *   to the base of the log are garbage that waits to be deleted (compact.c).
 * - meta(key INTEGER PRIMARY KEY, bytes BLOB) always has six rows: the identity, the hard state,
 *   the snapshot meta, the base of the log and the first configuration (meta.h), and the journal's
 *   map (journal/journal.h).
 *
 * Snapshots (snapshot/file.h) and the journal (journal/journal.h) are separate files in the same
 * folder.
 */
#ifndef MOONCLAVE_NODE_STORE_INTERNAL_H
#define MOONCLAVE_NODE_STORE_INTERNAL_H

#include "node/store/file.h"
#include "node/store/inspect/inspect.h"
#include "node/store/journal/journal.h"
#include "node/store/meta.h"
#include "node/store/snapshot/snapshot.h"
#include "node/store/store.h"
#include "node/store/watermark.h"

#include <inttypes.h>

#define STORE_APPLICATION_ID 0x4d434c56 /* "MCLV" */
/* The database's format version. The layout has always been the same. The earlier numbers mark
 * logs from before 1.0.0, which this program would apply differently. */
#define STORE_FORMAT           3
#define STORE_PAGE_SIZE        4096
#define STORE_CHECKPOINT_PAGES 1000
/* store_persist checkpoints by itself at this many times checkpoint_pages. */
#define STORE_CHECKPOINT_FORCE_FACTOR 4
/* Texts that opening and inspecting share. */
#define STORE_OLDER     "the file is older than what this node has acknowledged"
#define STORE_GAP       "missing: the next is %" PRIu64
#define STORE_OTHER_END "the log does not end where the journal does"
/* Rows that one call of store_maintain removes from the log. */
#define STORE_TRIM_ROWS 500

enum store_statement {
    STORE_BEGIN,
    STORE_COMMIT,
    STORE_ROLLBACK,
    STORE_APPEND,
    STORE_TRUNCATE,
    STORE_READ,
    STORE_READ_BACKWARD,
    STORE_SET_META,
    STORE_TRIM,
    STORE_STATEMENTS,
};

/* Where the log ends. */
struct store_tail {
    raft_index index;
    uint64_t chain;
};

#define STORE_CHECKED_FILES 4

struct store {
    sqlite3_vfs *vfs;
    struct store_names names;
    struct store_file lock_file;
    struct store_file watermark_file;
    struct store_file_number files[STORE_CHECKED_FILES]; /* as opened; zero on a test VFS */
    sqlite3 *db;
    sqlite3_stmt *statements[STORE_STATEMENTS];
    struct journal journal;

    struct identity identity;
    struct raft_durable durable; /* as found at open */
    struct raft_durable loaded;  /* `durable` without the history; base 0: no entry was left out */
    struct raft_term_run *runs;  /* owned, like the next two; durable points to them */
    size_t run_capacity;
    struct store_entries configurations, skips;
    struct slice first_configuration;
    /* the rows of `meta` by key; configurations point into them */
    struct blob *rows[STORE_META_ROWS];

    struct raft_hard_state hard_state; /* like `tail`, the value that is durable */
    struct store_tail tail;
    raft_index garbage; /* rows from here to the base are waiting to be deleted; 0: none */
    bool shrinking;     /* the database may have many free pages */
    bool shrunk;        /* free pages were removed, and the file is not shortened yet */
    /* the last index that store_purge has accepted, and the work that remains for it */
    raft_index purge_index;
    enum { PURGE_NONE, PURGE_DATABASE, PURGE_JOURNAL } purge_stage;
    struct store_snapshots *snapshots;
    struct store_watermark watermark; /* as last written; while opening: as found */
    bool watermark_unsynced;          /* it was written after its last sync */
    bool generation_known;            /* watermark.generation is the WAL's */
    bool is_too_old; /* at open: the database has the format version of an earlier release */
    bool lacks_wal;  /* at open: the last run was killed, and its WAL is missing or empty */
    uint32_t frames; /* in the WAL, as SQLite's hook said after the last commit */
    uint32_t checkpoint_pages;

    struct buffer scratch; /* the bytes of one row to be written */
    struct error failure;  /* code OK: none; otherwise every call returns this error */
    struct store_counters counters;
};

/* ---- failing (store.c) ---- */

/* Records a failure, so that every later call returns it. DISK_FULL is not recorded, because it is
 * temporary. Copies the failure to *error, and returns its code. */
enum error_code store_fail(struct store *store, const struct error *failure, struct error *error);
/* Calls store_fail with SQLite's last error; the text is "FILE: `doing`: what SQLite says". */
enum error_code store_fail_sql(struct store *store, const char *doing, int result,
                               struct error *error);
/* Calls store_fail for an entry that cannot be read. */
void store_fail_entry(struct store *store, raft_index index, const struct error *damage);

/* ---- opening (store.c, schema.c, load.c) ---- */

enum error_code store_take_lock(struct store *store, struct error *error);

/* Opens the database, applies its settings, initialises a new one, and prepares the statements. */
enum error_code store_schema_open(struct store *store, const struct store_options *options,
                                  struct error *error);
void store_schema_close(struct store *store); /* also drops the rows of `meta` that were read */
/* Reads and verifies every row. Returns ID_MISMATCH if the data is another node's. */
enum error_code store_load(struct store *store, const struct store_options *options,
                           struct error *error);

/* Replaces rows of `meta`, within a transaction. `keys` is a set of STORE_ROW(KEY). Returns
 * SQLite's result. */
int store_set_meta(struct store *store, unsigned keys, const struct store_meta *meta);
/* Sets one row of `meta` to the bytes in store->scratch, and returns SQLite's result. */
int store_set_row(struct store *store, int key);
#define STORE_ROW(key) (1u << STORE_META_##key)
/* Reads the bytes of one row into a new blob, which the caller owns. The text of an error begins
 * with `name`. */
enum error_code store_read_row(struct store *store, int key, const char *name, struct blob **row,
                               struct error *error);
/* Reads and decodes one row. Its configuration points into store->rows. The text of an error names
 * the row, not the file. */
enum error_code store_read_meta(struct store *store, enum store_meta_key key,
                                struct store_meta *meta, struct error *error);
/* Notes, after the commit, that the node now starts from this snapshot. Copies its
 * configuration. */
void store_keep_snapshot(struct store *store, const struct raft_snapshot_meta *meta);

/* Returns the bytes of a column. They are valid until the next step of the statement. */
struct slice store_column(sqlite3_stmt *row, int column);
/* Runs `sql`, and reads the first column of the first row. */
enum error_code store_query_number(struct store *store, const char *sql, int64_t *number,
                                   struct error *error);

/* Appends a copy of the entry, including its payload. */
void store_entries_keep(struct store_entries *entries, const struct raft_entry *entry);
/* Visits the rows from `first` to `last` with STORE_READ or STORE_READ_BACKWARD, as
 * store_inspect_rows does. The visitor must notice gaps. Returns SQLite's result: DONE after the
 * last row, ROW if the visitor stopped the walk. */
int store_walk_rows(struct store *store, enum store_statement statement, raft_index first,
                    raft_index last, store_inspect_row *visit, void *context);
/* Reads the index, term and chain of one entry. Leaves *base unchanged if the log does not hold
 * that entry. */
enum error_code store_read_base(struct store *store, raft_index index, struct raft_log_base *base,
                                struct error *error);

/* Returns a message if the entry cannot follow `before`, or contradicts the last entry of the
 * snapshot. Returns null if the entry is consistent. `before` may be null if it is not known. */
const char *store_entry_problem(const struct raft_entry *entry, const struct raft_log_base *before,
                                const struct raft_snapshot_meta *snapshot);

/* Runs and resets a prepared statement that returns no row. Returns SQLite's result, OK when
 * done. */
int store_run(struct store *store, enum store_statement statement);

/* ---- snapshots (snapshot/snapshot.c), compaction (compact.c) ---- */

/* Finds the folder's snapshot files. The one of `meta` must exist and be complete (index 0: none is
 * needed). An unfinished one from a leader is kept; all others are deleted. */
enum error_code store_snapshots_open(struct store *store, const struct store_options *options,
                                     struct error *error);
void store_snapshots_close(struct store_snapshots *snapshots); /* null is allowed */
enum error_code store_find_garbage(struct store *store, struct error *error);
/* Deletes a few hundred rows from before the base of the log. */
enum error_code store_trim(struct store *store, struct error *error);
/* Returns a few hundred free pages of the database to the file system. */
enum error_code store_shrink(struct store *store, struct error *error);
/* Does a step of the purge that store_purge has begun, if there is one (purge.c). */
enum error_code store_purge_step(struct store *store, struct error *error);

void store_remember_files(struct store *store); /* for store_check_files (maintenance.c) */

/* ---- committing (persist.c) ---- */

int store_begin(struct store *store);                                  /* returns SQLite's result */
int store_insert(struct store *store, const struct raft_entry *entry); /* returns SQLite's result */
/* Commits and syncs the changes since store_begin, or gives them up unless `result`, the result of
 * the last statement, is SQLITE_OK. DISK_FULL leaves the store as it was before store_begin, and
 * any other error breaks it. After OK, the caller updates the fields of the store and calls
 * store_acknowledge. */
enum error_code store_commit(struct store *store, int result, struct error *error);
/* Writes and syncs the watermark. After a failure, which breaks the store, the commit must not be
 * reported as done. */
enum error_code store_acknowledge(struct store *store, struct error *error);
/* Writes the watermark without a sync. This is enough for a commit that is reported to nobody. */
void store_watermark_commit(struct store *store);
/* Reads the WAL's generation, which changes with the first commit after a checkpoint. CORRUPT: no
 * valid header. */
enum error_code store_read_generation(struct store *store, struct error *error);
/* Sets the watermark's description of the database from the store's fields. */
void store_update_watermark(struct store *store);
/* Hashes the database's content except the entries, which are chained. Never 0. */
uint64_t store_fingerprint(struct journal *journal, uint64_t cluster,
                           const struct raft_hard_state *hard_state, struct store_tail tail,
                           const struct raft_snapshot_meta *snapshot, raft_index base);
/* Copies the WAL into the database file. A failure other than a full disk breaks the store. */
void store_checkpoint(struct store *store);
/* SQLite's WAL hook: notes the length after a commit. */
int store_note_frames(void *context, sqlite3 *db, const char *schema, int frames);

/* ---- inspecting (inspect/) ---- */

struct store_inspection {
    struct store *store; /* opened through the overlay, read-only */
    struct store_overview overview;
    bool has_database, has_wal; /* the file exists and is not empty */
    struct error wal;           /* what is wrong with the WAL; code OK: nothing */
    uint64_t wal_damaged_at;
    bool wal_stray;                     /* the WAL is not needed, and must be moved away */
    bool readable;                      /* the database is open and its schema is right */
    struct error database;              /* why it is not readable */
    struct error meta[STORE_META_ROWS]; /* by key; code OK: it is intact */
    struct error map, journal_end; /* what is wrong with the journal's map and its open segment */
    bool snapshots_opened;
    struct error snapshots; /* why the current snapshot was not found */
};

/* Returns the open file of the snapshot that the node starts from. Null if it is missing, with the
 * reason in *error. */
struct snapshot_slot *inspect_snapshot_slot(struct store_inspection *inspection,
                                            struct error *error);

#endif
