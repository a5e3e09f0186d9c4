/*
 * Writing: any number of raft_persist in one transaction, unless the journal takes them
 * (journal/append.c).
 *
 * A vote becomes durable with the one COMMIT of the store_persist that carries it, together with
 * every entry of that call. After "disk full" nothing was written: frames go to the WAL only at
 * COMMIT, and SQLite rolls the transaction back before its commit frame is complete. Any other
 * failure breaks the store, and nothing is tried again.
 */
#include "node/store/internal.h"

#include "base/hash.h"
#include "node/store/walscan.h"
#include "raft/types/entry.h"

#include <assert.h>
#include <string.h>

/* ---- one write ---- */

static void count(struct store *store, const struct raft_persist *const *writes, size_t write_count)
{
    store->counters.writes += write_count;
    for (size_t i = 0; i < write_count; i++) {
        store->counters.entries += writes[i]->entry_count;
        for (size_t j = 0; j < writes[i]->entry_count; j++)
            store->counters.bytes += raft_entry_size(&writes[i]->entries[j]);
    }
}

static int truncate_from(struct store *store, raft_index from, struct store_tail *tail,
                         struct error *error)
{
    assert(from <= tail->index);
    const struct raft_snapshot_meta *snapshot = &store->durable.snapshot;
    raft_index kept = snapshot->index;
    if (store->watermark.committed > kept) kept = store->watermark.committed;
    if (from <= kept) {
        error_set(error, ERROR_INTERNAL,
                  "asked to truncate from %llu, but the log up to %llu is committed",
                  (unsigned long long)from, (unsigned long long)kept);
        return SQLITE_OK;
    }

    struct raft_log_base left = store->durable.base;
    if (from - 1 > left.index && store_read_base(store, from - 1, &left, error)) return SQLITE_OK;
    if (left.index != from - 1) return SQLITE_CORRUPT;

    journal_end_at(&store->journal, left.index);
    sqlite3_bind_int64(store->statements[STORE_TRUNCATE], 1, (sqlite3_int64)from);
    int result = store_run(store, STORE_TRUNCATE);
    if (result == SQLITE_OK) *tail = (struct store_tail){left.index, left.chain};
    return result;
}

int store_insert(struct store *store, const struct raft_entry *entry)
{
    assert(!sqlite3_get_autocommit(store->db)); /* a transaction is open */
    buffer_clear(&store->scratch);
    raft_entry_encode(entry, &store->scratch);
    sqlite3_stmt *statement = store->statements[STORE_APPEND];
    sqlite3_bind_int64(statement, 1, (sqlite3_int64)entry->index);
    sqlite3_bind_blob64(statement, 2, store->scratch.data, store->scratch.size, SQLITE_STATIC);
    store->counters.inserted++;
    return store_run(store, STORE_APPEND);
}

/* The next start would reject an entry that does not continue the log, so it is rejected now. */
static int append(struct store *store, const struct raft_entry *entry, struct store_tail *tail,
                  struct error *error)
{
    if (entry->index != tail->index + 1 || entry->chain != raft_entry_chain(entry, tail->chain)) {
        error_set(error, ERROR_INTERNAL,
                  "asked to append entry %llu, which does not continue the log that ends at %llu",
                  (unsigned long long)entry->index, (unsigned long long)tail->index);
        return SQLITE_OK;
    }
    if (store->journal.map.open) journal_end_at(&store->journal, tail->index);
    int result = store_insert(store, entry);
    if (result == SQLITE_OK) *tail = (struct store_tail){entry->index, entry->chain};
    return result;
}

/* Returns SQLite's result. Sets *error if the write itself is invalid. */
static int carry_out(struct store *store, const struct raft_persist *write, struct store_tail *tail,
                     struct error *error)
{
    int result = SQLITE_OK;
    if (write->has_hard_state) {
        const struct store_meta row = {.hard_state = write->hard_state};
        result = store_set_meta(store, STORE_ROW(HARD_STATE), &row);
    }
    if (write->truncate_from && write->truncate_from <= tail->index && result == SQLITE_OK)
        result = truncate_from(store, write->truncate_from, tail, error);
    for (size_t i = 0; i < write->entry_count && result == SQLITE_OK && !error->code; i++)
        result = append(store, &write->entries[i], tail, error);
    return result;
}

int store_set_meta(struct store *store, unsigned keys, const struct store_meta *meta)
{
    int result = SQLITE_OK;
    for (int key = STORE_META_IDENTITY; key < STORE_META_ROWS && result == SQLITE_OK; key++) {
        if ((keys >> key & 1) == 0) continue;
        buffer_clear(&store->scratch);
        store_meta_encode(meta, (enum store_meta_key)key, &store->scratch);
        result = store_set_row(store, key);
    }
    return result;
}

int store_set_row(struct store *store, int key)
{
    assert(!sqlite3_get_autocommit(store->db)); /* a transaction is open */
    sqlite3_stmt *statement = store->statements[STORE_SET_META];
    sqlite3_bind_int64(statement, 1, key);
    sqlite3_bind_blob64(statement, 2, store->scratch.data, store->scratch.size, SQLITE_STATIC);
    int result = store_run(store, STORE_SET_META);
    return result == SQLITE_OK && sqlite3_changes(store->db) != 1 ? SQLITE_CORRUPT : result;
}

/* ---- transactions ---- */

/* Carries out the writes in the open transaction, commits it and acknowledges it. `result` is
 * SQLite's so far. */
static enum error_code commit_writes(struct store *store, int result,
                                     const struct raft_persist *const *writes, size_t write_count,
                                     struct error *error)
{
    struct store_tail tail = store->tail;
    struct error broken = {0};
    for (size_t i = 0; i < write_count && result == SQLITE_OK && !broken.code; i++)
        result = carry_out(store, writes[i], &tail, &broken);
    if (broken.code) return store_fail(store, &broken, error);
    enum error_code code = store_commit(store, result, error);
    if (code) return code;
    assert(tail.index >= store->durable.snapshot.index);
    store->tail = tail;
    for (size_t i = 0; i < write_count; i++) {
        if (writes[i]->has_hard_state) store->hard_state = writes[i]->hard_state;
        if (writes[i]->committed > store->watermark.committed)
            store->watermark.committed = writes[i]->committed;
    }
    return store_acknowledge(store, error);
}

enum error_code store_persist(struct store *store, const struct raft_persist *const *writes,
                              size_t write_count, struct error *error)
{
    enum error_code code = store_check(store, error);
    if (code || write_count == 0) return code;
    bool journaled;
    code = journal_persist(store, writes, write_count, &journaled, error);
    if (!code && !journaled)
        code = commit_writes(store, store_begin(store), writes, write_count, error);
    if (code) return code;
    count(store, writes, write_count);
    if (!journaled &&
        store->frames >= (uint64_t)store->checkpoint_pages * STORE_CHECKPOINT_FORCE_FACTOR)
        store_checkpoint(store);
    return ERROR_OK;
}

enum error_code store_bootstrap(struct store *store, struct slice configuration, uint64_t cluster,
                                struct error *error)
{
    enum error_code code = store_check(store, error);
    if (code) return code;
    assert(store->identity.cluster == 0 && store->tail.index == 0);
    struct store_meta rows = {
        .identity = store->identity, .snapshot = store->durable.snapshot, .first = configuration};
    rows.identity.cluster = cluster;
    rows.snapshot.configuration = configuration;
    int result = store_begin(store);
    if (result == SQLITE_OK)
        result = store_set_meta(store, STORE_ROW(IDENTITY) | STORE_ROW(SNAPSHOT) | STORE_ROW(FIRST),
                                &rows);
    if ((code = store_commit(store, result, error))) return code;
    store->identity = rows.identity;
    store_keep_snapshot(store, &rows.snapshot);
    return store_acknowledge(store, error);
}

/* The fields of the store still describe the old cluster afterwards, so the caller must close
 * it. */
enum error_code store_recover(struct store *store, const struct store_recovery *recovery,
                              struct error *error)
{
    enum error_code code = store_check(store, error);
    if (code) return code;
    assert(store->identity.cluster != 0 && recovery->entry->index == store->tail.index + 1);
    const struct raft_persist write = {.has_hard_state = true,
                                       .hard_state = recovery->hard_state,
                                       .entries = recovery->entry,
                                       .entry_count = 1,
                                       /* by the operator's decision */
                                       .committed = recovery->entry->index};
    store->identity.cluster = recovery->cluster;
    int result = store_begin(store);
    const struct store_meta rows = {.identity = store->identity,
                                    .first = recovery->first_configuration};
    if (result == SQLITE_OK)
        result = store_set_meta(store, STORE_ROW(IDENTITY) | STORE_ROW(FIRST), &rows);
    return commit_writes(store, result, &(const struct raft_persist *){&write}, 1, error);
}

int store_begin(struct store *store)
{
    assert(sqlite3_get_autocommit(store->db)); /* no transaction is open */
    store->journal.before = store->journal.map;
    return store_run(store, STORE_BEGIN);
}

enum error_code store_commit(struct store *store, int result, struct error *error)
{
    const char *doing = "cannot be written";
    bool has_map = store->journal.before.count > 0 || store->journal.map.count > 0;
    if (result == SQLITE_OK && has_map) result = journal_write_map(store);
    if (result == SQLITE_OK) {
        doing = "cannot be committed";
        result = store_run(store, STORE_COMMIT);
    }
    if (result == SQLITE_OK) {
        store->counters.commits++;
        return ERROR_OK;
    }

    if (store_error_of(result) != ERROR_DISK_FULL)
        return store_fail_sql(store, doing, result, error);
    if (!sqlite3_get_autocommit(store->db)) {
        int undone = store_run(store, STORE_ROLLBACK);
        if (undone != SQLITE_OK)
            return store_fail_sql(store, "cannot be rolled back", undone, error);
    }

    store->journal.map = store->journal.before;
    store->counters.rejections++;
    struct error failure;
    if (journal_free_space(store, &failure)) return store_fail(store, &failure, error);
    return error_set(error, ERROR_DISK_FULL, "%s: the disk is full: nothing was written",
                     store->names.database);
}

/* ---- checkpoints ---- */

/* After "disk full" the WAL is still complete and the store usable: the next call tries again. Any
 * other failure is final, above all a failed sync: the commits are in the WAL and remain valid, but
 * this process must stop. */
void store_checkpoint(struct store *store)
{
    assert(sqlite3_get_autocommit(store->db)); /* no transaction is open */
    int in_wal = 0, copied = 0;
    int result =
        sqlite3_wal_checkpoint_v2(store->db, "main", SQLITE_CHECKPOINT_PASSIVE, &in_wal, &copied);
    if (result != SQLITE_OK) {
        store_fail_sql(store, "checkpoint failed", result, NULL);
        return;
    }
    if (in_wal != copied) return;
    store->frames = 0;
    store->generation_known = false;
    store->counters.checkpoints++;
}

int store_note_frames(void *context, sqlite3 *db, const char *schema, int frames)
{
    (void)db;
    (void)schema;
    ((struct store *)context)->frames = (uint32_t)frames;
    return SQLITE_OK;
}

/* ---- the watermark ---- */

/* On a full file system that copies on write, the watermark stays old. Any other failure breaks the
 * store. */
static void write_watermark(struct store *store)
{
    struct error failure;
    store_update_watermark(store);
    store->watermark_unsynced = true;
    if (store_watermark_write(&store->watermark_file, &store->watermark, &failure))
        store_fail(store, &failure, NULL);
}

static enum error_code sync_watermark(struct store *store, struct error *error)
{
    struct error failure;
    bool due = store->watermark_unsynced && store->failure.code == ERROR_OK;
    store->watermark_unsynced = false;
    if (due && store_file_sync(&store->watermark_file, &failure)) store_fail(store, &failure, NULL);
    return store_check(store, error);
}

void store_watermark_commit(struct store *store)
{
    struct error failure;
    if (store->frames == 0) return; /* the commit changed nothing, and the WAL is empty */
    store->watermark.frames = store->frames;
    if (!store->generation_known && store_read_generation(store, &failure))
        store_fail(store, &failure, NULL);
    else
        write_watermark(store);
}

/* Only a later commit in the WAL proves that this one was acknowledged (walscan.h), and there may
 * never be one. So the watermark is synced, and provides that proof even after a power loss. */
enum error_code store_acknowledge(struct store *store, struct error *error)
{
    store_watermark_commit(store);
    return sync_watermark(store, error);
}

enum error_code store_sync_watermark(struct store *store, raft_index committed, struct error *error)
{
    struct store_watermark *watermark = &store->watermark;
    bool more_committed = committed > watermark->committed && committed <= store->tail.index;
    if (more_committed) watermark->committed = committed;
    if (store->failure.code == ERROR_OK && (more_committed || watermark->last != store->tail.index))
        write_watermark(store);
    return sync_watermark(store, error);
}

void store_update_watermark(struct store *store)
{
    const struct raft_durable *durable = &store->durable;
    struct store_watermark *watermark = &store->watermark;
    assert(durable->base.index <= durable->snapshot.index);
    assert(durable->snapshot.index <= store->tail.index);
    if (durable->snapshot.index > watermark->committed)
        watermark->committed = durable->snapshot.index;
    watermark->last = store->tail.index;
    watermark->fingerprint =
        store_fingerprint(&store->journal, store->identity.cluster, &store->hard_state, store->tail,
                          &durable->snapshot, durable->base.index);
}

/* The database does not know where an open segment ends: the segment's salt stands for the end of
 * the log. */
uint64_t store_fingerprint(struct journal *journal, uint64_t cluster,
                           const struct raft_hard_state *hard_state, struct store_tail tail,
                           const struct raft_snapshot_meta *snapshot, raft_index base)
{
    if (journal->map.open) tail = (struct store_tail){0, journal_open_segment(journal)->salt};
    const uint64_t numbers[] = {cluster,         hard_state->term, tail.index, tail.chain,
                                snapshot->index, snapshot->chain,  base};
    uint8_t bytes[sizeof numbers];
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        put_u64(bytes + 8 * i, numbers[i]);
    const char *vote = hard_state->vote.text;
    uint64_t fingerprint = hash_seeded(bytes, sizeof bytes, hash_bytes(vote, strlen(vote)));
    return fingerprint ? fingerprint : 1;
}

enum error_code store_read_generation(struct store *store, struct error *error)
{
    struct store_file wal = {NULL, store->names.wal};
    uint8_t header[STORE_WAL_HEADER_SIZE];
    uint32_t page_size;
    sqlite3_file_control(store->db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &wal.handle);
    enum error_code code = store_file_read(&wal, 0, header, sizeof header, error);
    if (code) return code;
    store->generation_known = store_wal_header(header, &store->watermark.generation, &page_size);
    if (store->generation_known) return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "%s: offset 0: its header is damaged", store->names.wal);
}
