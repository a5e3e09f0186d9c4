/* Records and replays the reads of an entry. record.h describes the format. */
#include "rows/record.h"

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
    }
    assert(record->hashed <= changes->size);
    const struct slice added =
        changes->size > 0 ? buffer_from(changes, record->hashed) : slice_text("");
    const uint64_t seed = record->history + record->hashed - overlay->committed_size;
    record->history = hash_seeded(added.data, added.size, seed);
    record->hashed = changes->size;
    return record->history;
}

static uint32_t hash_read(const struct row_read *read, uint64_t history)
{
    const uint64_t high = hash_seeded(read->high->data, read->high->size, history + read->reverse);
    return (uint32_t)hash_seeded(read->low->data, read->low->size, high);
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
    const uint32_t hash = hash_read(read, hash_history(record, overlay, committed_hash));
    const enum overlay_result result =
        record->is_replayed ? OVERLAY_FILE_AHEAD : overlay_find(overlay, read, row);
    if (result == OVERLAY_FILE_AHEAD) {
        const struct slice stored = buffer_slice(&overlay->answer.bytes);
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
    if (record->hashed > size) record->hashed = size;
}

void record_end_call(struct read_record *record, bool was_interrupted)
{
    assert(record->kept_size <= record->bytes.size);
    if (was_interrupted) record->bytes.size = record->kept_size;
    record->kept_size = record->bytes.size;
}
