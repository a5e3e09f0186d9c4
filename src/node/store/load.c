/*
 * Reads everything at open. The store verifies the content of the rows: every checksum, entries
 * without gaps from the snapshot on, each chained to the one before, and terms that never decrease.
 * SQLite verifies the file's structure (quick_check: pages, free list, order of keys), where damage
 * would cause errors later. quick_check comes last, because it reports an unreadable page as
 * damaged, while a read reports the actual error.
 *
 * With the option `history`, only the `trailing_entries` entries before the snapshot, and those
 * after it, are verified here. Older entries are verified when they are read.
 */
#include "node/store/internal.h"

#include "base/memory.h"
#include "raft/types/entry.h"

#include <stdio.h>
#include <string.h>

/* ---- the log ---- */

static enum error_code reject_file(const char *file, enum error_code code, const char *what,
                                   struct error *error)
{
    if (code != ERROR_CORRUPT) return error_set(error, code, "%s: %s", file, what);
    return error_set(error, code, "%s: the file is damaged: %.250s: " STORE_REBUILD, file, what);
}

static enum error_code reject(const struct store *store, enum error_code code, const char *what,
                              struct error *error)
{
    return reject_file(store->names.database, code, what, error);
}

static void note_run(struct store *store, const struct raft_entry *entry)
{
    store->runs = memory_grow(store->runs, store->durable.run_count, &store->run_capacity,
                              sizeof *store->runs);
    store->runs[store->durable.run_count++] = (struct raft_term_run){entry->index, entry->term};
}

struct loading {
    struct store *store;
    enum error_code code;
    struct error *error;
};

static bool reject_entry(struct loading *loading, raft_index index, enum error_code code,
                         const char *text)
{
    char what[400];
    snprintf(what, sizeof what, "entry %llu: %.300s", (unsigned long long)index, text);
    loading->code =
        reject_file(journal_span(loading->store, index).file, code, what, loading->error);
    return false;
}

static bool load_entry(void *context, raft_index index, const struct raft_entry *entry,
                       const struct error *damage)
{
    struct loading *loading = context;
    struct store *store = loading->store;
    struct raft_durable *durable = &store->durable;

    if (index != store->tail.index + 1) {
        struct error gap;
        error_set(&gap, ERROR_CORRUPT, STORE_GAP, index);
        return reject_entry(loading, store->tail.index + 1, gap.code, gap.text);
    }
    if (!entry) return reject_entry(loading, index, damage->code, damage->text);

    raft_term before =
        durable->run_count ? store->runs[durable->run_count - 1].term : durable->base.term;
    const struct raft_log_base last = {store->tail.index, before, store->tail.chain};
    const char *wrong = store_entry_problem(entry, &last, &durable->snapshot);
    if (wrong) return reject_entry(loading, index, ERROR_CORRUPT, wrong);

    if (entry->term != before || durable->run_count == 0) note_run(store, entry);
    if (entry->type == RAFT_CONFIGURATION) store_entries_keep(&store->configurations, entry);
    if (entry->type == RAFT_SKIP) store_entries_keep(&store->skips, entry);
    if (entry->type == RAFT_REWIND) durable->last_rewind = index;
    durable->last_time_ms = entry->time_ms;
    store->tail = (struct store_tail){index, entry->chain};
    return true;
}

static void load_rows(struct loading *loading, raft_index last)
{
    struct store *store = loading->store;
    if (loading->code) return;
    int result =
        store_walk_rows(store, STORE_READ, store->tail.index + 1, last, load_entry, loading);
    if (!loading->code && result != SQLITE_DONE)
        loading->code = store_fail_sql(store, "cannot be read", result, loading->error);
}

static enum error_code load_entries(struct store *store, struct error *error)
{
    struct loading loading = {store, ERROR_OK, error};
    for (size_t i = 0; i < store->journal.map.count && !loading.code; i++) {
        struct journal_segment *segment = &store->journal.map.segments[i];
        raft_index first = segment->first > store->loaded.base.index ? segment->first
                                                                     : store->loaded.base.index + 1;
        load_rows(&loading, first - 1);
        if (!loading.code && store->tail.index + 1 != first)
            reject_entry(&loading, store->tail.index + 1, ERROR_CORRUPT, "missing");
        if (!loading.code) journal_walk(store, segment, first, segment->last, load_entry, &loading);
    }
    load_rows(&loading, INT64_MAX);
    if (!loading.code && store->journal.map.open &&
        journal_open_segment(&store->journal)->last != store->tail.index)
        return reject(store, ERROR_CORRUPT, STORE_OTHER_END, error);
    return loading.code;
}

static enum error_code load_journal(struct store *store, struct error *error)
{
    struct error failure;
    if (journal_load_map(store, &failure)) return reject(store, failure.code, failure.text, error);
    if (journal_find_end(store, &failure) == ERROR_OK) return ERROR_OK;
    const char *file = journal_slot(store, journal_open_segment(&store->journal)->slot)->name;
    return reject_file(file, failure.code, failure.text, error);
}

/* Raft does not need the history, so a start does not wait for it to be read. */
static enum error_code skip_history(struct store *store, const struct store_options *options,
                                    struct error *error)
{
    raft_index snapshot = store->durable.snapshot.index,
               index = snapshot - options->trailing_entries;
    if (!options->history || snapshot <= store->durable.base.index + options->trailing_entries)
        return ERROR_OK;
    enum error_code code = store_read_base(store, index, &store->loaded.base, error);
    /* If that entry is missing, all entries are loaded, which reports the gap. */
    if (store->loaded.base.index > 0)
        store->tail = (struct store_tail){index, store->loaded.base.chain};
    return code;
}

static enum error_code load_log(struct store *store, const struct store_options *options,
                                struct error *error)
{
    struct raft_durable *durable = &store->durable;
    if (durable->base.index > durable->snapshot.index)
        return reject(store, ERROR_CORRUPT, "the log begins after its snapshot", error);

    store->tail = (struct store_tail){durable->base.index, durable->base.chain};
    enum error_code code = skip_history(store, options, error);
    if (!code) code = load_entries(store, error);
    if (!code && store->tail.index < durable->snapshot.index)
        code = reject(store, ERROR_CORRUPT, "the log ends before its snapshot", error);

    store->hard_state = durable->hard_state;
    durable->last_index = store->tail.index;
    durable->last_chain = store->tail.chain;
    durable->runs = store->runs;
    durable->configurations = store->configurations.entries;
    durable->configuration_count = store->configurations.count;
    durable->skips = store->skips.entries;
    durable->skip_count = store->skips.count;
    return code;
}

const char *store_entry_problem(const struct raft_entry *entry, const struct raft_log_base *before,
                                const struct raft_snapshot_meta *snapshot)
{
    if (before && entry->chain != raft_entry_chain(entry, before->chain))
        return "it does not continue the one before";
    if (before && entry->term < before->term) return "its term is lower than the one before";
    bool same = entry->term == snapshot->term && entry->chain == snapshot->chain;
    return entry->index != snapshot->index || same
               ? NULL
               : "it is not the one that the snapshot ends with";
}

/* ---- meta ---- */

enum error_code store_read_row(struct store *store, int key, const char *name, struct blob **row,
                               struct error *error)
{
    sqlite3_stmt *statement = NULL;
    enum error_code code = ERROR_OK;
    int result = sqlite3_prepare_v2(store->db, "SELECT bytes FROM meta WHERE key = ?1", -1,
                                    &statement, NULL);
    if (result == SQLITE_OK) result = sqlite3_bind_int64(statement, 1, key);
    if (result == SQLITE_OK) result = sqlite3_step(statement);

    if (result == SQLITE_ROW) {
        struct slice bytes = store_column(statement, 0);
        *row = blob_new(bytes.data, bytes.size);
    } else if (result == SQLITE_DONE) {
        code = error_set(error, ERROR_CORRUPT, "%s: its row is missing", name);
    } else {
        code = error_set(error, store_error_of(result), "%s: its row cannot be read: %s", name,
                         sqlite3_errmsg(store->db));
    }
    sqlite3_finalize(statement);
    return code;
}

enum error_code store_read_meta(struct store *store, enum store_meta_key key,
                                struct store_meta *meta, struct error *error)
{
    struct blob **row = &store->rows[key];
    enum error_code code = store_read_row(store, (int)key, store_meta_name(key), row, error);
    return code ? code : store_meta_decode(slice_of((*row)->data, (*row)->size), key, meta, error);
}

static enum error_code load_meta(struct store *store, struct error *error)
{
    struct store_meta meta = {0};
    struct error failure;
    for (int key = STORE_META_IDENTITY; key < STORE_META_ROWS; key++) {
        enum error_code code = store_read_meta(store, (enum store_meta_key)key, &meta, &failure);
        if (code) return reject(store, code, failure.text, error);
    }
    store->identity = meta.identity;
    store->first_configuration = meta.first;
    store->durable.hard_state = meta.hard_state;
    store->durable.snapshot = meta.snapshot;
    store->durable.base = meta.base;
    if ((meta.identity.cluster == 0) == (meta.first.size == 0)) return ERROR_OK;
    return reject(store, ERROR_CORRUPT, "a cluster without its first configuration", error);
}

static enum error_code check_owner(const struct store *store, const struct store_options *options,
                                   struct error *error)
{
    if (!options->id || strcmp(options->id, store->identity.id) == 0) return ERROR_OK;
    return error_set(error, ERROR_ID_MISMATCH,
                     "%s: this data folder belongs to node '%s', but this node was started as "
                     "'%s': use its own folder or its own id",
                     store->names.folder, store->identity.id, options->id);
}

/* ---- all of it ---- */

static enum error_code check_structure(struct store *store, struct error *error)
{
    sqlite3_stmt *statement = NULL;
    int result = sqlite3_prepare_v2(store->db, "PRAGMA quick_check(1)", -1, &statement, NULL);
    if (result == SQLITE_OK) result = sqlite3_step(statement);
    enum error_code code = ERROR_OK;
    if (result != SQLITE_ROW) {
        code = store_fail_sql(store, "cannot be checked", result, error);
    } else if (strcmp((const char *)sqlite3_column_text(statement, 0), "ok") != 0) {
        char what[256]; /* one line: SQLite may write several */
        snprintf(what, sizeof what, "%s", (const char *)sqlite3_column_text(statement, 0));
        for (char *at = what; *at; at++)
            *at = *at == '\n' ? ' ' : *at;
        code = reject(store, ERROR_CORRUPT, what, error);
    }
    sqlite3_finalize(statement);
    return code;
}

enum error_code store_load(struct store *store, const struct store_options *options,
                           struct error *error)
{
    enum error_code code = load_meta(store, error);
    if (!code) code = check_owner(store, options, error);
    if (!code) code = load_journal(store, error);
    if (!code) code = load_log(store, options, error);
    if (!code) code = store_find_garbage(store, error);
    if (code) return code;
    /* Only quick_check reads the free list. If a second run succeeds, the first one met a read
     * error, not damage. */
    code = check_structure(store, error);
    if (code != ERROR_CORRUPT || store->failure.code || check_structure(store, NULL)) return code;
    return reject(store, ERROR_IO,
                  "a page could not be read: check the system log, then start the node again",
                  error);
}
