/*
 * Switching to a snapshot: the node starts from it from then on, and the log before it is removed.
 *
 * For readers the removal is immediate: one small transaction moves the base, and rows up to it are
 * ignored. Deleting them may take long, because there may be millions: store_maintain deletes a few
 * hundred per transaction, so that a vote never waits for more than one of these. Rows that remain
 * after a crash are found by the next open. The pages that they leave are used again; if there are
 * many, the file is shortened, in small transactions too.
 */
#include "node/store/internal.h"

#include <assert.h>
#include <stdio.h>

void store_keep_snapshot(struct store *store, const struct raft_snapshot_meta *meta)
{
    struct blob *kept = blob_new(meta->configuration.data, meta->configuration.size);
    blob_unref(store->rows[STORE_META_SNAPSHOT]);
    store->rows[STORE_META_SNAPSHOT] = kept;
    store->durable.snapshot = *meta;
    store->durable.snapshot.configuration = blob_slice(kept);
}

/* Stores the new meta and the new base, where given, in one transaction. With replace_log all rows
 * after the base are deleted. */
static enum error_code switch_to(struct store *store, const struct raft_snapshot_meta *meta,
                                 const struct raft_log_base *base, bool replace_log,
                                 struct error *error)
{
    assert(meta || base);
    assert(!replace_log || (meta && base));
    assert(!base || base->index > store->durable.base.index);
    assert(!meta || meta->index > store->durable.snapshot.index);

    struct store_meta rows = {0};
    if (meta) rows.snapshot = *meta;
    if (base) rows.base = *base;

    int result = store_begin(store);
    if (result == SQLITE_OK)
        result = store_set_meta(
            store, (meta ? STORE_ROW(SNAPSHOT) : 0) | (base ? STORE_ROW(BASE) : 0), &rows);
    if (result == SQLITE_OK && replace_log) {
        sqlite3_bind_int64(store->statements[STORE_TRUNCATE], 1, (sqlite3_int64)base->index + 1);
        result = store_run(store, STORE_TRUNCATE);
    }

    if (replace_log) journal_end_at(&store->journal, base->index);
    uint64_t dropped = base ? journal_begin_at(&store->journal, base->index + 1) : 0;
    enum error_code code = store_commit(store, result, error);
    if (code) return code;

    store->counters.trimmed += dropped;
    if (base) store->durable.base = *base;
    if (meta) store_keep_snapshot(store, meta);
    if (replace_log) store->tail = (struct store_tail){meta->index, meta->chain};
    return store_acknowledge(store, error);
}

enum error_code store_adopt(struct store *store, const struct raft_snapshot_meta *meta,
                            struct error *error)
{
    enum error_code code = store_check(store, error);
    if (code) return code;
    assert(meta->index > store->durable.snapshot.index && meta->index <= store->tail.index);
    return switch_to(store, meta, NULL, false, error);
}

enum error_code store_install(struct store *store, const struct raft_snapshot_meta *meta,
                              struct error *error)
{
    enum error_code code = store_check(store, error);
    if (code) return code;
    assert(meta->index > store->durable.snapshot.index);
    struct raft_log_base base = {meta->index, meta->term, meta->chain};
    raft_index first = store->durable.base.index + 1;
    bool rows = first <= store->tail.index && first <= meta->index;
    if ((code = switch_to(store, meta, &base, true, error))) return code;
    if (store->garbage == 0 && rows) store->garbage = first;
    return ERROR_OK;
}

enum error_code store_compact(struct store *store, raft_index index, struct error *error)
{
    const struct raft_snapshot_meta *snapshot = &store->durable.snapshot;
    struct raft_log_base base = {snapshot->index, snapshot->term, snapshot->chain};
    enum error_code code = store_check(store, error);
    if (code || index <= store->durable.base.index) return code;
    assert(index <= snapshot->index);
    raft_index first = store->durable.base.index + 1;
    if (index < snapshot->index && (code = store_read_base(store, index, &base, error)))
        return code;
    assert(base.index == index); /* the log has no gap up to its snapshot */
    if ((code = switch_to(store, NULL, &base, false, error))) return code;
    if (store->garbage == 0) store->garbage = first;
    return ERROR_OK;
}

/* ---- rows before the base ---- */

enum error_code store_find_garbage(struct store *store, struct error *error)
{
    int64_t first; /* without rows: the largest integer */
    enum error_code code = store_query_number(
        store, "SELECT ifnull(min(idx), 9223372036854775807) FROM log", &first, error);
    store->garbage = 0;
    if (code || first > (int64_t)store->durable.base.index) return code;
    if (first > 0) {
        store->garbage = (raft_index)first;
        return ERROR_OK;
    }
    return error_set(error, ERROR_CORRUPT,
                     "%s: the file is damaged: the log has a row %lld: " STORE_REBUILD,
                     store->names.database, (long long)first);
}

/* After "disk full" the next call tries again. */
enum error_code store_trim(struct store *store, struct error *error)
{
    if (store->garbage == 0) return ERROR_OK;
    struct error failure; /* entries that were in the journal have left gaps between the rows */
    if (store_find_garbage(store, &failure)) return store_fail(store, &failure, error);
    if (store->garbage == 0) return ERROR_OK;

    assert(store->garbage <= store->durable.base.index); /* no entry of the log is deleted */
    raft_index end = store->garbage + STORE_TRIM_ROWS;
    if (end > store->durable.base.index + 1) end = store->durable.base.index + 1;

    int result = store_begin(store);
    sqlite3_bind_int64(store->statements[STORE_TRIM], 1, (sqlite3_int64)end);
    if (result == SQLITE_OK) result = store_run(store, STORE_TRIM);
    int removed = result == SQLITE_OK ? sqlite3_changes(store->db) : 0;
    enum error_code code = store_commit(store, result, error);
    if (code == ERROR_DISK_FULL) return ERROR_OK;
    if (code) return code;

    store_watermark_commit(store);
    store->counters.trimmed += (uint64_t)removed;
    store->garbage = end > store->durable.base.index ? 0 : end;
    store->shrinking = true;
    return ERROR_OK;
}

/* ---- free pages ---- */

/* SQLite moves pages from the end of the file into free ones. The file becomes shorter at the next
 * checkpoint. */
enum error_code store_shrink(struct store *store, struct error *error)
{
    if (!store->shrinking) return ERROR_OK;
    int64_t pages;
    enum error_code code = store_query_number(store, "PRAGMA freelist_count", &pages, error);
    if (code) return code;

    if (pages <= store->checkpoint_pages / 2) {
        if (store->shrunk && store->frames > 0) store_checkpoint(store);
        store->shrinking = store->shrunk = false;
        return store_check(store, error);
    }

    char sql[48];
    snprintf(sql, sizeof sql, "PRAGMA incremental_vacuum(%" PRIu32 ")",
             store->checkpoint_pages / 4 + 1);
    int result = store_begin(store);
    if (result == SQLITE_OK) result = sqlite3_exec(store->db, sql, NULL, NULL, NULL);
    code = store_commit(store, result, error);
    if (code) return code == ERROR_DISK_FULL ? ERROR_OK : code;

    store_watermark_commit(store);
    store->shrunk = true;
    return store_check(store, error);
}
