/*
 * Finds a row as it is now: in the file, or in the changes that the file does not have yet.
 *
 * fsm_rows.changes has all changes after the log index rows.file.base, including those of the open
 * transaction. The file answers a lookup only if it is at exactly that index. If its writer has
 * come further, the changes that it has written are forgotten, and the lookup is repeated. So a
 * read never sees a change twice, and never misses one.
 *
 * A write only appends to the changes. The next read adds them to an index, and only those of
 * tables that are read, so an app that reads nothing pays nothing. The index maps each key to a
 * slot, which has the key's versions among the changes, and its row in the file once that is
 * loaded. Deleted ranges, expiries and new schemas are in lists, and are applied to a row when it
 * is read.
 *
 * A queue's first row is read and deleted again and again. So the last run of deleted rows that a
 * scan has passed is remembered as the gap, and a scan from the same bound begins after it.
 *
 * The contents of the index differ between nodes. So nothing here charges steps or allocates in
 * Lua.
 */
#include "script/fsm/rows.h"

#include "state/readers.h"

#include <assert.h>

#define PAGE_ROWS_MAX 256
#define LOADED_BYTES  (2u << 20) /* of rows from the file, before the index is built again */
#define KEPT_BYTES    (1u << 20) /* A larger buffer is freed when it becomes empty. */
#define CHANGE_STEPS  20         /* Indexing or skipping a row takes about this long. */
/* A call with more than about 25 lookups moves to the background, where they are faster. */
#define LOOKUP_STEPS 10000

/* These give the elements of a buffer that holds an array of structs. */
#define ITEMS(buffer, type) ((struct type *)(void *)(buffer).data)
#define COUNT(buffer, type) ((buffer).size / sizeof(struct type))
#define LAST(buffer, type)  (ITEMS(buffer, type)[COUNT(buffer, type) - 1])
#define FOR_EACH(item, buffer, type) \
    for (struct type *item = ITEMS(buffer, type); \
         (buffer).size > 0 && item <= &LAST(buffer, type); item++)

/* In these structs, `at` is an offset in the changes. Slots and versions are numbered from 1. */
struct entry {
    size_t at;
    uint64_t index;
};

struct old_schema {
    size_t at; /* of the change that has replaced it */
    struct buffer bytes, tables;
};

struct span { /* of overlay.bytes */
    size_t offset, size;
};

struct slot {
    size_t newest;      /* a version; 0: none */
    struct span loaded; /* the row in the file; empty: there is none, or it is not loaded */
};

struct version {
    uint64_t kind;
    size_t at, slot, previous;
    size_t next; /* valid only within `resolve` */
};

/* Removes the earlier rows between the bounds whose `_index` is at most index_max. */
struct deletion {
    size_t at;
    struct span low, high;
    uint64_t index_max;
};

struct change {
    uint64_t kind;
    struct slice name, values; /* `name` is empty for a schema */
    size_t end;
};

/* ---- keys ---- */

void key_set(struct buffer *key, struct slice bytes)
{
    buffer_clear(key);
    buffer_append_slice(key, bytes);
}

void key_begin(struct buffer *key, const struct sql_table *table)
{
    key_set(key, table->name);
    buffer_append_byte(key, 0);
}

void key_append(struct buffer *key, struct mp_item value)
{
    if (value.type == MP_STRING) {
        buffer_append_byte(key, KEY_STRING);
        buffer_append_slice(key, value.string);
        buffer_append_byte(key, 0);
    } else if (value.type == MP_INTEGER) {
        uint8_t bytes[9] = {KEY_INTEGER};
        put_u64(bytes + 1, __builtin_bswap64((uint64_t)value.integer ^ KEY_SIGN_BIT));
        buffer_append(key, bytes, sizeof bytes);
    }
}

void row_values(const struct sql_table *table, struct slice row, struct mp_item *values)
{
    struct mp_reader reader = mp_reader_of(row);
    bool whole = mp_read(&reader, values) && mp_read(&reader, values); /* `_index` and `_number` */
    for (uint32_t i = 0; i < table->column_count; i++)
        whole = whole && mp_read(&reader, &values[i]);
    assert(whole);
}

void key_of_row(struct buffer *key, const struct sql_table *table, struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    row_values(table, row, values);
    key_begin(key, table);
    for (uint32_t i = 0; i < table->key_count; i++)
        key_append(key, values[table->key[i]]);
}

static bool is_between(struct slice key, struct slice low, struct slice high)
{
    return slice_compare(key, low) >= 0 && slice_compare(key, high) < 0;
}

/* ---- the changes ---- */

static struct change change_at(const struct fsm_rows *rows, size_t at)
{
    struct mp_reader reader = mp_reader_of(buffer_from(&rows->changes, at));
    struct slice bytes;
    mp_skip(&reader, &bytes);
    struct change change = {.end = at + bytes.size};
    reader = mp_reader_of(bytes);
    mp_read_array(&reader, &(uint32_t){0});
    mp_read_u64(&reader, &change.kind);
    if (change.kind != ROWS_SCHEMA) mp_read_string(&reader, &change.name);
    change.values = mp_rest(&reader);
    return change;
}

/* Returns a table as it was declared just before the change at this offset, or null. */
static const struct sql_table *table_before(const struct fsm *fsm, struct slice name, size_t at)
{
    const struct overlay *overlay = &fsm->rows.overlay;
    FOR_EACH (schema, overlay->schemas, old_schema) {
        if (schema->at >= at) return rows_find_table(&schema->tables, name);
    }
    return rows_find_table(&fsm->tables, name);
}

/* Returns true if the change is for one row, and writes its key to overlay.key. Otherwise writes
 * the prefix of the keys that it deletes, and sets the bounds of the next column. */
static bool key_of_change(struct fsm *fsm, size_t at, struct change change,
                          struct mp_item bounds[2])
{
    const struct sql_table *table = table_before(fsm, change.name, at);
    struct buffer *key = &fsm->rows.overlay.key;
    struct mp_reader reader = mp_reader_of(change.values);
    uint32_t count = 0;
    if (change.kind == ROWS_PUT || change.kind == ROWS_ADD) {
        key_of_row(key, table, change.values);
        return true;
    }
    key_begin(key, table);
    if (change.kind == ROWS_EXPIRE) return false;
    mp_read(&reader, &bounds[0]);
    mp_read(&reader, &bounds[1]);
    for (struct mp_item value; mp_read(&reader, &value); count++)
        key_append(key, value);
    return count == table->key_count;
}

/* A live query depends on the keys that it reads, and on the name of the table (row_reads.c). */
void overlay_notify(struct fsm *fsm)
{
    struct change change;
    struct mp_item bounds[2];
    for (size_t at = fsm->rows.committed_size; at < fsm->rows.changes.size; at = change.end) {
        change = change_at(&fsm->rows, at);
        const bool is_one = change.kind != ROWS_SCHEMA && key_of_change(fsm, at, change, bounds);
        state_readers_touch(
            fsm->state, state_system_root(fsm->state),
            state_key_string(is_one ? buffer_slice(&fsm->rows.overlay.key) : change.name));
    }
}

void overlay_begin_entry(struct fsm_rows *rows)
{
    const struct entry entry = {rows->changes.size, rows->index};
    struct buffer *entries = &rows->overlay.entries;
    if (entries->size > 0 && LAST(*entries, entry).at == entry.at) entries->size -= sizeof entry;
    buffer_append(entries, &entry, sizeof entry);
}

void overlay_end_schema(struct fsm_rows *rows, struct slice schema)
{
    struct old_schema old = {.at = rows->changes.size};
    buffer_append_slice(&old.bytes, schema);
    rows_parse_schema(buffer_slice(&old.bytes), &old.tables);
    buffer_append(&rows->overlay.schemas, &old, sizeof old);
}

static void free_schema(struct old_schema *schema)
{
    buffer_deinit(&schema->bytes);
    buffer_deinit(&schema->tables);
}

/* ---- the index ---- */

static struct slot *slot_at(const struct overlay *overlay, size_t number)
{
    return &ITEMS(overlay->slots, slot)[number - 1];
}

static struct version *version_at(const struct overlay *overlay, size_t number)
{
    return &ITEMS(overlay->versions, version)[number - 1];
}

static struct slice bytes_of(const struct overlay *overlay, struct span span)
{
    return slice_of(span.size > 0 ? overlay->bytes.data + span.offset : NULL, span.size);
}

static void forget_gap(struct overlay *overlay)
{
    buffer_deinit(&overlay->gap[0]);
    buffer_deinit(&overlay->gap[1]);
}

static void clear_index(struct overlay *overlay)
{
    if (overlay->index != NULL) state_discard(overlay->index);
    overlay->index = NULL;
    overlay->indexed = overlay->first;
    buffer_deinit(&overlay->slots);
    buffer_deinit(&overlay->versions);
    buffer_deinit(&overlay->deletions);
    buffer_deinit(&overlay->bytes);
}

/* Returns the number of the slot of overlay.key, which is added if it is missing. */
static size_t make_slot(struct fsm *fsm)
{
    struct overlay *overlay = &fsm->rows.overlay;
    const struct state_key key = state_key_string(buffer_slice(&overlay->key));
    const struct state_value found = state_get(overlay->index, key);
    if (found.type != STATE_NIL) return (size_t)found.integer;
    buffer_append(&overlay->slots, &(struct slot){0}, sizeof(struct slot));
    const size_t number = COUNT(overlay->slots, slot);
    state_put(fsm->state, overlay->index, key, state_integer((int64_t)number));
    return number;
}

/* Keeps a bound that consists of overlay.key and a value, which may be nil. */
static struct span keep_bound(struct overlay *overlay, struct mp_item value, bool is_high)
{
    const size_t offset = overlay->bytes.size;
    buffer_append_slice(&overlay->bytes, buffer_slice(&overlay->key));
    key_append(&overlay->bytes, value);
    if (is_high) buffer_append_byte(&overlay->bytes, KEY_ABOVE);
    return (struct span){offset, overlay->bytes.size - offset};
}

static void index_change(struct fsm *fsm, size_t at, struct change change)
{
    struct overlay *overlay = &fsm->rows.overlay;
    struct mp_item bounds[2] = {{.type = MP_NIL}, {.type = MP_NIL}};
    if (key_of_change(fsm, at, change, bounds)) {
        if (change.kind != ROWS_DELETE &&
            is_between(buffer_slice(&overlay->key), buffer_slice(&overlay->gap[0]),
                       buffer_slice(&overlay->gap[1])))
            forget_gap(overlay);
        const size_t number = make_slot(fsm);
        const struct version version = {change.kind, at, number, slot_at(overlay, number)->newest,
                                        0};
        buffer_append(&overlay->versions, &version, sizeof version);
        slot_at(overlay, number)->newest = COUNT(overlay->versions, version);
        return;
    }
    struct deletion deletion = {.at = at, .index_max = UINT64_MAX};
    struct mp_reader values = mp_reader_of(change.values);
    deletion.low = keep_bound(overlay, bounds[0], false);
    deletion.high = keep_bound(overlay, bounds[1], true);
    if (change.kind == ROWS_EXPIRE) mp_read_u64(&values, &deletion.index_max);
    buffer_append(&overlay->deletions, &deletion, sizeof deletion);
}

static void update_index(lua_State *L, const struct sql_table *table)
{
    struct fsm *fsm = fsm_of(L);
    struct overlay *overlay = &fsm->rows.overlay;
    const uint64_t tables = overlay->tables | sql_bit(table->name);
    if (tables != overlay->tables) clear_index(overlay);
    overlay->tables = tables;
    if (overlay->index == NULL) {
        overlay->index = state_build(true);
        overlay->generation++;
        overlay->loaded_bytes = 0;
    }
    while (overlay->indexed < fsm->rows.changes.size) {
        budget_expect(L, CHANGE_STEPS);
        const struct change change = change_at(&fsm->rows, overlay->indexed);
        if (change.kind != ROWS_SCHEMA && (tables & sql_bit(change.name)))
            index_change(fsm, overlay->indexed, change);
        overlay->indexed = change.end;
    }
}

void rows_truncate(struct fsm_rows *rows, size_t size)
{
    struct overlay *overlay = &rows->overlay;
    if (size < rows->changes.size) forget_gap(overlay);
    rows->changes.size = size;
    if (rows->record.hashed > size) rows->record.hashed = size;
    if (overlay->indexed > size) { /* Rows that scans have skipped may exist again. */
        overlay->indexed = size;
        overlay->generation++;
    }
    while (overlay->versions.size > 0 && LAST(overlay->versions, version).at >= size) {
        const struct version version = LAST(overlay->versions, version);
        slot_at(overlay, version.slot)->newest = version.previous;
        overlay->versions.size -= sizeof version;
    }
    while (overlay->deletions.size > 0 && LAST(overlay->deletions, deletion).at >= size)
        overlay->deletions.size -= sizeof(struct deletion);
    while (overlay->schemas.size > 0 && LAST(overlay->schemas, old_schema).at >= size) {
        free_schema(&LAST(overlay->schemas, old_schema));
        overlay->schemas.size -= sizeof(struct old_schema);
    }
}

/* ---- following the file ---- */

/* Forgets the changes up to this index. Their bytes stay until the entry has ended, because
 * savepoints hold offsets. */
static void move_base(struct fsm_rows *rows, uint64_t base)
{
    struct overlay *overlay = &rows->overlay;
    const struct entry *entries = ITEMS(overlay->entries, entry);
    const size_t count = COUNT(overlay->entries, entry);
    size_t written = 0;
    while (written < count && entries[written].index <= base)
        written++;
    rows->file.base = base;
    forget_gap(overlay);
    overlay->first = written < count ? entries[written].at : rows->committed_size;
    buffer_consume(&overlay->entries, written * sizeof *entries);
    while (overlay->schemas.size > 0 && ITEMS(overlay->schemas, old_schema)->at < overlay->first) {
        free_schema(ITEMS(overlay->schemas, old_schema));
        buffer_consume(&overlay->schemas, sizeof(struct old_schema));
    }
    clear_index(overlay);
}

size_t overlay_follow(void *context, const struct row_file *file)
{
    struct fsm_rows *rows = &((struct fsm *)context)->rows;
    struct overlay *overlay = &rows->overlay;
    if (file->base > rows->file.base) move_base(rows, file->base);
    rows->file = (struct row_file){file->read, file->context, file->applied, rows->file.base};
    rows->index = 0;
    if (overlay->first == 0) return rows->changes.size;
    FOR_EACH (entry, overlay->entries, entry)
        entry->at -= overlay->first;
    FOR_EACH (schema, overlay->schemas, old_schema)
        schema->at -= overlay->first;
    struct buffer kept = {0};
    buffer_append_slice(&kept, buffer_from(&rows->changes, overlay->first));
    buffer_deinit(&rows->changes);
    rows->changes = kept;
    overlay->first = 0;
    clear_index(overlay);
    return rows->committed_size = kept.size;
}

void rows_deinit(struct fsm_rows *rows)
{
    struct overlay *overlay = &rows->overlay;
    rows_truncate(rows, 0);
    forget_gap(overlay);
    clear_index(overlay);
    struct buffer *buffers[] = {&rows->changes,     &rows->record.bytes, &rows->low,
                                &rows->high,        &rows->row,          &rows->answer.bytes,
                                &overlay->entries,  &overlay->schemas,   &overlay->key,
                                &overlay->converted};
    for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++)
        buffer_deinit(buffers[i]);
    *rows = (struct fsm_rows){0};
}

/* ---- reading ---- */

/* Gives a row the columns of a later declaration of its table. */
static struct slice convert(struct overlay *overlay, struct slice row, const struct sql_table *from,
                            const struct sql_table *to)
{
    struct slice values[2 + ROWS_COLUMNS_MAX] = {0};
    struct mp_reader reader = mp_reader_of(row);
    struct buffer out = {0};
    for (uint32_t i = 0; i < 2 + from->column_count; i++)
        mp_skip(&reader, &values[i]);
    buffer_append(&out, row.data, values[0].size + values[1].size);
    for (const struct sql_column *column = to->columns; column < to->columns + to->column_count;
         column++) {
        const uint32_t position = rows_find_column(from, column->name);
        const struct slice value =
            position < from->column_count ? values[2 + position] : column->initial;
        value.size > 0 ? mp_write_raw(&out, value) : mp_write_nil(&out);
    }
    buffer_deinit(&overlay->converted);
    overlay->converted = out;
    return buffer_slice(&out);
}

/* Returns true if a schema that was replaced between the two offsets did not have the table. */
static bool was_dropped(const struct fsm *fsm, struct slice name, size_t from, size_t to)
{
    const struct overlay *overlay = &fsm->rows.overlay;
    FOR_EACH (schema, overlay->schemas, old_schema) {
        if (schema->at >= from && schema->at < to && !rows_find_table(&schema->tables, name))
            return true;
    }
    return false;
}

/* Returns true if a deletion of many rows, or a schema without its table, has removed the row. Only
 * the changes between the two offsets count. */
static bool is_removed(lua_State *L, struct slice key, struct slice row, size_t from, size_t to)
{
    const struct fsm *fsm = fsm_of(L);
    const struct overlay *overlay = &fsm->rows.overlay;
    struct mp_reader reader = mp_reader_of(row);
    uint64_t index;
    if (!mp_read_u64(&reader, &index)) return true;
    budget_expect(L, COUNT(overlay->deletions, deletion));
    FOR_EACH (deletion, overlay->deletions, deletion) {
        if (deletion->at >= from && deletion->at < to && index <= deletion->index_max &&
            is_between(key, bytes_of(overlay, deletion->low), bytes_of(overlay, deletion->high)))
            return true;
    }
    return was_dropped(fsm, slice_text((const char *)key.data), from, to);
}

/* Returns the current row of a slot. The newest version decides, except that a ROWS_ADD counts only
 * if there was no row before it. */
static struct slice resolve(lua_State *L, struct slice name, struct slice key, size_t number)
{
    struct fsm *fsm = fsm_of(L);
    struct overlay *overlay = &fsm->rows.overlay;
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
        if (version->kind == ROWS_ADD && !is_removed(L, key, row, written_at, version->at))
            continue;
        written_at = version->at;
        row = change_at(&fsm->rows, written_at).values;
        if (version->kind == ROWS_DELETE) row.size = 0;
    }
    if (is_removed(L, key, row, written_at, SIZE_MAX)) return (struct slice){0};
    FOR_EACH (schema, overlay->schemas, old_schema) {
        const size_t at = schema->at;
        if (at >= written_at)
            row =
                convert(overlay, row, table_before(fsm, name, at), table_before(fsm, name, at + 1));
    }
    return row;
}

/* Returns the slot of the key in rows.low, if the index knows its row without the file; or 0. */
static size_t known_slot(const struct fsm_rows *rows)
{
    const struct overlay *overlay = &rows->overlay;
    const struct state_value found =
        state_get(overlay->index, state_key_string(buffer_slice(&rows->low)));
    if (found.type == STATE_NIL) return 0;
    const struct slot *slot = slot_at(overlay, (size_t)found.integer);
    const bool is_replaced =
        slot->newest != 0 && version_at(overlay, slot->newest)->kind != ROWS_ADD;
    return is_replaced || slot->loaded.size > 0 ? (size_t)found.integer : 0;
}

/* Asks the file for the next page. Interrupts the call if the file cannot be read, or does not yet
 * have the changes that the machine has forgotten. */
static void look_up(lua_State *L, bool reverse, uint32_t limit)
{
    struct fsm_rows *rows = &fsm_of(L)->rows;
    struct row_lookup lookup = {rows->file.base,
                                rows->file.applied,
                                buffer_slice(&rows->low),
                                buffer_slice(&rows->high),
                                reverse,
                                limit,
                                !fsm_in_foreground(fsm_of(L))};
    /* The page begins after a range whose rows in the file are all deleted. */
    const struct overlay *overlay = &rows->overlay;
    struct slice *start = reverse ? &lookup.high : &lookup.low;
    FOR_EACH (deletion, overlay->deletions, deletion) {
        const struct slice low = bytes_of(overlay, deletion->low),
                           high = bytes_of(overlay, deletion->high);
        if (deletion->index_max == UINT64_MAX && is_between(*start, low, high))
            *start = reverse ? low : high;
    }
    if (rows->file.read == NULL)
        sandbox_raise(L, "the rows of the SQL tables are not available here");
    budget_expect(L, LOOKUP_STEPS); /* This also checks the time. */
    if (rows->answer.bytes.capacity > KEPT_BYTES) buffer_deinit(&rows->answer.bytes);
    buffer_clear(&rows->answer.bytes);
    rows->answer.error.code = ERROR_OK;
    rows->file.read(rows->file.context, &lookup, &rows->answer);
    if (rows->answer.error.code != ERROR_OK || rows->answer.index < rows->file.base)
        rows_postpone(L);
}

/* Adds the rows of the last lookup to the index. */
static void load_page(struct fsm *fsm, struct slice name, struct row_page *page)
{
    struct overlay *overlay = &fsm->rows.overlay;
    const struct sql_table *table = table_before(fsm, name, overlay->first);
    struct mp_reader rows = mp_reader_of(buffer_slice(&fsm->rows.answer.bytes));
    for (struct slice row; mp_skip(&rows, &row);) {
        struct mp_reader values = mp_reader_of(row);
        mp_read_array(&values, &(uint32_t){0});
        row = mp_rest(&values);
        key_of_row(&overlay->key, table, row);
        page->last = make_slot(fsm);
        slot_at(overlay, page->last)->loaded = (struct span){overlay->bytes.size, row.size};
        buffer_append_slice(&overlay->bytes, row);
        overlay->loaded_bytes += row.size + overlay->key.size;
    }
    if (!fsm->rows.answer.has_more || page->size == 1) page->last = 0;
    if (page->size > 1 && page->size < PAGE_ROWS_MAX) page->size *= 2;
    page->generation = overlay->generation;
}

/* Reads the next slot of the index. If it has no row, moves the bounds and the gap past it, and
 * returns false. */
static bool scan_slot(lua_State *L, struct slice name, bool reverse, struct row_page *page,
                      struct slice *row)
{
    struct fsm_rows *rows = &fsm_of(L)->rows;
    const struct state_key low = state_key_string(buffer_slice(&rows->low)),
                           high = state_key_string(buffer_slice(&rows->high));
    struct state_cursor cursor;
    struct state_key key;
    struct state_value slot;
    *row = (struct slice){0};
    state_scan(&cursor, rows->overlay.index,
               &(struct state_range){&low, &high, .reverse = reverse});
    while (state_scan_next(&cursor, &key, &slot)) {
        if (slice_equal(key.string, high.string)) continue;
        budget_expect(L, CHANGE_STEPS);
        *row = resolve(L, name, key.string, (size_t)slot.integer);
        if ((size_t)slot.integer == page->last) page->generation = 0;
        if (row->size > 0) break;
        struct buffer *bound = reverse ? &rows->high : &rows->low, *gap = rows->overlay.gap;
        if (!slice_equal(buffer_slice(bound), buffer_slice(&gap[!reverse])))
            key_set(&gap[reverse], buffer_slice(bound));
        key_set(bound, key.string);
        if (!reverse) buffer_append_byte(bound, KEY_ABOVE);
        key_set(&gap[!reverse], buffer_slice(bound));
        return false;
    }
    return true;
}

bool overlay_find(lua_State *L, const struct sql_table *table, bool reverse, struct row_page *page,
                  struct slice *row)
{
    struct fsm *fsm = fsm_of(L);
    struct fsm_rows *rows = &fsm->rows;
    struct overlay *overlay = &rows->overlay;
    for (;;) {
        update_index(L, table);
        const size_t known = page->size == 1 ? known_slot(rows) : 0;
        if (known != 0) {
            *row = resolve(L, table->name, buffer_slice(&rows->low), known);
            return true;
        }
        struct buffer *start = reverse ? &rows->high : &rows->low;
        if (page->size > 1 && page->generation == 0 &&
            slice_equal(buffer_slice(start), buffer_slice(&overlay->gap[reverse])))
            key_set(start, buffer_slice(&overlay->gap[!reverse]));
        /* The file has no rows of a table that the unwritten changes have created. */
        if (page->generation == overlay->generation || was_dropped(fsm, table->name, 0, SIZE_MAX)) {
            if (scan_slot(L, table->name, reverse, page, row)) return true;
        } else if (overlay->loaded_bytes > LOADED_BYTES + rows->changes.size) {
            clear_index(overlay);
        } else {
            look_up(L, reverse, page->size);
            if (rows->answer.index > rows->file.applied) return false;
            if (rows->answer.index > rows->file.base)
                move_base(rows, rows->answer.index);
            else
                load_page(fsm, table->name, page);
        }
    }
}
