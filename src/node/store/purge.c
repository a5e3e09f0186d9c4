/*
 * Purging: removing the remains of deleted entries from the files of the log.
 *
 * Compaction alone leaves the bytes of an entry in free pages of the database, in old frames of the
 * WAL, before the first entry of a segment, and after the last batch of a reused segment.
 * Overwriting them all the time would double the writes of the log, so it is done on request, in
 * steps of store_maintain:
 *
 * 1. Once the rows before the base are deleted, VACUUM rewrites the database, and replaces the WAL.
 *    This is one transaction, during which appends wait. It is small, because the log has just been
 *    compacted.
 * 2. The entries in the journal are moved into the database, and its files are deleted. Appends go
 *    to the database meanwhile.
 *
 * Each step is an ordinary transaction or checkpoint, so a crash loses nothing. The progress is not
 * stored: the next process is asked again.
 */
#include "node/store/internal.h"

#include <stdio.h>

bool store_purge(struct store *store, raft_index index)
{
    if (index > store->durable.base.index) return false;
    if (index != store->purge_index) store->purge_stage = PURGE_DATABASE;
    store->purge_index = index;
    return store->purge_stage == PURGE_NONE;
}

/* The watermark does not allow an empty WAL beside a running store. So the WAL is not truncated by
 * a checkpoint, but by the first commit after one, to the frames of that commit. */
static enum error_code vacuum(struct store *store, struct error *error)
{
    int64_t limit;
    char sql[64];
    store_checkpoint(store);
    enum error_code code = store_check(store, error);
    if (!code) code = store_query_number(store, "PRAGMA journal_size_limit", &limit, error);
    if (code) return code;

    store->journal.before = store->journal.map;
    int result = store->frames > 0
                     ? SQLITE_FULL /* the checkpoint has found no space */
                     : sqlite3_exec(store->db, "PRAGMA journal_size_limit = 0; VACUUM; BEGIN", NULL,
                                    NULL, NULL);
    code = store_commit(store, result, error);
    snprintf(sql, sizeof sql, "PRAGMA journal_size_limit = %" PRId64, limit);
    sqlite3_exec(store->db, sql, NULL, NULL, NULL);

    if (!code) code = store_acknowledge(store, error);
    if (code) return code == ERROR_DISK_FULL ? ERROR_OK : code;
    store_checkpoint(store);
    if (store->frames == 0) store->purge_stage = PURGE_JOURNAL;
    return store_check(store, error);
}

enum error_code store_purge_step(struct store *store, struct error *error)
{
    if (store->purge_stage == PURGE_DATABASE && store->garbage == 0) return vacuum(store, error);
    if (store->purge_stage != PURGE_JOURNAL) return ERROR_OK;
    if (store->journal.map.count > 0) return journal_drain(store, error);
    struct error failure;
    store->journal.demand = store->journal.wanted = 0;
    if (journal_delete_unused(store, &failure)) return store_fail(store, &failure, error);
    store->purge_stage = PURGE_NONE;
    return ERROR_OK;
}
