/*
 * Opening, closing and failing: a failed store stays failed.
 *
 * A commit is durable when SQLite's COMMIT returns: it has written the transaction's frames to the
 * WAL and synced it (synchronous=FULL); then the watermark is synced, then the caller is told. A
 * crash in between leaves a transaction that was never reported: if complete in the WAL it counts,
 * if torn it never happened. The order at open:
 *
 *   1. the lock, so that no other process writes
 *   2. the watermark and the WAL, before SQLite sees them (walscan.h)
 *   3. SQLite, its settings, the schema (schema.c)
 *   4. the owner, then every row and every entry of the journal (load.c)
 *   5. whether the watermark agrees: one file may be older than the others
 *   6. the snapshots' files (snapshot/snapshot.c)
 */
#include "node/store/internal.h"

#include "base/memory.h"
#include "node/store/walscan.h"

#include <assert.h>
#include <string.h>

/* ---- opening ---- */

static enum error_code reject_missing(const char *name, const char *what, struct error *error)
{
    return error_set(error, ERROR_CORRUPT,
                     "%s: %s, and acknowledged data was in it: put it back, or " STORE_REBUILD,
                     name, what);
}

/* A clean stop, or another program, empties the WAL without a sync. It is synced now, or else its
 * old content could return after a power loss during this run. */
static enum error_code sync_empty_wal(struct store *store, struct error *error)
{
    struct store_file wal;
    enum error_code code =
        store_file_open(&wal, store->vfs, store->names.wal, STORE_CREATE | SQLITE_OPEN_WAL, error);
    if (!code) code = store_file_sync(&wal, error);
    store_file_close(&wal);
    return code;
}

static enum error_code scan_wal(struct store *store, struct error *error)
{
    struct store_file wal;
    struct store_walscan scan;
    enum error_code code =
        store_file_open(&wal, store->vfs, store->names.wal, STORE_CREATE | SQLITE_OPEN_WAL, error);
    if (code) return code;

    /* SQLite would silently drop all commits after a damaged frame, so the WAL is scanned first. */
    code = store_walscan(&wal, &store->watermark, &scan, error);
    if (!store_wal_matches_watermark(&scan, &store->watermark)) store->watermark.fingerprint = 0;

    /* Even a header without frames must be durable, because a clean stop records its generation. */
    if (!code && scan.valid) code = store_wal_adopt(&wal, &scan, &store->watermark, error);
    if (!code && scan.valid && scan.frames) {
        store->watermark.generation = scan.generation;
        store->watermark.frames = scan.frames;
        store->watermark.stopped = false;
        store->generation_known = true;
        store->frames = scan.frames;
    }

    store_file_close(&wal);
    return code;
}

/* After an acknowledged write the database must exist: SQLite would silently start over without it.
 * The WAL of a killed node may be missing, because any program that opens the database with SQLite
 * makes a checkpoint and deletes the WAL. check_watermark then decides whether the database has
 * everything. */
static enum error_code check_before_sqlite(struct store *store, struct error *error)
{
    enum error_code code = store_watermark_open(&store->watermark_file, store->vfs,
                                                store->names.watermark, &store->watermark, error);
    uint64_t database = 0, wal = 0;
    if (!code)
        code = store_file_measure(store->vfs, store->names.database, STORE_PLAIN_FILE, &database,
                                  error);
    if (!code)
        code = store_file_measure(store->vfs, store->names.wal, SQLITE_OPEN_WAL, &wal, error);
    if (code) return code;

    if (!database && (wal || store->watermark.frames || store->watermark.stopped))
        return reject_missing(store->names.database, "the database is missing or empty", error);
    store->lacks_wal = !wal && store->watermark.frames && !store->watermark.stopped;

    if (!database) {
        /* a new folder: the watermark comes first, so that a database without one has lost it */
        store->watermark = (struct store_watermark){0};
        return store_watermark_save(&store->watermark_file, &store->watermark, error);
    }

    if (store->lacks_wal || (!wal && store->watermark.stopped)) return sync_empty_wal(store, error);
    return wal ? scan_wal(store, error) : ERROR_OK;
}

/* The watermark keeps what was dropped until the log has reached that position again. */
static void note_dropped(struct store *store)
{
    struct raft_durable *durable = &store->durable;
    struct store_watermark *watermark = &store->watermark;
    raft_term last_term =
        durable->run_count > 0 ? durable->runs[durable->run_count - 1].term : durable->base.term;
    bool uninitialized =
        store->identity.cluster == 0 && store->hard_state.term == 0 && store->tail.index == 0;
    if (watermark->lost && !uninitialized)
        watermark->dropped = (struct raft_position){store->hard_state.term, RAFT_INDEX_UNKNOWN};
    watermark->lost = false;
    if (raft_position_reaches((struct raft_position){last_term, store->tail.index},
                              watermark->dropped))
        watermark->dropped = (struct raft_position){0};
    durable->dropped = watermark->dropped;
}

/* Checks that the database is not older than the watermark, and then syncs a watermark that says
 * that the node is running. The watermark of an earlier run therefore cannot return after a power
 * loss. */
static enum error_code check_watermark(struct store *store, struct error *error)
{
    struct store_watermark *watermark = &store->watermark, stored = *watermark;
    store_update_watermark(store);
    bool ends = watermark->last < stored.committed;
    if (ends || (stored.fingerprint && stored.fingerprint != watermark->fingerprint))
        return error_set(error, ERROR_CORRUPT,
                         "%s: " STORE_OLDER
                         ": its log ends at %llu, and it had reached %llu: put back all files from "
                         "the same point in time, or " STORE_REBUILD,
                         store->names.database, (unsigned long long)watermark->last,
                         (unsigned long long)(stored.fingerprint ? stored.last : stored.committed));
    store->durable.committed = watermark->committed;
    watermark->stopped = false;
    if (store->frames == 0) watermark->frames = 0;
    note_dropped(store);
    enum error_code code = journal_adopt(store, error);
    return code ? code : store_watermark_save(&store->watermark_file, watermark, error);
}

static enum error_code open_parts(struct store *store, const struct store_options *options,
                                  struct error *error)
{
    store->vfs = store_vfs(options->vfs);
    if (!store->vfs)
        return error_set(error, ERROR_INTERNAL, "SQLite has no VFS '%s'", options->vfs);
    enum error_code code = store_names_init(&store->names, store->vfs, options->folder, error);
    if (code) return code;

    if (!options->id) {
        bool exists;
        if ((code = store_file_exists(store->vfs, store->names.database, &exists, error)))
            return code;
        if (!exists)
            return error_set(error, ERROR_NOT_FOUND, "%s: there is no node data here",
                             store->names.folder);
    } else if (!options->vfs && (code = store_folder_make(store->names.folder, error))) {
        return code;
    }

    if (!options->vfs && (code = store_names_check(&store->names, error))) return code;
    if ((code = store_take_lock(store, error))) return code;
    if ((code = check_before_sqlite(store, error))) return code;
    if ((code = store_schema_open(store, options, error))) return code;
    if ((code = store_load(store, options, error))) return code;
    if ((code = check_watermark(store, error))) return code;

    if ((code = journal_delete_unused(store, error))) return code;
    int64_t free_pages;
    if ((code = store_query_number(store, "PRAGMA freelist_count", &free_pages, error)))
        return code;
    store->shrinking = free_pages > store->checkpoint_pages;
    if (!options->vfs) store_remember_files(store);
    return store_snapshots_open(store, options, error);
}

/* The lock file is opened as a database, the only file type that a VFS locks. */
enum error_code store_take_lock(struct store *store, struct error *error)
{
    enum error_code code = store_file_open(&store->lock_file, store->vfs, store->names.lock,
                                           STORE_CREATE | SQLITE_OPEN_MAIN_DB, error);
    return code ? code : store_file_lock(&store->lock_file, store->names.folder, error);
}

/* ---- closing ---- */

/* Moves everything into the database file and empties the WAL, so that a damaged WAL cannot bring
 * old pages back. Before that the watermark says so, durably. A failure here loses nothing: the
 * next open finds the WAL unchanged. */
static void close_cleanly(struct store *store)
{
    journal_stop(store);
    if (store->frames && store->failure.code == ERROR_OK) store_checkpoint(store);
    if (store->failure.code != ERROR_OK || store->frames != 0) return;
    struct store_wal_generation acknowledged = store->watermark.generation;
    store->watermark.generation = (struct store_wal_generation){0};
    enum error_code code = store_read_generation(store, NULL);
    if (code && code != ERROR_CORRUPT) return;
    if (code || !store_generation_equal(&acknowledged, &store->watermark.generation))
        store->watermark.frames = 0;
    store->watermark.stopped = true;
    store_update_watermark(store);
    if (store_watermark_save(&store->watermark_file, &store->watermark, NULL) != ERROR_OK) return;
    sqlite3_wal_checkpoint_v2(store->db, "main", SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL);
}

/* ---- beginning and end ---- */

enum error_code store_open(const struct store_options *options, struct store **out,
                           struct error *error)
{
    *out = NULL;
    struct store *store = memory_zero(1, sizeof *store);
    store->checkpoint_pages =
        options->checkpoint_pages ? options->checkpoint_pages : STORE_CHECKPOINT_PAGES;
    journal_init(&store->journal, options);

    struct error failure = {0};
    enum error_code code = open_parts(store, options, &failure);
    if (code == ERROR_OK) {
        struct raft_log_base base = store->loaded.base;
        store->loaded = store->durable;
        store->loaded.base = base;
        *out = store;
        return ERROR_OK;
    }

    if (code == ERROR_CORRUPT && store->lacks_wal)
        reject_missing(store->names.wal, "the WAL is missing or empty", &failure);

    /* SQLite's own messages about damage do not say what to do. */
    bool unadvised = store->failure.code == ERROR_CORRUPT && !strstr(failure.text, STORE_REBUILD);
    store->failure = failure; /* a failed store closes without writing */
    store_close(store);
    return error_set(error, code, "%s%s", failure.text, unadvised ? ": " STORE_REBUILD : "");
}

void store_close(struct store *store)
{
    if (!store) return;
    if (store->db && store->failure.code == ERROR_OK) close_cleanly(store);
    store_schema_close(store);
    journal_deinit(&store->journal);
    store_file_close(&store->watermark_file);
    store_file_close(&store->lock_file);
    store_snapshots_close(store->snapshots);
    store_entries_free(&store->configurations);
    store_entries_free(&store->skips);
    memory_free(store->runs);
    store_names_deinit(&store->names);
    buffer_deinit(&store->scratch);
    memory_free(store);
}

const struct raft_durable *store_durable(const struct store *store)
{
    return store->loaded.base.index > 0 ? &store->loaded : &store->durable;
}

raft_index store_base(const struct store *store)
{
    return store->durable.base.index;
}

struct slice store_first_configuration(const struct store *store)
{
    return store->first_configuration;
}

const struct identity *store_identity(const struct store *store)
{
    return &store->identity;
}

struct store_counters store_counters(const struct store *store)
{
    return store->counters;
}

/* ---- failing ---- */

enum error_code store_fail(struct store *store, const struct error *failure, struct error *error)
{
    assert(failure->code != ERROR_OK);
    if (failure->code != ERROR_DISK_FULL && store->failure.code == ERROR_OK)
        store->failure = *failure;
    return error_set(error, failure->code, "%s", failure->text);
}

enum error_code store_fail_sql(struct store *store, const char *doing, int result,
                               struct error *error)
{
    struct error failure;
    int extended = store->db ? sqlite3_extended_errcode(store->db) : result;
    error_set(&failure, store_error_of(result), "%s: %s: %s (SQLite's code %d)",
              store->names.database, doing,
              store->db ? sqlite3_errmsg(store->db) : sqlite3_errstr(result), extended);
    return store_fail(store, &failure, error);
}

void store_fail_entry(struct store *store, raft_index index, const struct error *damage)
{
    struct error failure;
    error_set(&failure, damage->code, "%s: entry %llu: %.250s%s", journal_span(store, index).file,
              (unsigned long long)index, damage->text,
              damage->code == ERROR_IO ? "" : ": " STORE_REBUILD);
    store_fail(store, &failure, NULL);
}

enum error_code store_check(const struct store *store, struct error *error)
{
    if (store->failure.code == ERROR_OK) return ERROR_OK;
    return error_set(error, store->failure.code, "%s", store->failure.text);
}
