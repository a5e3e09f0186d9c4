/* Finds the first row between two bounds, by its primary key or in an index. See internal.h. */
#include "replicated/rows/overlay/internal.h"

#define PAGE_ROWS_MAX     256
#define FILTERED_ROWS_MIN 16         /* A smaller page is loaded with its removed rows. */
#define SKIPPED_KEYS_MAX  1024       /* of one lookup for skip_page */
#define LOADED_BYTES      (2u << 20) /* of rows from the file, before the map is built again */
#define KEPT_BYTES        (1u << 20) /* A larger buffer is freed when it becomes empty. */
/* A lookup that does not need the disk takes about as long as this many steps, so a call on the
 * event loop may make about 200 lookups. The call's time limit protects against a slow disk. This
 * must be at least STEPS_PER_TICK, so that the time is checked before every lookup. */
#define LOOKUP_STEPS 1000
/* If the file lacks an index of a table with more rows, a read waits for the writer. */
#define COLLECTED_ROWS_MAX 4096
#define MISSES_PER_CEILING 13 /* a prime, so that tables which miss in turn each get a ceiling */

/* ---- the row of a primary key ---- */

/* Returns true if a deletion of many rows between the two offsets has removed the row. */
static bool is_removed(struct overlay *overlay, const struct row_read *read, struct slice key,
                       struct slice row, size_t from, size_t to)
{
    struct mp_reader reader = mp_reader_of(row);
    uint64_t index;
    if (!has_wide_changes(overlay)) return row.size == 0;
    if (!mp_read_u64(&reader, &index)) return true;

    read->expect(read->context, COUNT(overlay->expiries, sweep));
    FOR_EACH (expiry, overlay->expiries, sweep) {
        if (expiry->at >= from && expiry->at < to && index <= expiry->index_max &&
            slice_equal(bytes_of(overlay, expiry->table), read->table->name))
            return true;
    }

    if (overlay->deletions.size == 0) return false;
    size_t first = deletions_before(overlay, from);
    return deletions_find(overlay, read, key, &first, deletions_before(overlay, to),
                          &(struct bounds){0});
}

/* Returns the current row of a slot. The newest version decides, except that a ROWS_ADD counts only
 * if there was no row before it. */
static struct slice resolve(struct overlay *overlay, const struct row_read *read, struct slice key,
                            size_t number)
{
    assert(overlay->mapped == overlay->changes.size); /* The read misses no change. */
    const struct slot *slot = slot_at(overlay, number);
    struct slice row = bytes_of(overlay, slot->loaded);
    size_t written_at = overlay->first, oldest = 0;

    for (size_t i = slot->newest; i != 0; i = version_at(overlay, i)->previous) {
        version_at(overlay, i)->next = oldest;
        oldest = i;
        if (version_at(overlay, i)->kind != ROWS_ADD) break;
    }

    for (size_t i = oldest; i != 0; i = version_at(overlay, i)->next) {
        const struct version *version = version_at(overlay, i);
        assert(version->slot == number);
        assert(version->at >= written_at);
        if (version->kind == ROWS_ADD &&
            !is_removed(overlay, read, key, row, written_at, version->at))
            continue;
        written_at = version->at;
        row = row_of_version(overlay, version);
    }

    if (is_removed(overlay, read, key, row, written_at, SIZE_MAX)) return (struct slice){0};
    return overlay_convert(overlay, read->tables, read->table, row, written_at);
}

/* Returns the slot of the key, if the map knows its row without the file; or 0. */
static size_t known_slot(const struct overlay *overlay, struct slice key)
{
    const struct state_value found = state_get(overlay->map, state_key_string(key));
    if (found.type == STATE_NIL) return 0;
    const struct slot *slot = slot_at(overlay, (size_t)found.integer);
    const bool is_replaced =
        slot->newest != 0 && version_at(overlay, slot->newest)->kind != ROWS_ADD;
    return is_replaced || slot->loaded.size > 0 ? (size_t)found.integer : 0;
}

/* ---- the file ---- */

/* The table and the index of a read, as the file has them. Each is null if the unwritten changes
 * have created it. */
struct stored {
    const struct sql_table *table;
    const struct sql_index *index;
};

static struct stored find_stored(const struct overlay *overlay, const struct row_read *read)
{
    struct stored stored = {read->table, read->index};
    for (size_t number = COUNT(overlay->schemas, old_schema); number > 0 && stored.table;
         number--) {
        const struct sql_table *earlier =
            rows_match_table(schema_at(overlay, read->tables, number), stored.table,
                             schema_at(overlay, read->tables, number - 1));
        stored.index =
            earlier && stored.index ? rows_match_index(stored.table, stored.index, earlier) : NULL;
        stored.table = earlier;
    }
    return stored;
}

/* Returns a copy of a bound in `copy`, with the names that the file uses. */
static struct slice with_names(struct buffer *copy, struct slice bound, struct stored stored)
{
    if (stored.index != NULL)
        key_begin_index(copy, stored.table, stored.index);
    else
        key_begin(copy, stored.table);
    slice_split(&bound, 0);
    buffer_append_slice(copy, bound);
    return buffer_slice(copy);
}

/* Asks the file for the next page of the table or the index. Returns false if the file
 * cannot be read, or does not yet have the changes that the overlay has forgotten. */
static bool look_up(struct overlay *overlay, const struct row_read *read, struct stored stored)
{
    const bool reverse = read->reverse, skips = read->page->was_deleted;
    struct row_lookup lookup = {.base = overlay->file.base,
                                .applied = overlay->file.applied,
                                .low = buffer_slice(read->low),
                                .high = buffer_slice(read->high),
                                .reverse = reverse,
                                .limit = skips ? SKIPPED_KEYS_MAX : read->page->size,
                                .keys_only = skips,
                                .may_block = read->may_block};

    /* The page begins after a range whose rows in the file are all deleted. */
    struct slice *start = reverse ? &lookup.high : &lookup.low;
    const size_t count = read->index ? 0 : COUNT(overlay->deletions, deletion);
    struct bounds deleted;
    for (size_t next = 0; deletions_find(overlay, read, *start, &next, count, &deleted);)
        *start = bytes_of(overlay, reverse ? deleted.low : deleted.high);

    lookup.low = with_names(&overlay->low, lookup.low, stored);
    lookup.high = with_names(&overlay->high, lookup.high, stored);
    read->expect(read->context, LOOKUP_STEPS + (uint64_t)lookup.limit * CHANGE_STEPS);

    if (overlay->found.bytes.capacity > KEPT_BYTES) buffer_deinit(&overlay->found.bytes);
    buffer_clear(&overlay->found.bytes);
    overlay->found.error.code = ERROR_OK;
    overlay->file.read(overlay->file.context, &lookup, &overlay->found);
    return overlay->found.error.code == ERROR_OK && overlay->found.index >= overlay->file.base;
}

/* Returns the `_index` below which the rows of the read's table have expired. */
static uint64_t find_expired_below(const struct overlay *overlay, const struct row_read *read)
{
    uint64_t expired_below = 0;
    read->expect(read->context, COUNT(overlay->expiries, sweep));
    FOR_EACH (expiry, overlay->expiries, sweep) {
        if (slice_equal(bytes_of(overlay, expiry->table), read->table->name))
            expired_below = expiry->index_max + 1;
    }
    return expired_below;
}

/* Returns true if a deletion has removed the row of the file with this key. *last is the range in
 * which an earlier row of the page was found, or is empty. It often has the next row too. */
static bool is_deleted(struct overlay *overlay, const struct row_read *read, struct slice key,
                       struct bounds *last)
{
    if (key_is_between(key, bytes_of(overlay, last->low), bytes_of(overlay, last->high)))
        return true;

    size_t first = 0;
    return deletions_find(overlay, read, key, &first, COUNT(overlay->deletions, deletion), last);
}

/* Writes the primary key of a row of the file to overlay.key, and returns it. */
static struct slice key_of_stored(struct overlay *overlay, const struct row_read *read,
                                  struct stored stored, struct slice row)
{
    key_of_row(&overlay->key, stored.table, row);
    key_rename(&overlay->key, read->table->name);
    return buffer_slice(&overlay->key);
}

/* Returns true if a row of the file has expired, and no read needs it. It is needed if its key is
 * in the map, because it may have kept a ROWS_ADD from counting. */
static bool is_obsolete(const struct overlay *overlay, struct slice key, struct slice row,
                        uint64_t expired_below)
{
    struct mp_reader reader = mp_reader_of(row);
    uint64_t index;
    return mp_read_u64(&reader, &index) && index < expired_below &&
           state_get(overlay->map, state_key_string(key)).type == STATE_NIL;
}

/* Reads the next row of a lookup's result. Returns false after the last row. */
static bool next_stored(struct mp_reader *rows, struct slice *row)
{
    if (!mp_skip(rows, row)) return false;
    struct mp_reader values = mp_reader_of(*row);
    mp_read_array(&values, &(uint32_t){0});
    *row = mp_rest(&values);
    return true;
}

/* Adds the index key of a row of the file to the map. `key` is the row's primary key. */
static void load_index_key(struct overlay *overlay, const struct row_read *read, struct slice key,
                           struct slice row)
{
    row = overlay_convert(overlay, read->tables, read->table, row, overlay->first);
    const bool is_in_index = index_key_of_row(&overlay->index_key, read->table, read->index, row);
    assert(is_in_index);
    read->page->last = overlay_add_index_key(overlay, buffer_slice(&overlay->index_key), key);
    overlay->loaded_bytes += overlay->index_key.size;
}

/* Adds a row of the file to the map, as the last row of the page so far. */
static void load_row(struct overlay *overlay, const struct row_read *read, struct stored stored,
                     struct slice row)
{
    struct row_page *page = read->page;
    const struct slice key = key_of_stored(overlay, read, stored, row);
    page->last = overlay_make_slot(overlay);
    struct slot *slot = slot_at(overlay, page->last);
    if (slot->loaded.size == 0) {
        overlay_set_loaded(overlay, slot, row);
        overlay->loaded_bytes += row.size + key.size;
    }
    if (read->index == NULL) return;
    const size_t number = page->last;
    load_index_key(overlay, read, key, row);
    slot_at(overlay, page->last)->stored = number;
}

/* Adds the rows of the last lookup to the map. A range delete or an expiry removes any number of
 * rows for a few steps, so passing those rows must be cheap. Only the last row of each run of them
 * is added, which lets the scan move past the run, and remember it as a gap. */
static void load_page(struct overlay *overlay, const struct row_read *read, struct stored stored)
{
    assert(overlay->found.index == overlay->file.base);
    struct row_page *page = read->page;
    const bool filters = page->size >= FILTERED_ROWS_MIN && has_wide_changes(overlay);
    const uint64_t expired_below = filters ? find_expired_below(overlay, read) : 0;
    struct mp_reader rows = mp_reader_of(buffer_slice(&overlay->found.bytes));
    struct slice obsolete = {0};
    struct bounds deleted = {0};

    /* An index lacks `_index`, so its keys do not show which rows have expired. */
    page->was_deleted =
        filters && read->index != NULL && expired_below == 0 && page->size >= PAGE_ROWS_MAX;

    for (struct slice row; next_stored(&rows, &row);) {
        if (filters) {
            const struct slice key = key_of_stored(overlay, read, stored, row);
            if (is_deleted(overlay, read, key, &deleted) ||
                is_obsolete(overlay, key, row, expired_below)) {
                obsolete = row;
                continue;
            }
        }
        if (obsolete.size > 0) load_row(overlay, read, stored, obsolete);
        obsolete.size = 0;
        page->was_deleted = false;
        load_row(overlay, read, stored, row);
    }
    if (obsolete.size > 0) load_row(overlay, read, stored, obsolete);

    if (!overlay->found.has_more || page->size == 1) page->last = 0;
    if (page->size > 1 && page->size < PAGE_ROWS_MAX) page->size *= 2;
    page->generation = overlay->generation;
}

/* Takes the place of load_page after a page of deleted rows. The lookup has then read only the
 * index, which is much faster if its rows are scattered over the table. The page ends with the last
 * deleted key, and whole rows are fetched again from the first other key on. */
static void skip_page(struct overlay *overlay, const struct row_read *read, struct stored stored)
{
    struct mp_reader rows = mp_reader_of(buffer_slice(&overlay->found.bytes));
    struct slice last = {0};
    struct bounds deleted = {0};
    bool is_passed = true;
    for (struct slice row; is_passed && next_stored(&rows, &row);) {
        is_passed = is_deleted(overlay, read, key_of_stored(overlay, read, stored, row), &deleted);
        if (is_passed) last = row;
    }
    read->page->was_deleted = is_passed && overlay->found.has_more;
    if (last.size == 0) return;
    load_index_key(overlay, read, key_of_stored(overlay, read, stored, last), last);
    read->page->generation = overlay->generation;
}

/* Loads the next page of a scan, or does what must come before that. */
static enum overlay_result fetch_page(struct overlay *overlay, const struct row_read *read,
                                      struct stored stored)
{
    if (overlay->loaded_bytes > LOADED_BYTES + overlay->changes.size) {
        overlay_clear_map(overlay);
        return OVERLAY_DONE;
    }
    if (overlay->file.read == NULL) return OVERLAY_NO_FILE;
    if (!look_up(overlay, read, stored)) return OVERLAY_RETRY;
    if (overlay->found.index > overlay->file.applied) return OVERLAY_FILE_AHEAD;
    if (overlay->found.index > overlay->file.base)
        overlay_move_base(overlay, overlay->found.index);
    else if (read->page->was_deleted)
        skip_page(overlay, read, stored);
    else
        load_page(overlay, read, stored);
    return OVERLAY_DONE;
}

/* ---- indexes ---- */

/* Returns a read of the same table, for the primary keys that begin with overlay.primary_low. */
static struct row_read by_primary_key(struct overlay *overlay, struct row_read read,
                                      struct row_page *page)
{
    read.index = NULL;
    read.low = &overlay->primary_low;
    read.high = &overlay->primary_high;
    read.reverse = false;
    read.page = page;
    read.key = NULL;
    key_set(read.high, buffer_slice(read.low));
    buffer_append_byte(read.high, KEY_ABOVE);
    return read;
}

/* Finds the row of an index key's slot, if the row still has that key. That may clear the map, so
 * *key is replaced by a copy. */
static enum overlay_result resolve_index_key(struct overlay *overlay, const struct row_read *read,
                                             struct slice *key, size_t number, struct slice *row)
{
    /* A row that no change has written still has the index key that it has in the file. */
    const struct slot *slot = slot_at(overlay, number);
    const struct slot *stored = slot->stored != 0 ? slot_at(overlay, slot->stored) : NULL;
    if (stored != NULL && stored->newest == 0 && !stored->was_written) {
        *row = resolve(overlay, read, bytes_of(overlay, slot->primary), slot->stored);
        return OVERLAY_DONE;
    }

    key_set(&overlay->candidate, *key);
    *key = buffer_slice(&overlay->candidate);
    key_set(&overlay->primary_low, bytes_of(overlay, slot->primary));
    struct row_page page = {.size = 1};
    const struct row_read primary = by_primary_key(overlay, *read, &page);
    const enum overlay_result result = overlay_find(overlay, &primary, row);
    if (result != OVERLAY_DONE || row->size == 0) return result;
    if (!index_key_of_row(&overlay->index_key, read->table, read->index, *row) ||
        !slice_equal(buffer_slice(&overlay->index_key), *key))
        *row = (struct slice){0};
    return OVERLAY_DONE;
}

/* Under the name of an index, which is outside every range of keys, the map has the generation in
 * which collect_index_keys has run. */
static struct state_key collected_mark(const struct row_read *read)
{
    struct slice bound = buffer_slice(read->low);
    return state_key_string(slice_split(&bound, 0));
}

static bool is_collected(const struct overlay *overlay, const struct row_read *read)
{
    const struct state_value mark = state_get(overlay->map, collected_mark(read));
    return mark.type != STATE_NIL && (uint64_t)mark.integer == overlay->generation;
}

/* Returns true if the file can get the present schema while the current entry waits. */
static bool can_wait_for_schema(const struct overlay *overlay)
{
    return overlay->file.has_writer &&
           (overlay->entry_index == 0 || LAST(overlay->schemas, old_schema).at < overlay->entry_at);
}

/* Adds all keys of an index that the file lacks, by reading the whole table. They are added at the
 * end, because the reads may clear the map. Stops if the file gets the index meanwhile. */
static enum overlay_result collect_index_keys(struct overlay *overlay, const struct row_read *read)
{
    key_begin(&overlay->primary_low, read->table);
    struct row_page page = {.size = PAGE_ROWS_MAX};
    const struct row_read all = by_primary_key(overlay, *read, &page);
    buffer_clear(&overlay->collected);

    for (size_t count = 0;; count++) {
        struct slice row;
        const enum overlay_result result = overlay_find(overlay, &all, &row);
        if (result != OVERLAY_DONE || find_stored(overlay, read).index != NULL) return result;
        if (row.size == 0) break;
        if (count == COLLECTED_ROWS_MAX && can_wait_for_schema(overlay)) return OVERLAY_RETRY;

        key_of_row(all.low, read->table, row);
        if (index_key_of_row(&overlay->index_key, read->table, read->index, row)) {
            mp_write_string(&overlay->collected, buffer_slice(&overlay->index_key));
            mp_write_string(&overlay->collected, buffer_slice(all.low));
        }
        buffer_append_byte(all.low, KEY_ABOVE);
    }

    /* Otherwise one of the next lookups might clear the map, and all this would be repeated. */
    if (overlay->loaded_bytes > LOADED_BYTES / 2) overlay_clear_map(overlay);
    overlay_update_map(overlay, read);

    struct mp_reader keys = mp_reader_of(buffer_slice(&overlay->collected));
    for (struct mp_item key, primary; mp_read(&keys, &key) && mp_read(&keys, &primary);)
        overlay_add_index_key(overlay, key.string, primary.string);
    buffer_deinit(&overlay->collected);
    state_put(NULL, overlay->map, collected_mark(read),
              state_integer((int64_t)overlay->generation));
    return OVERLAY_DONE;
}

/* ---- scans ---- */

/* Returns the first slot of the map within the bounds, and sets *found to its key; or returns 0. */
static size_t next_slot(const struct overlay *overlay, const struct row_read *read,
                        struct slice *found)
{
    const struct state_key low = state_key_string(buffer_slice(read->low)),
                           high = state_key_string(buffer_slice(read->high));
    struct state_cursor cursor;
    struct state_key key;
    struct state_value slot;
    state_scan(&cursor, overlay->map, &(struct state_range){&low, &high, .reverse = read->reverse});
    while (state_scan_next(&cursor, &key, &slot)) {
        if (slice_equal(key.string, high.string)) continue;
        read->expect(read->context, CHANGE_STEPS);
        assert(key_is_between(key.string, low.string, high.string));
        *found = key.string;
        return (size_t)slot.integer;
    }
    return 0;
}

/* Returns true if the map has all keys of the file up to the next row of a scan. */
static bool is_loaded(const struct overlay *overlay, const struct row_read *read,
                      struct stored stored)
{
    if (stored.table == NULL) return true;
    if (read->index != NULL && overlay_is_emptied(overlay, read->table)) return true;
    if (read->index != NULL && stored.index == NULL) return is_collected(overlay, read);
    return read->page->generation == overlay->generation;
}

/* Finds the highest key of a table in the file and in the changes, unless the lookup fails. The
 * table is in the map, but inserts may be the only reason for that. */
static void find_ceiling(struct overlay *overlay, struct row_read read)
{
    if (overlay->schemas.size > 0) return; /* Ceilings are for the tables of one schema. */
    /* `repair salvage` learns from the lookups whether a command has needed a lost row. */
    if (!overlay->file.has_writer) return;
    struct row_page page = {.size = 1};
    read.page = &page;
    read.low = &overlay->table_low;
    read.high = &overlay->table_high;
    read.reverse = true;
    key_begin(read.low, read.table);
    key_begin(read.high, read.table);
    buffer_append_byte(read.high, KEY_ABOVE);
    fetch_page(overlay, &read, find_stored(overlay, &read));
    if (page.generation != overlay->generation) return;

    struct slice key;
    const bool has_keys = next_slot(overlay, &read, &key) != 0;
    struct ceiling *ceiling = ceiling_add(overlay, read.tables, read.table);
    if (has_keys) ceiling_raise(ceiling, read.table, key);
    overlay_unmap_table(overlay, &read);
}

static bool is_above_ceiling(struct overlay *overlay, const struct row_read *read)
{
    const struct ceiling *ceiling = ceiling_find(overlay, read->tables, read->table);
    if (ceiling == NULL) return false;
    overlay_map_changes(overlay, read);
    return ceiling_is_below(ceiling, read->table, buffer_slice(read->low));
}

enum overlay_result overlay_find(struct overlay *overlay, const struct row_read *read,
                                 struct slice *row)
{
    struct row_page *page = read->page;
    assert(page->size > (read->index ? 1 : 0));
    struct buffer *start = read->reverse ? read->high : read->low;
    enum overlay_result result = OVERLAY_DONE;
    size_t passed = 0; /* keys without rows */
    *row = (struct slice){0};
    if (page->size == 1 && is_above_ceiling(overlay, read)) return OVERLAY_DONE;

    while (result == OVERLAY_DONE) {
        overlay_update_map(overlay, read);
        const size_t known = page->size == 1 ? known_slot(overlay, buffer_slice(read->low)) : 0;
        if (known != 0) {
            *row = resolve(overlay, read, buffer_slice(read->low), known);
            overlay->usage.hits++;
            break;
        }

        /* A gap may end beyond the page, so skipping it must be worth another lookup. */
        const bool may_skip = page->generation != overlay->generation || passed > page->size;
        if (page->size > 1 && may_skip && gaps_skip(&overlay->gaps, start, read->reverse)) {
            page->generation = 0;
            passed = 0;
        }

        const struct stored stored = find_stored(overlay, read);
        if (!is_loaded(overlay, read, stored)) {
            result = read->index && !stored.index ? collect_index_keys(overlay, read)
                                                  : fetch_page(overlay, read, stored);
            continue;
        }

        struct slice key;
        const size_t slot = next_slot(overlay, read, &key);
        if (slot == 0 && page->size == 1 && ++overlay->misses % MISSES_PER_CEILING == 0 &&
            ceiling_find(overlay, read->tables, read->table) == NULL)
            find_ceiling(overlay, *read);
        if (slot == 0) break;
        if (read->index != NULL)
            result = resolve_index_key(overlay, read, &key, slot, row);
        else
            *row = resolve(overlay, read, key, slot);

        if (slot == page->last) page->generation = 0;
        if (read->key != NULL && row->size > 0) *read->key = key;
        if (result != OVERLAY_DONE || row->size > 0 || page->size == 1) break;
        gaps_pass(&overlay->gaps, start, read->reverse, key, overlay->changes.size);
        passed++;
    }
    return result;
}
