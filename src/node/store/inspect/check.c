/*
 * Reports each error in a folder as one finding: inspect.h. The order is that of store_open: the
 * watermark and the WAL before SQLite is trusted, then the rows, the file's structure, and the
 * snapshot.
 */
#include "node/store/internal.h"

#include "node/store/snapshot/file.h"
#include "raft/types/entry.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

struct check {
    struct store_inspection *inspection;
    const struct store_inspector *inspector;
    uint64_t done;      /* bytes checked, approximately */
    uint64_t row_bytes; /* of rows: they make up almost all of a database */

    /* the log */
    raft_index expected; /* 0: any */
    bool chained;        /* `before` is the previous entry's */
    struct raft_log_base before;
    size_t alike;
    const char *file; /* of the last damaged entry */
    bool is_complete; /* the database has all that the watermark records */
};

/* ---- reporting ---- */

static void __attribute__((format(printf, 7, 8)))
find(struct check *check, enum store_part part, enum error_code code, const char *file,
     raft_index index, uint64_t offset, const char *format, ...)
{
    struct store_finding finding = {part, code, file, index, offset, ""};
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(finding.text, sizeof finding.text, format, arguments);
    va_end(arguments);
    if (check->inspector->found) check->inspector->found(check->inspector->context, &finding);
}

/* Removes the entry's name from the beginning of the text: the finding has it in a field. */
static void find_row(struct check *check, enum error_code code, raft_index index, const char *text)
{
    char name[40];
    int size = snprintf(name, sizeof name, "entry %" PRIu64 ": ", index);
    if (strncmp(text, name, (size_t)size) == 0) text += size;
    check->file = journal_span(check->inspection->store, index).file;
    if (check->alike++ < STORE_FINDINGS_ALIKE)
        find(check, STORE_PART_LOG, code, check->file, index, 0, "%s", text);
}

static void find_rest(struct check *check, enum store_part part, const char *file,
                      const char *things)
{
    if (check->alike > STORE_FINDINGS_ALIKE)
        find(check, part, ERROR_CORRUPT, file, 0, 0, "%zu more %s are damaged",
             check->alike - STORE_FINDINGS_ALIKE, things);
    check->alike = 0;
}

static void advance(struct check *check, uint64_t bytes)
{
    uint64_t total = check->inspection->overview.bytes;
    check->done = check->done + bytes < total ? check->done + bytes : total;
    if (check->inspector->progress)
        check->inspector->progress(check->inspector->context, check->done, total);
}

/* ---- the log ---- */

/* After a damaged entry the chain starts over. */
static bool check_row(void *context, raft_index index, const struct raft_entry *entry,
                      const struct error *damage)
{
    struct check *check = context;
    const struct raft_snapshot_meta *snapshot = &check->inspection->overview.meta.snapshot;

    if (check->expected && index != check->expected) {
        char text[96];
        snprintf(text, sizeof text, STORE_GAP, index);
        find_row(check, ERROR_CORRUPT, check->expected, text);
        check->chained = false;
    }
    check->expected = index + 1;

    if (!entry) {
        find_row(check, damage->code, index, damage->text);
        check->chained = false;
        return true;
    }

    const char *wrong =
        store_entry_problem(entry, check->chained ? &check->before : NULL, snapshot);
    if (wrong) find_row(check, ERROR_CORRUPT, index, wrong);
    check->chained = true;
    check->before = (struct raft_log_base){index, entry->term, entry->chain};

    check->row_bytes += raft_entry_size(entry);
    if (check->row_bytes >= 1u << 20) {
        advance(check, check->row_bytes);
        check->row_bytes = 0;
    }
    return true;
}

/* One file may be older than the others: then nothing is damaged, but acknowledged data is
 * missing. */
static void check_watermark_agrees(struct check *check, const struct store_tail *tail)
{
    const struct store_overview *overview = &check->inspection->overview;
    const struct store_watermark *watermark = &check->inspection->store->watermark;
    const struct store_meta *meta = &overview->meta;
    uint64_t fingerprint =
        store_fingerprint(&check->inspection->store->journal, meta->identity.cluster,
                          &meta->hard_state, *tail, &meta->snapshot, meta->base.index);
    check->is_complete = tail->index >= watermark->committed &&
                         (watermark->fingerprint == 0 || watermark->fingerprint == fingerprint);
    if (check->is_complete) return;
    find(check, STORE_PART_LOG, ERROR_CORRUPT, check->inspection->store->names.database,
         tail->index, 0, STORE_OLDER ": its log ends here, and it had reached %" PRIu64,
         watermark->fingerprint ? watermark->last : watermark->committed);
}

static void check_end(struct check *check)
{
    const struct store_overview *overview = &check->inspection->overview;
    raft_index end = overview->last_index > 0 ? overview->last_index : overview->meta.base.index;
    struct store *store = check->inspection->store;
    const struct journal_segment *open = journal_open_segment(&store->journal);
    const struct error *map = &check->inspection->map, *torn = &check->inspection->journal_end;

    if (map->code)
        find(check, STORE_PART_LOG, map->code, store->names.database, 0, 0, "%s", map->text);
    else if (torn->code)
        find(check, STORE_PART_LOG, torn->code, journal_slot(store, open->slot)->name, end + 1, 0,
             "%s", torn->text);
    else if (open && overview->has[STORE_META_BASE] && open->last != end)
        find(check, STORE_PART_LOG, ERROR_CORRUPT, store->names.database, end + 1, 0,
             STORE_OTHER_END);
    else if (overview->has[STORE_META_BASE] && overview->has[STORE_META_SNAPSHOT] &&
             end < overview->meta.snapshot.index)
        find(check, STORE_PART_LOG, ERROR_CORRUPT, check->inspection->store->names.database,
             end + 1, 0, "the log ends before its snapshot, which is at %" PRIu64,
             overview->meta.snapshot.index);
    else if (check->chained && overview->has[STORE_META_IDENTITY] &&
             overview->has[STORE_META_HARD_STATE] && overview->has[STORE_META_SNAPSHOT])
        check_watermark_agrees(check, &(struct store_tail){end, check->before.chain});
}

static void check_log(struct check *check)
{
    struct store_inspection *inspection = check->inspection;
    const struct store_overview *overview = &inspection->overview;
    struct error error = {0};
    if (overview->has[STORE_META_BASE]) {
        check->expected = overview->meta.base.index + 1;
        check->chained = true;
        check->before = overview->meta.base;
    }
    raft_index first = overview->has[STORE_META_BASE] ? overview->meta.base.index + 1 : 1;
    enum error_code code =
        store_inspect_rows(inspection, first, INT64_MAX, false, check_row, check, &error);
    if (code)
        find(check, STORE_PART_LOG, code, inspection->store->names.database, check->expected, 0,
             "from here on the log cannot be read: %s", error.text);
    find_rest(check, STORE_PART_LOG, check->file, "entries");
    check_end(check);
}

/* ---- the file, the snapshot ---- */

static void check_structure(struct check *check)
{
    struct store *store = check->inspection->store;
    sqlite3_stmt *statement = NULL;
    char sql[64];
    snprintf(sql, sizeof sql, "PRAGMA quick_check(%d)", STORE_FINDINGS_ALIKE);
    int result = sqlite3_prepare_v2(store->db, sql, -1, &statement, NULL);

    while (result == SQLITE_OK && (result = sqlite3_step(statement)) == SQLITE_ROW) {
        char what[256];
        snprintf(what, sizeof what, "%s", (const char *)sqlite3_column_text(statement, 0));
        for (char *at = what; *at; at++)
            *at = *at == '\n' ? ' ' : *at;
        if (strcmp(what, "ok") != 0)
            find(check, STORE_PART_DATABASE, ERROR_CORRUPT, store->names.database, 0, 0, "%s",
                 what);
        result = SQLITE_OK;
    }

    if (result != SQLITE_DONE)
        find(check, STORE_PART_DATABASE, store_error_of(result), store->names.database, 0, 0,
             "it cannot be checked: %s", sqlite3_errmsg(store->db));
    sqlite3_finalize(statement);
}

static void check_snapshot(struct check *check)
{
    struct store_inspection *inspection = check->inspection;
    const struct raft_snapshot_meta *meta = &inspection->overview.meta.snapshot;
    struct error error = {0};
    if (!inspection->overview.has[STORE_META_SNAPSHOT] || meta->index == 0) return;

    struct snapshot_slot *slot = inspect_snapshot_slot(inspection, &error);
    if (!slot) {
        const char *text = error.code == ERROR_CORRUPT
                               ? "the snapshot's file is missing or cut short, or its header is "
                                 "damaged, and the log alone is not enough"
                               : error.text;
        find(check, STORE_PART_SNAPSHOT, error.code, inspection->store->names.folder, meta->index,
             0, "%s", text);
        return;
    }

    struct buffer block = {0};
    check->alike = 0;
    for (uint64_t number = 0; number * slot->block < meta->size; number++) {
        enum error_code code = snapshot_read_block(slot, number, &block, &error);
        advance(check, block.size);
        if (!code || check->alike++ >= STORE_FINDINGS_ALIKE) continue;
        find(check, STORE_PART_SNAPSHOT, code, slot->name, meta->index,
             snapshot_block_at(slot, number), "%s",
             code == ERROR_CORRUPT ? "a block's checksum does not match" : error.text);
    }
    find_rest(check, STORE_PART_SNAPSHOT, slot->name, "blocks");
    buffer_deinit(&block);
}

/* ---- all of it ---- */

/* Reports a batch that the next start will drop, or that an earlier start dropped and no leader has
 * replaced. */
static void check_dropped(struct check *check)
{
    struct store *store = check->inspection->store;
    const struct store_overview *overview = &check->inspection->overview;
    const struct journal_batch *batch = &store->journal.dropped;
    struct raft_position end = {overview->last_term, overview->last_index},
                         dropped = store->watermark.dropped;
    if (end.index == 0) end.index = overview->meta.base.index;
    if (check->inspection->journal_end.code || raft_position_reaches(end, dropped)) return;

    if (batch->size > 0)
        find(check, STORE_PART_DROPPED, ERROR_CORRUPT,
             journal_slot(store, journal_open_segment(&store->journal)->slot)->name, batch->first,
             batch->offset,
             "the last batch, entries %" PRIu64 " to %" PRIu64 ", is torn or damaged", batch->first,
             batch->first + batch->entries - 1);
    else if (dropped.index == RAFT_INDEX_UNKNOWN)
        find(check, STORE_PART_WATERMARK, ERROR_CORRUPT, store->names.watermark, 0, 0,
             "an earlier start found the file lost");
    else
        find(check, STORE_PART_DROPPED, ERROR_CORRUPT, store->names.watermark, dropped.index, 0,
             "an earlier start dropped a torn or damaged batch that ended with entry %" PRIu64,
             dropped.index);
}

static void check_meta(struct check *check)
{
    static const enum store_part parts[] = {
        [STORE_META_IDENTITY] = STORE_PART_IDENTITY,
        [STORE_META_HARD_STATE] = STORE_PART_HARD_STATE,
        [STORE_META_SNAPSHOT] = STORE_PART_SNAPSHOT_META,
        [STORE_META_BASE] = STORE_PART_BASE,
        [STORE_META_FIRST] = STORE_PART_FIRST,
    };

    const struct store_inspection *inspection = check->inspection;
    const struct store_overview *overview = &inspection->overview;
    const char *file = inspection->store->names.database;
    for (int key = STORE_META_IDENTITY; key < STORE_META_ROWS; key++) {
        const struct error *error = &inspection->meta[key];
        if (error->code) find(check, parts[key], error->code, file, 0, 0, "%s", error->text);
    }

    bool named = overview->meta.identity.cluster != 0;
    const bool *has = overview->has;
    if (has[STORE_META_IDENTITY] && has[STORE_META_FIRST] &&
        named != (overview->meta.first.size > 0))
        find(check, STORE_PART_FIRST, ERROR_CORRUPT, file, 0, 0,
             "a cluster without its first configuration");
    if (has[STORE_META_BASE] && has[STORE_META_SNAPSHOT] &&
        overview->meta.base.index > overview->meta.snapshot.index)
        find(check, STORE_PART_BASE, ERROR_CORRUPT, file, 0, 0,
             "the log begins after its snapshot");
}

void store_inspect_check(struct store_inspection *inspection,
                         const struct store_inspector *inspector)
{
    struct check check = {.inspection = inspection, .inspector = inspector};
    const struct store *store = inspection->store;
    if (store->watermark.lost)
        find(&check, STORE_PART_WATERMARK, ERROR_CORRUPT, store->names.watermark, 0, 0,
             "the file is missing or damaged");

    if (inspection->readable) {
        check_meta(&check);
        check_log(&check);
        check_dropped(&check);
        check_structure(&check);
    } else {
        find(&check, STORE_PART_DATABASE, inspection->database.code,
             inspection->store->names.database, 0, 0, "%s", inspection->database.text);
    }

    /* A missing WAL is no loss if another program has copied it into the database. */
    if (inspection->wal.code && (inspection->has_wal || !check.is_complete))
        find(&check, inspection->wal_stray ? STORE_PART_STRAY_WAL : STORE_PART_WAL,
             inspection->wal.code, store->names.wal, 0, inspection->wal_damaged_at, "%s",
             inspection->wal.text);

    check_snapshot(&check);
}
