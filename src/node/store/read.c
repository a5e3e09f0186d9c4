/* Reading entries, for followers and for applying after a restart. Every entry is verified. */
#include "node/store/internal.h"

#include "base/memory.h"
#include "raft/types/entry.h"

void store_entries_keep(struct store_entries *entries, const struct raft_entry *entry)
{
    entries->entries =
        memory_grow(entries->entries, entries->count, &entries->capacity, sizeof *entries->entries);
    struct raft_entry *kept = &entries->entries[entries->count++];
    *kept = *entry;
    struct slice bytes = entry->payload.bytes;
    kept->payload = (struct raft_payload){0};
    if (bytes.size == 0) return;
    struct blob *blob = blob_new(bytes.data, bytes.size);
    kept->payload = (struct raft_payload){blob, blob_slice(blob)};
}

int store_walk_rows(struct store *store, enum store_statement statement, raft_index first,
                    raft_index last, store_inspect_row *visit, void *context)
{
    sqlite3_stmt *row = store->statements[statement];
    sqlite3_bind_int64(row, 1, (sqlite3_int64)first);
    sqlite3_bind_int64(row, 2, (sqlite3_int64)last);

    int result;
    while ((result = sqlite3_step(row)) == SQLITE_ROW) {
        struct raft_entry entry;
        struct error damage;
        size_t size;
        struct slice bytes = store_column(row, 1);
        raft_index index = (raft_index)sqlite3_column_int64(row, 0);
        enum error_code code = raft_entry_decode(bytes, &entry, &size, &damage);
        if (!code && (size != bytes.size || entry.index != index))
            code = error_set(&damage, ERROR_CORRUPT, "its row holds something else");
        if (!visit(context, index, code ? NULL : &entry, &damage)) break;
    }

    sqlite3_reset(row);
    return result;
}

struct reading {
    struct store *store;
    struct store_entries *entries;
    raft_index next;
    size_t bytes, max_bytes;
};

static bool take(void *context, raft_index index, const struct raft_entry *entry,
                 const struct error *damage)
{
    struct reading *reading = context;
    struct error gap;
    if (index != reading->next) {
        if (reading->entries->count == 0) return false; /* the log begins later */
        error_set(&gap, ERROR_CORRUPT, STORE_GAP, index);
    }
    if (index != reading->next || !entry) {
        store_fail_entry(reading->store, reading->next, index != reading->next ? &gap : damage);
        return false;
    }
    reading->next++;
    reading->bytes += raft_entry_size(entry);
    if (reading->entries->count > 0 && reading->bytes > reading->max_bytes) return false;
    store_entries_keep(reading->entries, entry);
    return reading->bytes < reading->max_bytes;
}

/* Returns true if all rows up to `last` were there, and more entries are wanted. */
static bool read_rows(struct reading *reading, raft_index last)
{
    int result = store_walk_rows(reading->store, STORE_READ, reading->next, last, take, reading);
    if (result != SQLITE_ROW && result != SQLITE_DONE)
        store_fail_sql(reading->store, "cannot be read", result, NULL);
    return result == SQLITE_DONE && reading->next > last;
}

enum error_code store_read(struct store *store, raft_index first, raft_index last, size_t max_bytes,
                           struct store_entries *entries, struct error *error)
{
    *entries = (struct store_entries){0};
    struct reading reading = {store, entries, first, 0, max_bytes};
    /* Entries up to the base have been compacted, even if their rows still exist. */
    bool more = !store->failure.code && first > store->durable.base.index;
    while (more && first <= last && first <= INT64_MAX) {
        struct journal_span span = journal_span(store, first);
        if (span.last > last) span.last = last;
        more = span.segment ? journal_walk(store, span.segment, first, span.last, take, &reading)
                            : read_rows(&reading, span.last);
        first = span.last + 1;
    }
    if (store->failure.code) store_entries_free(entries);
    return store_check(store, error);
}

void store_entries_free(struct store_entries *entries)
{
    for (size_t i = 0; i < entries->count; i++)
        raft_entry_drop(&entries->entries[i]);
    memory_free(entries->entries);
    *entries = (struct store_entries){0};
}

enum error_code store_read_base(struct store *store, raft_index index, struct raft_log_base *base,
                                struct error *error)
{
    struct store_entries found;
    enum error_code code = store_read(store, index, index, 0, &found, error);
    if (found.count > 0)
        *base = (struct raft_log_base){index, found.entries[0].term, found.entries[0].chain};
    store_entries_free(&found);
    return code;
}
