/* Appending a batch to the open segment: by store_persist, or by a caller that does the write itself (store.h). */
#include "store/internal.h"

#include "raft/entry.h"

#include <errno.h>
#include <stdatomic.h>

/* The bytes of the entries; 0: these writes are not a plain append. A configuration is not one: a node that has dropped
 * its last batch must still know who the voters are. */
static uint64_t plain_bytes(const struct raft_persist *const *writes, size_t count)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        if (writes[i]->has_hard_state || writes[i]->truncate_from) return 0;
        for (size_t j = 0; j < writes[i]->entry_count; j++) {
            if (writes[i]->entries[j].type == RAFT_CONFIGURATION) return 0;
            bytes += raft_entry_size(&writes[i]->entries[j]);
        }
    }
    return bytes;
}

static bool has_room(const struct journal_writer *writer, uint64_t size)
{
    return writer->file.file.name && !writer->failure && size <= writer->segment.size - writer->segment.end;
}

/* An entry that does not continue the log is left to the transaction, which says so. */
static bool encode(struct journal *journal, const struct raft_persist *const *writes, size_t count, uint64_t bytes,
                   struct store_append *append)
{
    struct journal_writer *writer = &journal->writer;
    uint64_t size = journal_batch_size(bytes, journal->block);
    if (bytes == 0 || !has_room(writer, size)) return false;
    struct journal_batch batch = {.offset = writer->segment.end, .size = (uint32_t)size, .bytes = (uint32_t)bytes,
                                  .first = writer->segment.last + 1, .committed = writer->committed};
    uint64_t chain = writer->chain;
    uint8_t *data = journal_aligned(&writer->memory, batch.size);
    writer->memory.size += JOURNAL_HEAD_SIZE;
    for (size_t i = 0; i < count; i++) {
        if (writes[i]->committed > batch.committed) batch.committed = writes[i]->committed;
        for (size_t j = 0; j < writes[i]->entry_count; j++, batch.entries++) {
            const struct raft_entry *entry = &writes[i]->entries[j];
            chain = raft_entry_chain(entry, chain);
            if (entry->index != batch.first + batch.entries || entry->chain != chain) return false;
            batch.last_term = entry->term;
            raft_entry_encode(entry, &writer->memory);
        }
    }
    journal_batch_encode(&batch, writer->segment.salt, data);
    writer->batch = batch;
    writer->batch_chain = chain;
    writer->batch_writes = count;
    *append = (struct store_append){writer->file.descriptor, batch.offset, slice_of(data, batch.size)};
    return true;
}

bool store_append_begin(struct store *store, const struct raft_persist *const *writes, size_t count,
                        struct store_append *append)
{
    return store->journal.writer.seal && encode(&store->journal, writes, count, plain_bytes(writes, count), append);
}

bool store_append_end(struct store *store, int64_t result, struct store_counters *counters)
{
    struct journal_writer *writer = &store->journal.writer;
    const struct journal_batch *batch = &writer->batch;
    writer->failure = journal_errno(result, batch->size);
    if (writer->failure) return false;
    journal_note_stop(&writer->segment, writer->stops, batch);
    writer->segment.end += batch->size;
    writer->segment.last += batch->entries;
    writer->segment.entries += batch->entries;
    writer->segment.bytes += batch->bytes;
    writer->chain = writer->batch_chain;
    writer->committed = batch->committed;
    if (writer->seal) atomic_store_explicit(writer->seal, journal_seal_encode(&writer->segment), memory_order_relaxed);
    counters->commits++;
    counters->writes += writer->batch_writes;
    counters->entries += batch->entries;
    counters->bytes += batch->bytes;
    return true;
}

void store_catch_up(struct store *store)
{
    const struct journal_writer *writer = &store->journal.writer;
    if (!writer->file.file.name) return;
    struct journal_segment *segment = journal_open_segment(&store->journal);
    raft_index first = segment->first; /* the writer knows nothing of compaction */
    *segment = writer->segment;
    segment->first = first;
    store->tail = (struct store_tail){segment->last, writer->chain};
    if (writer->committed > store->mark.committed) store->mark.committed = writer->committed;
}

/* A file system that copies on write may have no room even here. Then a transaction closes the segment before the
 * batch. But if the batch can be read, it is the sync that has failed. */
static enum error_code give_up_segment(struct store *store, struct error *error)
{
    struct journal_writer *writer = &store->journal.writer;
    struct error failure;
    journal_file_error(journal_slot(store, writer->segment.slot)->name, "cannot be written", writer->failure, &failure);
    journal_file_close(&writer->file);
    writer->failure = 0;
    if (failure.code == ERROR_DISK_FULL && !journal_has_failed_batch(store)) return ERROR_OK;
    failure.code = ERROR_IO;
    return store_fail(store, &failure, error);
}

enum error_code journal_persist(struct store *store, const struct raft_persist *const *writes, size_t count,
                                bool *done, struct error *error)
{
    struct journal *journal = &store->journal;
    struct journal_writer *writer = &journal->writer;
    struct store_append append;
    *done = false;
    if (writer->failure == ECANCELED) writer->failure = 0; /* io_uring could not start a thread for the write */
    if (writer->failure) return give_up_segment(store, error);
    uint64_t bytes = plain_bytes(writes, count), size = journal_batch_size(bytes, journal->block);
    enum error_code code = bytes == 0 || has_room(writer, size) ? ERROR_OK : journal_advance(store, size, error);
    if (code || !encode(journal, writes, count, bytes, &append)) return code;
    int64_t result = journal_file_write(store, &writer->file, writer->batch.offset, append.bytes);
    *done = store_append_end(store, result, &store->counters);
    if (!*done) return give_up_segment(store, error);
    store_catch_up(store);
    if (!writer->seal) journal_seal(store);
    /* The mark covers a segment's first batch at once, so a segment that has lost everything never passes as new. */
    return writer->batch.offset == 0 ? store_acknowledge(store, error) : ERROR_OK;
}
