/* Reading entries, for followers and for applying after a restart. Every entry is verified. */
#include "store/internal.h"

#include "base/memory.h"
#include "raft/entry.h"

#include <string.h>

void store_entries_keep(struct store_entries *entries, const struct raft_entry *entry)
{
    entries->entries = memory_grow(entries->entries, entries->count, &entries->capacity, sizeof *entries->entries);
    struct raft_entry *kept = &entries->entries[entries->count++];
    *kept = *entry;
    struct slice bytes = entry->payload.bytes;
    kept->payload = (struct raft_payload){0};
    if (bytes.size == 0) return;
    struct blob *blob = blob_new(bytes.data, bytes.size);
    kept->payload = (struct raft_payload){blob, slice_of(blob->data, blob->size)};
}

struct reading {
    struct store *store;
    struct store_entries *entries;
    size_t bytes, max_bytes;
};

static bool take(void *context, raft_index index, const struct raft_entry *entry, const struct error *damage)
{
    struct reading *reading = context;
    if (!entry) {
        store_fail_entry(reading->store, index, damage, NULL);
        return false;
    }
    reading->bytes += raft_entry_size(entry);
    if (reading->entries->count > 0 && reading->bytes > reading->max_bytes) return false;
    store_entries_keep(reading->entries, entry);
    return reading->bytes < reading->max_bytes;
}

/* true: all of them were there, and more are wanted. */
static bool read_rows(struct reading *reading, raft_index index, raft_index last)
{
    sqlite3_stmt *row = reading->store->statements[STORE_READ];
    sqlite3_bind_int64(row, 1, (sqlite3_int64)index);
    sqlite3_bind_int64(row, 2, (sqlite3_int64)last);
    struct raft_entry entry;
    struct error damage;
    size_t size;
    int result;
    for (; (result = sqlite3_step(row)) == SQLITE_ROW; index++) {
        bool begins_later = reading->entries->count == 0 && sqlite3_column_int64(row, 0) != (sqlite3_int64)index;
        if (begins_later) break;
        if (!take(reading, index, store_row_decode(row, index, &entry, &size, &damage) ? NULL : &entry, &damage)) break;
    }
    if (result != SQLITE_ROW && result != SQLITE_DONE) store_fail_sql(reading->store, "cannot be read", result, NULL);
    sqlite3_reset(row);
    return result == SQLITE_DONE && index > last;
}

enum error_code store_read(struct store *store, raft_index first, raft_index last, size_t max_bytes,
                           struct store_entries *entries, struct error *error)
{
    *entries = (struct store_entries){0};
    struct reading reading = {store, entries, 0, max_bytes};
    bool more = !store->failure.code && first > store->durable.base.index; /* or else deleted, or waiting for that */
    while (more && first <= last && first <= INT64_MAX) {
        struct journal_span span = journal_span(store, first);
        if (span.last > last) span.last = last;
        more = span.segment ? journal_walk(store, span.segment, first, span.last, take, &reading)
                            : read_rows(&reading, first, span.last);
        first = span.last + 1;
    }
    if (store->failure.code) store_entries_free(entries);
    return store_check(store, error);
}

void store_entries_free(struct store_entries *entries)
{
    for (size_t i = 0; i < entries->count; i++) raft_entry_drop(&entries->entries[i]);
    memory_free(entries->entries);
    *entries = (struct store_entries){0};
}

enum error_code store_row_decode(sqlite3_stmt *row, raft_index expected, struct raft_entry *entry, size_t *size,
                                 struct error *error)
{
    struct slice bytes = store_column(row, 1);
    raft_index index = (raft_index)sqlite3_column_int64(row, 0);
    if (index != expected)
        return error_set(error, ERROR_CORRUPT, "missing: the next is %llu", (unsigned long long)index);
    enum error_code code = raft_entry_decode(bytes, entry, size, error);
    if (code) return code;
    if (*size == bytes.size && entry->index == index) return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "its row holds something else");
}
