/* Opening a folder for inspection, and reading what it holds: inspect.h. check.c reports the
 * damage. */
#include "node/store/internal.h"

#include "base/memory.h"
#include "node/store/inspect/vfs_overlay.h"
#include "node/store/snapshot/file.h"
#include "node/store/walscan.h"

#include <string.h>

/* ---- opening ---- */

/* Scans the WAL before SQLite reads it, as at every start (walscan.h). A damaged WAL is hidden from
 * SQLite: the database is then shown as of its last checkpoint. */
static void scan_wal(struct store_inspection *inspection)
{
    struct store *store = inspection->store;
    struct store_file wal;
    struct store_walscan scan = {0};
    struct error *error = &inspection->wal;

    if (!inspection->has_wal) {
        if (store->watermark.frames > 0 && !store->watermark.stopped)
            error_set(error, ERROR_CORRUPT,
                      "the WAL is missing or empty, and acknowledged data was in it: put it back");
        return;
    }

    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_WAL;
    if (store_file_open(&wal, store->vfs, store->names.wal, flags, error) != ERROR_OK) return;
    enum error_code code = store_walscan(&wal, &store->watermark, &scan, error);
    inspection->wal_damaged_at = scan.damaged_at;
    inspection->wal_stray = scan.stray;

    /* The database must match the fingerprint only if the WAL has exactly the frames that the
     * watermark covers. */
    if (code || !store_wal_matches_watermark(&scan, &store->watermark))
        store->watermark.fingerprint = 0;

    if (code == ERROR_CORRUPT)
        error_set(error, code, "%s",
                  scan.stray ? STORE_STRAY_WAL
                             : "the file is damaged there, and acknowledged commits follow");
    store_file_close(&wal);
}

static void read_meta(struct store_inspection *inspection)
{
    struct store *store = inspection->store;
    struct store_overview *overview = &inspection->overview;
    for (int key = STORE_META_IDENTITY; key < STORE_META_ROWS; key++) {
        struct error *error = &inspection->meta[key];
        overview->has[key] =
            store_read_meta(store, (enum store_meta_key)key, &overview->meta, error) == ERROR_OK;
    }
    if (!overview->has[STORE_META_SNAPSHOT]) return;
    store->durable.snapshot = overview->meta.snapshot;
    overview->bytes += overview->meta.snapshot.size;
}

static void open_database(struct store_inspection *inspection, bool hide_wal)
{
    struct store *store = inspection->store;
    const struct store_options options = {.folder = store->names.folder};
    if (!inspection->has_database) {
        error_set(&inspection->database, ERROR_CORRUPT, "the database is missing or empty");
        return;
    }
    struct error error = {0};
    store_overlay_hide_wal(hide_wal);
    enum error_code code = store_schema_open(store, &options, &error);
    store->failure.code = ERROR_OK;
    inspection->readable = code == ERROR_OK;
    if (inspection->readable) read_meta(inspection);
    if (code)
        error_set(&inspection->database, code, "%s",
                  store_text_without(error.text, store->names.database));
}

static bool meta_is_sound(const struct store_inspection *inspection)
{
    for (int key = STORE_META_IDENTITY; key < STORE_META_ROWS; key++) {
        if (inspection->meta[key].code) return false;
    }
    return true;
}

static void close_database(struct store_inspection *inspection)
{
    struct store_overview *overview = &inspection->overview;
    store_schema_close(inspection->store);
    if (overview->has[STORE_META_SNAPSHOT]) overview->bytes -= overview->meta.snapshot.size;
    *overview = (struct store_overview){.folder = overview->folder, .bytes = overview->bytes};
    memset(inspection->meta, 0, sizeof inspection->meta);
    inspection->database.code = ERROR_OK;
}

/* From a damaged WAL, SQLite applies the part before the damage. That is right if the database file
 * is as old as the WAL's beginning. If later pages were already copied to the database file (after
 * a clean stop: all of them), only the file alone is consistent: it has the state of the last
 * checkpoint. */
static void open_best(struct store_inspection *inspection)
{
    const struct store_watermark *watermark = &inspection->store->watermark;
    bool damaged = inspection->wal.code != ERROR_OK,
         stopped = watermark->stopped || watermark->frames == 0;
    open_database(inspection, damaged && stopped);
    bool good = inspection->readable && meta_is_sound(inspection) &&
                inspection->overview.meta.identity.cluster != 0;
    if (good || !damaged || stopped) return;
    close_database(inspection);
    open_database(inspection, true);
}

static void read_journal(struct store_inspection *inspection)
{
    struct store *store = inspection->store;
    journal_load_map(store, &inspection->map);
    journal_find_end(store, &inspection->journal_end);
    for (size_t i = 0; i < store->journal.map.count; i++)
        inspection->overview.bytes += store->journal.map.segments[i].end;
}

static bool note_last(void *context, raft_index index, const struct raft_entry *entry,
                      const struct error *damage)
{
    struct store_overview *overview = context;
    (void)damage;
    if (overview->last_index == 0) overview->last_index = index;
    if (entry) overview->last_term = entry->term;
    return entry == NULL; /* stop at the last readable row */
}

/* Finds the first and last rows of the log, and the last term. */
static void read_ends(struct store_inspection *inspection)
{
    struct store_overview *overview = &inspection->overview;
    raft_index base = overview->has[STORE_META_BASE] ? overview->meta.base.index : 0;
    overview->last_term = overview->has[STORE_META_SNAPSHOT] ? overview->meta.snapshot.term : 0;
    store_inspect_rows(inspection, base + 1, INT64_MAX, true, note_last, overview, NULL);
    if (overview->last_index == 0) return;
    overview->first_index = base + 1;
    if (overview->has[STORE_META_BASE]) return;
    int64_t first;
    if (store_query_number(inspection->store, "SELECT min(idx) FROM log", &first, NULL) == ERROR_OK)
        overview->first_index = (raft_index)first;
    const struct journal_map *map = &inspection->store->journal.map;
    if (map->count > 0 &&
        (overview->first_index == 0 || map->segments[0].first < overview->first_index))
        overview->first_index = map->segments[0].first;
}

static enum error_code open_parts(struct store_inspection *inspection, const char *folder,
                                  struct error *error)
{
    struct store *store = inspection->store;
    bool snapshot = false;
    store->vfs = store_overlay();
    store->checkpoint_pages = STORE_CHECKPOINT_PAGES;
    journal_init(&store->journal, &(struct store_options){.vfs = store->vfs->zName});

    enum error_code code = store_names_init(&store->names, store->vfs, folder, error);
    if (code) return code;
    inspection->overview.folder = store->names.folder;
    if ((code = store_names_check(&store->names, error))) return code;

    uint64_t database = 0, wal = 0;
    code =
        store_file_measure(store->vfs, store->names.database, STORE_PLAIN_FILE, &database, error);
    if (!code)
        code = store_file_measure(store->vfs, store->names.wal, SQLITE_OPEN_WAL, &wal, error);
    inspection->has_database = database > 0;
    inspection->has_wal = wal > 0;
    inspection->overview.bytes = database + wal;
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS && !code && !snapshot; i++)
        code = store_file_exists(store->vfs, store->names.snapshots[i], &snapshot, error);
    if (code) return code;

    struct error why;
    code = store_take_lock(store, &why);
    if (code == ERROR_UNAVAILABLE)
        error_set(
            &why, code,
            "%s: a node is running on this folder (or another tool is using it): stop it first",
            store->names.folder);
    if (code) return error_set(error, code, "%s", why.text);

    code = store_watermark_open(&store->watermark_file, store->vfs, store->names.watermark,
                                &store->watermark, error);
    if (code) return code;
    bool written = inspection->has_database || inspection->has_wal || snapshot;
    if (!written && store->watermark.frames == 0 && !store->watermark.stopped)
        return error_set(error, ERROR_NOT_FOUND, "%s: there is no node data here",
                         store->names.folder);

    scan_wal(inspection);
    open_best(inspection);
    if (store->is_too_old)
        return error_set(error, ERROR_VERSION, "%s: %s", store->names.database,
                         inspection->database.text);

    if (inspection->readable) read_journal(inspection);
    if (inspection->readable) read_ends(inspection);
    struct store_overview *overview = &inspection->overview;
    bool further = overview->has[STORE_META_SNAPSHOT] &&
                   overview->meta.snapshot.index > store->watermark.committed;
    overview->committed = further ? overview->meta.snapshot.index : store->watermark.committed;
    return ERROR_OK;
}

/* ---- beginning and end ---- */

const char *store_part_name(enum store_part part)
{
    static const char *const names[] = {
#define X(name, text) [STORE_PART_##name] = text,
        STORE_PART_TABLE(X)
#undef X
    };
    return names[part];
}

enum error_code store_inspect_open(const char *folder, struct store_inspection **out,
                                   struct error *error)
{
    struct store_inspection *inspection = memory_zero(1, sizeof *inspection);
    inspection->store = memory_zero(1, sizeof *inspection->store);
    enum error_code code = open_parts(inspection, folder, error);
    if (code) {
        store_inspect_close(inspection);
        inspection = NULL;
    }
    *out = inspection;
    return code;
}

/* Marks the store as failed, so that it closes without a checkpoint. */
void store_inspect_close(struct store_inspection *inspection)
{
    if (!inspection) return;
    error_set(&inspection->store->failure, ERROR_UNAVAILABLE, "the store was only inspected");
    store_close(inspection->store);
    store_overlay_hide_wal(false);
    memory_free(inspection);
}

const struct store_overview *store_inspect_overview(const struct store_inspection *inspection)
{
    return &inspection->overview;
}

/* ---- what it holds ---- */

struct gathered {
    struct store_entries entries; /* a damaged one has index 0 */
    struct error damage;          /* the last */
};

static bool gather(void *context, raft_index index, const struct raft_entry *entry,
                   const struct error *damage)
{
    struct gathered *gathered = context;
    (void)index;
    store_entries_keep(&gathered->entries, entry ? entry : &(struct raft_entry){0});
    if (!entry) gathered->damage = *damage;
    return true;
}

/* A segment can only be read forwards, so its entries are gathered first. Returns false if `row`
 * did. */
static bool visit_backwards(struct store *store, const struct journal_span *span,
                            store_inspect_row *row, void *context)
{
    struct gathered gathered = {0};
    bool more = true;
    journal_walk(store, span->segment, span->first, span->last, gather, &gathered);
    for (size_t i = gathered.entries.count; i-- > 0 && more;) {
        const struct raft_entry *entry = &gathered.entries.entries[i];
        more = row(context, span->first + i, entry->index ? entry : NULL, &gathered.damage);
    }
    store_entries_free(&gathered.entries);
    return more;
}

enum error_code store_inspect_rows(struct store_inspection *inspection, raft_index first,
                                   raft_index last, bool descending, store_inspect_row *row,
                                   void *context, struct error *error)
{
    struct store *store = inspection->store;
    if (!inspection->readable) {
        return error_set(error, inspection->database.code, "%s: %.400s", store->names.database,
                         inspection->database.text);
    }

    if (last > INT64_MAX) last = INT64_MAX;
    for (bool more = true; more && first <= last;) {
        struct journal_span span = journal_span(store, descending ? last : first);
        if (span.first < first) span.first = first;
        if (span.last > last) span.last = last;

        if (!span.segment) {
            enum store_statement statement = descending ? STORE_READ_BACKWARD : STORE_READ;
            int result = store_walk_rows(store, statement, span.first, span.last, row, context);
            if (result != SQLITE_DONE && result != SQLITE_ROW)
                return error_set(error, store_error_of(result),
                                 "%s: its log cannot be read: %s (SQLite's code %d)",
                                 store->names.database, sqlite3_errmsg(store->db),
                                 sqlite3_extended_errcode(store->db));
            more = result == SQLITE_DONE;
        } else if (descending) {
            more = visit_backwards(store, &span, row, context);
        } else {
            more = journal_walk(store, span.segment, span.first, span.last, row, context);
        }

        if (span.first == first)
            first = span.last + 1;
        else
            last = span.first - 1;
    }
    return ERROR_OK;
}

struct snapshot_slot *inspect_snapshot_slot(struct store_inspection *inspection,
                                            struct error *error)
{
    struct store *store = inspection->store;
    const struct store_options options = {.folder = store->names.folder, .history = true};
    store->durable.base = inspection->overview.meta.base;
    if (!inspection->snapshots_opened) {
        inspection->snapshots_opened = true;
        store_snapshots_open(store, &options, &inspection->snapshots);
    }
    struct snapshot_slot *slot = snapshots_from(store->snapshots, store->durable.snapshot.index);
    if (slot) return slot;
    if (inspection->snapshots.code)
        error_set(error, inspection->snapshots.code, "%s", inspection->snapshots.text);
    else
        error_set(error, ERROR_NOT_FOUND, "%s: the folder has no snapshot", store->names.folder);
    return NULL;
}

const struct raft_snapshot_meta *store_inspect_oldest(struct store_inspection *inspection)
{
    if (!inspect_snapshot_slot(inspection, NULL)) return &inspection->overview.meta.snapshot;
    return store_snapshot_from(inspection->store->snapshots, 0);
}

enum error_code store_inspect_snapshot(struct store_inspection *inspection, bool oldest,
                                       bool (*take)(void *context, struct slice bytes),
                                       void *context, struct error *error)
{
    struct snapshot_slot *slot = inspect_snapshot_slot(inspection, error);
    if (!slot) return error ? error->code : ERROR_NOT_FOUND;
    if (oldest) slot = snapshots_from(inspection->store->snapshots, 0);
    struct buffer block = {0};
    enum error_code code = ERROR_OK;
    bool more = true;
    for (uint64_t i = 0; i * slot->block < slot->meta.size && !code && more; i++) {
        code = snapshot_read_block(slot, i, &block, error);
        if (!code) more = take(context, buffer_slice(&block));
    }
    buffer_deinit(&block);
    return code;
}
