/*
 * The life of a segment: its file is prepared, it is opened and closed, and finally its entries are
 * dropped after a snapshot or moved into the database.
 *
 * - After 32 appends or 128 KiB, store_maintain prepares a file of 256 KiB. From then on it keeps
 *   one spare file, which it fills with zeros as fast as the open segment fills. For batches of 128
 *   KiB or more it only reserves the space.
 * - When the open segment is full, a transaction opens the spare. Sizes double up to 16 MiB as long
 *   as segments fill before a snapshot reaches them.
 * - When the log has been compacted past a segment, its file is reused. Its entries never reach
 *   SQLite.
 * - Entries are moved into SQLite, 32 KiB at a time, if the closed segments take more than 64 MiB
 *   plus twice the bytes of their entries (batches under 2 KiB), or if the 64 files run out.
 * - If the disk is full or nearly full, unused files are deleted and no file is prepared. Appends
 *   then go to SQLite, which is slower.
 * - At a clean stop, a journal with up to 4 MiB of entries is moved into SQLite and deleted. A
 *   longer one stays.
 *
 * Most of these sizes are defined as fractions of the largest segment, so that specs can shrink all
 * of them at once.
 */
#include "node/store/internal.h"

#include "raft/types/entry.h"

#include <assert.h>

#define SMALLEST_PART 64  /* 256 KiB: the first segment */
#define STEP_PART     256 /* 64 KiB: the least that is prepared at a time */
#define MOVE_PART     512 /* 32 KiB of entries: moved at a time */
#define STOP_PART     4   /* 4 MiB of entries: a journal up to this is emptied at a clean stop */
/* 64 MiB: closed segments may take this much space, plus twice the bytes of their entries. */
#define SLACK_TIMES 4
/* 256 MiB: the journal leaves this much space free, plus the size of the snapshot. */
#define FREE_SPACE_TIMES 16

#define STEP_BATCHES 16 /* the zeros for so many batches are written at a time */
/* From this size on, writing zeros for a batch costs more than syncing the metadata of reserved
 * space. */
#define LARGE_BATCH_BYTES (128u << 10)

void journal_init(struct journal *journal, const struct store_options *options)
{
    journal->system = !options->vfs;
    journal->block = options->vfs && options->page_size ? options->page_size : JOURNAL_ALIGNMENT;
    journal->segment_bytes =
        options->segment_bytes ? options->segment_bytes : JOURNAL_SEGMENT_BYTES;
    journal->after_bytes =
        options->journal_after_bytes ? options->journal_after_bytes : JOURNAL_AFTER_BYTES;
}

/* ---- the map ---- */

struct journal_segment *journal_open_segment(struct journal *journal)
{
    return journal->map.open ? &journal->map.segments[journal->map.count - 1] : NULL;
}

static void drop_empty(struct journal_map *map)
{
    size_t kept = 0;
    for (size_t i = 0; i < map->count; i++) {
        bool open = map->open && i == map->count - 1;
        if (open || map->segments[i].first <= map->segments[i].last)
            map->segments[kept++] = map->segments[i];
    }
    map->count = kept;
}

/* The writer stays closed even if the transaction is rejected: the next append opens another
 * segment. */
void journal_end_at(struct journal *journal, raft_index last)
{
    journal_file_close(&journal->writer.file);
    journal->map.open = false;
    for (size_t i = 0; i < journal->map.count; i++) {
        if (journal->map.segments[i].last > last) journal->map.segments[i].last = last;
    }
    drop_empty(&journal->map);
}

uint64_t journal_begin_at(struct journal *journal, raft_index first)
{
    uint64_t dropped = 0;
    for (size_t i = 0; i < journal->map.count && journal->map.segments[i].first < first; i++) {
        struct journal_segment *segment = &journal->map.segments[i];
        dropped += (first <= segment->last ? first : segment->last + 1) - segment->first;
        segment->first = first;
    }
    drop_empty(&journal->map);
    return dropped;
}

/* Checks a map before it is written, because the next start could not use an inconsistent one. */
static void assert_map_valid(const struct journal_map *map)
{
    assert(map->count <= JOURNAL_SLOTS);
    assert(map->count > 0 || !map->open);
    for (size_t i = 0; i < map->count; i++) {
        const struct journal_segment *segment = &map->segments[i];
        const bool is_open = map->open && i == map->count - 1;
        assert(segment->first <= segment->last + is_open); /* only the open one may be empty */
        assert(i == 0 || map->segments[i - 1].last < segment->first);
        assert(segment->start <= segment->end);
        assert(segment->end <= segment->size);
        assert(segment->size % JOURNAL_SECTOR == 0);
    }
}

int journal_write_map(struct store *store)
{
    struct journal_map *map = &store->journal.map;
    for (size_t i = 0; i < map->count; i++)
        map->segments[i].start = journal_seek(store, &map->segments[i], map->segments[i].first);
    assert_map_valid(map);
    buffer_clear(&store->scratch);
    journal_map_encode(map, &store->scratch);
    return store_set_row(store, JOURNAL_MAP_KEY);
}

/* ---- the next segment ---- */

static uint64_t used_slots(const struct journal *journal)
{
    uint64_t used = 0;
    for (size_t i = 0; i < journal->map.count; i++)
        used |= UINT64_C(1) << journal->map.segments[i].slot;
    return used;
}

/* Returns the unused slot with the largest file; JOURNAL_SLOTS: all are in use. */
static uint32_t spare_slot(const struct journal *journal)
{
    uint64_t used = used_slots(journal);
    uint32_t best = JOURNAL_SLOTS;
    for (uint32_t i = 0; i < JOURNAL_SLOTS; i++) {
        if (used >> i & 1) continue;
        if (best == JOURNAL_SLOTS || journal->slots[i].size > journal->slots[best].size) best = i;
    }
    return best;
}

/* Clamps `bytes` between 1/part of the largest segment and all of it, and rounds up to whole
 * blocks. */
static uint32_t bounded(const struct journal *journal, uint64_t bytes, uint32_t part)
{
    if (bytes < journal->segment_bytes / part) bytes = journal->segment_bytes / part;
    if (bytes > journal->segment_bytes) bytes = journal->segment_bytes;
    return (uint32_t)(bytes + journal->block - 1) / journal->block * journal->block;
}

/* Segments double as long as they fill before a snapshot reaches them. An append waits for the
 * device while a piece of the next file is prepared. So small batches get small pieces, although
 * those cost more in total. */
static void plan(struct journal *journal, uint64_t size)
{
    const struct journal_writer *writer = &journal->writer;
    journal->demand += size;
    if (journal->demand < journal->after_bytes) return;
    uint64_t wanted = journal->wanted;
    if (writer->file.file.name && journal_open_segment(journal)->first == writer->first)
        wanted *= 2;
    journal->wanted = bounded(journal, wanted > 4 * size ? wanted : 4 * size, SMALLEST_PART);
    journal->step = bounded(journal, STEP_BATCHES * size, STEP_PART);
    journal->reserves = journal->system && size >= LARGE_BATCH_BYTES;
}

enum error_code journal_advance(struct store *store, uint64_t size, struct error *error)
{
    struct journal *journal = &store->journal;
    struct journal_writer *writer = &journal->writer;
    if (size > journal->segment_bytes || store->purge_stage == PURGE_JOURNAL) return ERROR_OK;

    plan(journal, size);
    uint32_t slot = spare_slot(journal);
    if (slot == JOURNAL_SLOTS || journal->slots[slot].size < size) return ERROR_OK;

    /* If the map named a file that has been deleted, no later start would accept the folder. */
    enum error_code code = store_check_files(store, error);
    if (code) return code;

    assert(!(used_slots(journal) >> slot & 1)); /* a file in use is never given a new salt */
    struct journal_segment segment = {.first = store->tail.index + 1,
                                      .last = store->tail.index,
                                      .slot = slot,
                                      .size = journal->slots[slot].size};
    sqlite3_randomness(sizeof segment.salt, &segment.salt);

    int result = store_begin(store);
    journal_end_at(journal, store->tail.index);
    assert(journal->map.count < JOURNAL_SLOTS);
    journal->map.segments[journal->map.count++] = segment;
    journal->map.open = true;
    if ((code = store_commit(store, result, error))) return code;

    journal_seal(store);
    if (!store->failure.code) store_watermark_commit(store); /* synced with the first batch */
    writer->first = segment.first;
    struct error failure;
    if (journal_file_open(store, slot, true, &writer->file, &failure))
        return store_fail(store, &failure, error);
    return ERROR_OK;
}

/* The spare gets its zeros while the open segment fills, so that the pieces are spread over the
 * appends. The spare is complete when three quarters of that segment are full. */
static bool lacks_spare(const struct journal *journal)
{
    if (journal->wanted == 0) return false;
    uint64_t due = journal->wanted;
    if (journal->map.open && !journal->reserves) {
        const struct journal_segment *open = &journal->map.segments[journal->map.count - 1];
        if (open->end < open->size / 4 * 3) due = due * open->end / (open->size / 4 * 3);
    }
    uint32_t slot = spare_slot(journal);
    return slot < JOURNAL_SLOTS && journal->slots[slot].size < bounded(journal, due, SMALLEST_PART);
}

enum error_code journal_free_space(struct store *store, struct error *error)
{
    if (store->journal.wanted == 0) return ERROR_OK;
    store->journal.demand = store->journal.wanted = 0;
    return journal_delete_unused(store, error);
}

/* The journal stops growing well before the disk is full. If the padding of batches filled the
 * disk, it would stay full, because moving entries and taking a snapshot both need space first. */
void journal_check_space(struct store *store)
{
    struct journal *journal = &store->journal;
    if (!journal->system || journal->wanted == 0) return;
    uint64_t min =
        (uint64_t)FREE_SPACE_TIMES * journal->segment_bytes + store->durable.snapshot.size;
    if (store_free_bytes(store->names.folder) < min) journal->demand = journal->wanted = 0;
}

static bool has_unwanted_file(const struct journal *journal)
{
    if (journal->wanted > 0) return false;
    uint32_t slot = spare_slot(journal);
    return slot < JOURNAL_SLOTS && journal->slots[slot].size > 0;
}

static enum error_code prepare(struct store *store, struct error *error)
{
    struct journal *journal = &store->journal;
    struct error failure;
    uint32_t slot = spare_slot(journal);
    assert(slot < JOURNAL_SLOTS);
    uint32_t size = bounded(journal, journal->slots[slot].size + journal->step, SMALLEST_PART);
    if (size > journal->wanted || journal->reserves) size = journal->wanted;
    enum error_code code = journal_file_grow(store, slot, size, &failure);
    if (code == ERROR_DISK_FULL) code = journal_free_space(store, &failure);
    return code ? store_fail(store, &failure, error) : ERROR_OK;
}

enum error_code journal_delete_unused(struct store *store, struct error *error)
{
    uint64_t used = used_slots(&store->journal);
    enum error_code code = ERROR_OK;
    for (uint32_t slot = 0; slot < JOURNAL_SLOTS && !code; slot++) {
        if (!(used >> slot & 1)) code = journal_file_delete(store, slot, error);
    }
    return code;
}

/* ---- moving entries into the database ---- */

/* Estimates the bytes of the entries that still count, from the mean size of the segment's
 * entries. */
static uint64_t live_bytes(const struct journal_segment *segment)
{
    return segment->entries
               ? (segment->last + 1 - segment->first) * segment->bytes / segment->entries
               : 0;
}

/* Returns the closed segment that is cheapest to empty, if slots run out or the journal is mostly
 * padding. Otherwise -1. */
static int segment_to_move(const struct journal *journal)
{
    const struct journal_map *map = &journal->map;
    uint64_t taken = 0, allowed = (uint64_t)SLACK_TIMES * journal->segment_bytes,
             min_bytes = UINT64_MAX;
    int cheapest = -1;
    for (size_t i = 0; i + map->open < map->count; i++) {
        uint64_t bytes = live_bytes(&map->segments[i]);
        taken += map->segments[i].size;
        allowed += 2 * bytes;
        if (bytes >= min_bytes) continue;
        min_bytes = bytes;
        cheapest = (int)i;
    }
    return taken > allowed || map->count >= JOURNAL_SLOTS - 1 ? cheapest : -1;
}

struct move {
    struct store *store;
    int64_t bytes_left;
    int result;
    raft_index next;
};

static bool move_entry(void *context, raft_index index, const struct raft_entry *entry,
                       const struct error *damage)
{
    struct move *move = context;
    if (!entry) {
        store_fail_entry(move->store, index, damage);
        return false;
    }
    move->result = store_insert(move->store, entry);
    move->bytes_left -= (int64_t)raft_entry_size(entry);
    move->next = index + 1;
    return move->result == SQLITE_OK && move->bytes_left > 0;
}

/* Ends a transaction by moving about bytes_left from the segments `from` up to `to`. A full disk is
 * not an error. */
static enum error_code move_and_commit(struct move *move, size_t from, size_t to,
                                       struct error *error)
{
    struct store *store = move->store;
    assert(to <= store->journal.map.count);
    for (bool more = move->result == SQLITE_OK; more && from < to; from++) {
        struct journal_segment *segment = &store->journal.map.segments[from];
        move->next = segment->first;
        more = journal_walk(store, segment, segment->first, segment->last, move_entry, move);
        segment->first = move->next;
    }
    drop_empty(&store->journal.map);
    enum error_code code = store_check(store, error);
    if (!code) code = store_commit(store, move->result, error);
    if (!code) store_watermark_commit(store);
    return code == ERROR_DISK_FULL ? ERROR_OK : store_check(store, error);
}

bool journal_is_maintained(const struct journal *journal)
{
    return !lacks_spare(journal) && !has_unwanted_file(journal) && segment_to_move(journal) < 0;
}

enum error_code journal_maintain(struct store *store, struct error *error)
{
    struct error failure;
    if (lacks_spare(&store->journal)) journal_check_space(store);
    if (lacks_spare(&store->journal)) return prepare(store, error);
    if (has_unwanted_file(&store->journal) && journal_delete_unused(store, &failure))
        return store_fail(store, &failure, error);
    int which = segment_to_move(&store->journal);
    if (which < 0) return ERROR_OK;
    struct move move = {store, store->journal.segment_bytes / MOVE_PART, store_begin(store), 0};
    return move_and_commit(&move, (size_t)which, (size_t)which + 1, error);
}

enum error_code journal_drain(struct store *store, struct error *error)
{
    struct move move = {store, store->journal.segment_bytes / SMALLEST_PART, store_begin(store), 0};
    journal_end_at(&store->journal, store->tail.index);
    return move_and_commit(&move, 0, store->journal.map.count, error);
}

/* A long journal stays, so that the stop is quick. */
void journal_stop(struct store *store)
{
    struct journal *journal = &store->journal;
    if ((journal->map.count == 0 && journal->wanted == 0) || store_check_files(store, NULL)) return;
    struct move move = {store, INT64_MAX, store_begin(store), 0};
    journal_end_at(journal, store->tail.index);
    uint64_t bytes = 0;
    for (size_t i = 0; i < journal->map.count; i++)
        bytes += live_bytes(&journal->map.segments[i]);
    size_t count = bytes <= journal->segment_bytes / STOP_PART ? journal->map.count : 0;
    if (move_and_commit(&move, 0, count, NULL) == ERROR_OK) journal_delete_unused(store, NULL);
}
