/* Records and replays the reads of an entry. record.h describes the format. */
#include "replicated/rows/record.h"

#include <assert.h>

#define HEAD_BYTES 8
#define KEPT_BYTES 65536 /* A larger record is freed when the next one begins. */

void record_begin(struct read_record *record, uint64_t index)
{
    if (record->index == index) return;
    if (record->bytes.capacity > KEPT_BYTES) buffer_deinit(&record->bytes);
    buffer_clear(&record->bytes);
    *record = (struct read_record){.index = index, .bytes = record->bytes};
}

/* Returns a hash of all changes of rows so far, including those of the open transaction. */
static uint64_t hash_history(struct read_record *record, const struct overlay *overlay,
                             uint64_t committed_hash)
{
    const struct buffer *changes = &overlay->changes;
    if (record->bytes.size == record->kept_size) { /* This is the call's first read. */
        record->history = committed_hash;
        record->hashed = overlay->committed_size;
        record->last_history = record->last_end = 0;
    }
    assert(record->hashed <= changes->size);
    if (record->hashed == changes->size) return record->history;
    const struct slice added = buffer_from(changes, record->hashed);
    record->history = hash_seeded(added.data, added.size, record->history);
    record->hashed = changes->size;
    return record->history;
}

static uint32_t hash_read(struct read_record *record, const struct row_read *read, uint64_t history)
{
    const struct buffer *start = read->reverse ? read->high : read->low,
                        *end = read->reverse ? read->low : read->high;
    const uint64_t end_hash = hash_seeded(end->data, end->size, read->reverse);
    const uint64_t seed = (history != record->last_history ? history : 0) +
                          (end_hash != record->last_end ? end_hash : 0);
    record->last_history = history;
    record->last_end = end_hash;
    return (uint32_t)hash_seeded(start->data, start->size, seed);
}

/* Returns true and sets *row, if a stored record has the read with this hash at this offset. */
static bool find_stored(struct slice stored, size_t at, uint32_t hash, struct slice *row)
{
    if (stored.size < at + HEAD_BYTES || get_u32(stored.data + at) != hash) return false;
    *row = slice_of(stored.data + at + HEAD_BYTES, get_u32(stored.data + at + 4));
    return row->size <= stored.size - at - HEAD_BYTES;
}

enum overlay_result record_find(struct read_record *record, struct overlay *overlay,
                                const struct row_read *read, uint64_t committed_hash,
                                struct slice *row)
{
    const uint32_t hash = hash_read(record, read, hash_history(record, overlay, committed_hash));
    const enum overlay_result result =
        record->is_replayed ? OVERLAY_FILE_AHEAD : overlay_find(overlay, read, row);
    if (result == OVERLAY_FILE_AHEAD) {
        const struct slice stored = buffer_slice(&overlay->found.bytes);
        record->is_replayed = find_stored(stored, record->bytes.size, hash, row) &&
                              (row->size == 0 || row_is_whole(read->table, *row));
    }
    if (result != OVERLAY_DONE && !record->is_replayed) return result;
    uint8_t head[HEAD_BYTES];
    put_u32(head, hash);
    put_u32(head + 4, (uint32_t)row->size);
    buffer_append(&record->bytes, head, sizeof head);
    buffer_append_slice(&record->bytes, *row);
    return OVERLAY_DONE;
}

void record_note_truncation(struct read_record *record, size_t size)
{
    if (record->hashed <= size) return;
    record->history = hash_pair(record->history, record->hashed - size);
    record->hashed = size;
}

void record_end_call(struct read_record *record, bool was_interrupted)
{
    assert(record->kept_size <= record->bytes.size);
    if (was_interrupted) record->bytes.size = record->kept_size;
    record->kept_size = record->bytes.size;
}

struct slice record_first_piece(struct slice record, size_t average_bytes, struct slice *large_row)
{
    *large_row = (struct slice){0};
    for (size_t at = 0; at + HEAD_BYTES <= record.size;) {
        const uint32_t hash = get_u32(record.data + at);
        const size_t size = HEAD_BYTES + (size_t)get_u32(record.data + at + 4);
        if (size - HEAD_BYTES > average_bytes && size <= record.size - at) {
            *large_row = slice_of(record.data + at + HEAD_BYTES, size - HEAD_BYTES);
            return slice_of(record.data, at + HEAD_BYTES);
        }
        at += size;
        if (at < record.size && hash % average_bytes < size) return slice_of(record.data, at);
    }
    return record;
}
