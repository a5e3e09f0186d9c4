/* Appending a batch to the open segment. */
#include "node/store/internal.h"

#include "raft/types/entry.h"

#include <assert.h>

/* Returns the bytes of the entries, or 0 if these writes are not a plain append. A configuration is
 * not one: a node that has dropped its last batch must still know who the voters are. */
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

static bool has_space(struct journal *journal, uint64_t size)
{
    if (!journal->writer.file.file.name) return false;
    const struct journal_segment *segment = journal_open_segment(journal);
    return size <= segment->size - segment->end;
}

/* A batch that is ready to be written. */
struct encoded {
    struct journal_batch batch;
    uint64_t chain;     /* of its last entry */
    struct slice bytes; /* in the writer's memory */
};

/* Returns false if an entry does not continue the log. The transaction then reports that. */
static bool encode(struct store *store, const struct raft_persist *const *writes, size_t count,
                   uint64_t bytes, struct encoded *encoded)
{
    struct journal_writer *writer = &store->journal.writer;
    const struct journal_segment *segment = journal_open_segment(&store->journal);
    uint64_t size = journal_batch_size(bytes, store->journal.block), chain = store->tail.chain;
    struct journal_batch batch = {.offset = segment->end,
                                  .size = (uint32_t)size,
                                  .bytes = (uint32_t)bytes,
                                  .first = segment->last + 1,
                                  .committed = writer->committed};

    uint8_t *data = journal_aligned(&writer->memory, batch.size);
    writer->memory.size += JOURNAL_HEADER_SIZE;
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

    journal_batch_encode(&batch, segment->salt, data);
    *encoded = (struct encoded){batch, chain, slice_of(data, batch.size)};
    return true;
}

/* The batch is durable: its entries now belong to the log. */
static void extend_log(struct store *store, const struct encoded *encoded)
{
    const struct journal_batch *batch = &encoded->batch;
    struct journal_segment *segment = journal_open_segment(&store->journal);
    assert(batch->offset == segment->end && batch->offset % JOURNAL_SECTOR == 0);
    assert(batch->first == store->tail.index + 1);
    journal_add_seek_point(segment, journal_slot(store, segment->slot)->seek_points, batch);
    segment->end += batch->size;
    segment->last += batch->entries;
    segment->entries += batch->entries;
    segment->bytes += batch->bytes;
    store->tail = (struct store_tail){segment->last, encoded->chain};
    store->journal.writer.committed = batch->committed;
    if (batch->committed > store->watermark.committed)
        store->watermark.committed = batch->committed;
    store->counters.commits++;
}

/* Handles a failed write of a batch, whose errno is `reason`. A copy-on-write file system may have
 * no space even in a prepared file. In that case a transaction closes the segment before the batch,
 * and takes the entries. If the batch can be read, however, it was the sync that failed, and that
 * breaks the store. */
static enum error_code give_up_segment(struct store *store, const struct journal_batch *batch,
                                       int reason, struct error *error)
{
    struct journal_file *file = &store->journal.writer.file;
    struct error failure;
    journal_file_error(file->file.name, "cannot be written", reason, &failure);
    journal_file_close(file);
    if (failure.code == ERROR_DISK_FULL && !journal_has_failed_batch(store, batch)) return ERROR_OK;
    failure.code = ERROR_IO;
    return store_fail(store, &failure, error);
}

enum error_code journal_persist(struct store *store, const struct raft_persist *const *writes,
                                size_t count, bool *done, struct error *error)
{
    struct journal *journal = &store->journal;
    struct encoded encoded;
    *done = false;

    uint64_t bytes = plain_bytes(writes, count), size = journal_batch_size(bytes, journal->block);
    if (bytes == 0) return ERROR_OK;
    enum error_code code =
        has_space(journal, size) ? ERROR_OK : journal_advance(store, size, error);
    if (code || !has_space(journal, size) || !encode(store, writes, count, bytes, &encoded))
        return code;

    int reason =
        journal_file_write(store, &journal->writer.file, encoded.batch.offset, encoded.bytes);
    if (reason != 0) return give_up_segment(store, &encoded.batch, reason, error);

    *done = true;
    extend_log(store, &encoded);
    journal_seal(store);

    /* The watermark covers a segment's first batch at once, so a segment that has lost everything
     * never passes as new. */
    return encoded.batch.offset == 0 ? store_acknowledge(store, error) : ERROR_OK;
}
