/*
 * Reading the journal, and finding its end after a crash.
 *
 * A batch is written only after the one before is durable, and nothing is written to a segment
 * after a failure or a restart. So only the last batch that has a header may be torn, and whatever
 * is wrong before it is damage. The seal and the watermark cover the last batch too, but after a
 * power loss they may be older than it. A last batch that is not whole and not covered may be torn,
 * or acknowledged and damaged. It is dropped, and the core is told so.
 */
#include "node/store/internal.h"

#include "raft/types/entry.h"

#include <assert.h>

/* ---- where an entry is ---- */

struct journal_span journal_span(struct store *store, raft_index index)
{
    struct journal_map *map = &store->journal.map;
    struct journal_span rows = {NULL, 0, INT64_MAX, store->names.database};
    for (size_t i = 0; i < map->count; i++) {
        struct journal_segment *its = &map->segments[i];
        if (index < its->first) {
            rows.last = its->first - 1;
            break;
        }
        if (index <= its->last)
            return (struct journal_span){its, its->first, its->last,
                                         journal_slot(store, its->slot)->name};
        rows.first = its->last + 1;
    }
    return rows;
}

/* Records a batch as a seek point if it is far enough after the last one. A batch that was recorded
 * before is ignored. */
void journal_add_seek_point(struct journal_segment *segment, struct journal_seek_point *seek_points,
                            const struct journal_batch *batch)
{
    uint32_t count = segment->seek_point_count;
    if (count > 0 &&
        batch->offset < seek_points[count - 1].offset + segment->size / JOURNAL_SEEK_POINTS)
        return;
    assert(count < JOURNAL_SEEK_POINTS);
    seek_points[segment->seek_point_count++] =
        (struct journal_seek_point){batch->first, batch->offset};
}

uint32_t journal_seek(struct store *store, const struct journal_segment *segment, raft_index index)
{
    const struct journal_seek_point *seek_points = journal_slot(store, segment->slot)->seek_points;
    uint32_t offset = segment->start;
    for (uint32_t i = 0; i < segment->seek_point_count && seek_points[i].first <= index; i++)
        offset = seek_points[i].offset;
    return offset;
}

/* ---- batches ---- */

struct reader {
    struct store *store;
    const struct journal_segment *segment;
    uint32_t limit;     /* nothing is read ahead beyond this: it may be being written */
    struct error error; /* of the file, without its name */
};

static void keep_error(struct reader *reader, const struct error *error)
{
    const char *name = journal_slot(reader->store, reader->segment->slot)->name;
    error_set(&reader->error, error->code, "%s", store_text_without(error->text, name));
}

/* Returns bytes of the segment, valid until the next call; or null, with reader->error set. */
static const uint8_t *bytes_at(struct reader *reader, uint32_t at, uint32_t size)
{
    struct journal *journal = &reader->store->journal;
    assert(at + size <= reader->segment->size);
    if (journal->window.salt == reader->segment->salt && at >= journal->window.from &&
        at + size <= journal->window.to)
        return journal->window.data + (at - journal->window.from);

    uint32_t from = at - at % journal->block, to = from + journal->segment_bytes / 32;
    if (to > reader->limit) to = reader->limit;
    if (to < at + size) to = at + size;
    uint8_t *data = journal_aligned(&journal->window.memory, to - from);

    struct journal_file file;
    struct error error;
    enum error_code code =
        journal_file_open(reader->store, reader->segment->slot, false, &file, &error);
    if (!code) code = journal_file_read(reader->store, &file, from, data, to - from, &error);
    journal_file_close(&file);
    if (code) keep_error(reader, &error);

    journal->window.data = data;
    journal->window.salt = reader->segment->salt;
    journal->window.from = from;
    journal->window.to = code ? from : to;
    return code ? NULL : data + (at - from);
}

/* Finds the first batch at or after `at` that has its header, or the copy of it. */
static bool next_header(struct reader *reader, uint32_t at, struct journal_batch *batch)
{
    for (; at < reader->limit && !reader->error.code; at += JOURNAL_SECTOR) {
        const uint8_t *bytes = bytes_at(reader, at, JOURNAL_SECTOR);
        if (bytes && journal_header_decode(bytes, reader->segment, at, batch)) return true;
    }
    return false;
}

/* Returns the batch's bytes; or null if it is torn or damaged, or if reader->error is set. */
static const uint8_t *whole_batch(struct reader *reader, const struct journal_batch *batch)
{
    const uint8_t *bytes = bytes_at(reader, batch->offset, batch->size);
    return bytes && journal_batch_is_whole(batch, reader->segment->salt, bytes) ? bytes : NULL;
}

/* ---- entries ---- */

struct walk {
    raft_index next, last;
    store_inspect_row *row;
    void *context;
};

/* Reports the entries before `end` that have not been visited as damaged. */
static bool visit_lost(struct walk *walk, raft_index end, uint32_t at, const struct error *cause)
{
    if (walk->next >= end) return true;
    struct error damage = *cause;
    if (!damage.code)
        error_set(&damage, ERROR_CORRUPT, "offset %u: its batch's checksum does not match", at);
    while (walk->next < end && walk->next <= walk->last) {
        if (!walk->row(walk->context, walk->next++, NULL, &damage)) return false;
    }
    return true;
}

static bool visit_batch(struct walk *walk, struct reader *reader, const struct journal_batch *batch)
{
    raft_index end = batch->first + batch->entries;
    if (end <= walk->next || walk->next > walk->last) return true;
    const uint8_t *bytes = whole_batch(reader, batch);
    if (!bytes) return visit_lost(walk, end, batch->offset, &reader->error);
    struct slice rest = {bytes + JOURNAL_HEADER_SIZE, batch->bytes};
    struct error damage = {0};
    for (raft_index index = batch->first; index < end && index <= walk->last; index++) {
        struct raft_entry entry;
        size_t size;
        if (raft_entry_decode(rest, &entry, &size, &damage) || entry.index != index)
            return visit_lost(walk, end, batch->offset, &damage);
        rest = slice_from(rest, size);
        if (index == walk->next && !walk->row(walk->context, walk->next++, &entry, &damage))
            return false;
    }
    return true;
}

bool journal_walk(struct store *store, struct journal_segment *segment, raft_index first,
                  raft_index last, store_inspect_row *row, void *context)
{
    assert(first >= segment->first && last <= segment->last);
    struct reader reader = {store, segment, segment->end, {0}};
    struct walk walk = {first, last, row, context};
    struct journal_batch batch;
    uint32_t at = journal_seek(store, segment, first);
    for (; walk.next <= last && next_header(&reader, at, &batch); at = batch.offset + batch.size) {
        journal_add_seek_point(segment, journal_slot(store, segment->slot)->seek_points, &batch);
        if (!visit_lost(&walk, batch.first, at, &reader.error) ||
            !visit_batch(&walk, &reader, &batch))
            return false;
    }
    return visit_lost(&walk, last + 1, at, &reader.error);
}

bool journal_has_failed_batch(struct store *store, const struct journal_batch *batch)
{
    const struct journal_segment *segment = journal_open_segment(&store->journal);
    assert(batch->offset == segment->end);
    struct reader reader = {store, segment, segment->end, {0}};
    return whole_batch(&reader, batch) || reader.error.code;
}

/* ---- at open ---- */

enum error_code journal_load_map(struct store *store, struct error *error)
{
    struct journal *journal = &store->journal;
    struct blob *row = NULL;
    enum error_code code = store_read_row(store, JOURNAL_MAP_KEY, "the journal's map", &row, error);
    if (!code && !journal_map_decode(blob_slice(row), &journal->map))
        code = error_set(error, ERROR_CORRUPT, "the journal's map: its checksum does not match");
    blob_unref(row);
    for (size_t i = 0; i < journal->map.count; i++)
        journal_slot(store, journal->map.segments[i].slot)->size = journal->map.segments[i].size;
    return code;
}

/* Returns the last batch after the segment's known end that has a header (size 0: none), and counts
 * those before it. */
static struct journal_batch last_header(struct reader *reader, struct journal_segment *segment)
{
    struct journal_batch last = {.offset = segment->end}, batch;
    for (; next_header(reader, last.offset + last.size, &batch); last = batch) {
        segment->end = batch.offset;
        segment->last = batch.first - 1;
        segment->entries += batch.entries;
        segment->bytes += batch.bytes;
    }
    return last;
}

/* Notes a dropped batch in the watermark, unless an earlier start has dropped more. */
static void drop(struct store *store, const struct journal_batch *batch)
{
    const struct raft_position end = {batch->last_term, batch->first + batch->entries - 1};
    store->journal.dropped = *batch;
    if (raft_position_reaches(end, store->watermark.dropped)) store->watermark.dropped = end;
}

enum error_code journal_find_end(struct store *store, struct error *error)
{
    struct journal_segment *segment = journal_open_segment(&store->journal);
    if (!segment) return ERROR_OK;

    struct reader reader = {store, segment, segment->size, {0}};
    uint8_t seal[8] = {0};
    uint64_t size = 0;
    if (store_file_measure(store->vfs, journal_slot(store, segment->slot)->name, STORE_PLAIN_FILE,
                           &size, error) ||
        store_file_read(&store->watermark_file, STORE_WATERMARK_SEAL_AT, seal, sizeof seal, error))
        keep_error(&reader, error);
    uint32_t sealed = journal_seal_decode(seal, segment->salt);

    /* Only the last batch can be torn, because each batch is written after the previous one is
     * durable. */
    struct journal_batch last = last_header(&reader, segment);
    if (last.size > 0 && whole_batch(&reader, &last)) {
        segment->end += last.size;
        segment->last += last.entries;
        if (segment->end > sealed) store->journal.unsealed = last;
    } else if (last.size > 0) {
        drop(store, &last);
    }
    if (last.committed > store->watermark.committed) store->watermark.committed = last.committed;

    if (reader.error.code) return error_set(error, reader.error.code, "%s", reader.error.text);
    if (size < segment->size)
        return error_set(error, ERROR_CORRUPT, "offset %u: the file is cut short there",
                         (uint32_t)size);

    bool behind = store->watermark.fingerprint != 0 &&
                  segment->last < store->watermark.last; /* in case the seal is damaged too */
    if (segment->end >= sealed && !behind) return ERROR_OK;
    return error_set(error, ERROR_CORRUPT,
                     "offset %u: what follows was acknowledged, but is damaged or missing",
                     segment->end);
}

enum error_code journal_adopt(struct store *store, struct error *error)
{
    const struct journal_segment *segment = journal_open_segment(&store->journal);
    const struct journal_batch *batch = &store->journal.unsealed;
    if (batch->size == 0) return ERROR_OK;
    assert(batch->offset + batch->size == segment->end); /* it is the last batch */
    struct reader reader = {store, segment, segment->end, {0}};
    const uint8_t *bytes = whole_batch(&reader, batch);
    if (!bytes)
        return error_set(error, ERROR_IO, "%s: cannot be read again",
                         journal_slot(store, segment->slot)->name);
    enum error_code code = journal_file_adopt(store, segment->slot, batch->offset,
                                              slice_of(bytes, batch->size), error);
    if (code) return code;
    journal_seal(store);
    return store_check(store, error);
}
