/* Keeps the unwritten changes, and the map of their keys. internal.h describes both. */
#include "replicated/rows/overlay/internal.h"

#define SLOT_BYTES     128         /* the memory of a slot, without the bytes of its key */
#define CATCH_UP_BYTES (64u << 10) /* of changes that are mapped only so that the map can stay */

/* ---- the changes ---- */

/* Follows a table from the schema `from`, in which it has this name, to an earlier or later one.
 * Returns null if it was created or dropped in between. */
static const struct sql_table *follow_table(const struct overlay *overlay,
                                            const struct buffer *tables, struct slice name,
                                            size_t from, size_t to)
{
    const struct sql_table *table = rows_find_table(schema_at(overlay, tables, from), name);
    assert(table != NULL);
    while (table != NULL && from != to) {
        const struct buffer *own = schema_at(overlay, tables, from);
        from = from < to ? from + 1 : from - 1;
        table = rows_match_table(own, table, schema_at(overlay, tables, from));
    }
    return table;
}

struct slice overlay_convert(struct overlay *overlay, const struct buffer *tables,
                             const struct sql_table *table, struct slice row, size_t at)
{
    const size_t present = COUNT(overlay->schemas, old_schema);
    for (size_t number = schema_before(overlay, at); number < present; number++) {
        const struct sql_table *from = follow_table(overlay, tables, table->name, present, number);
        const struct sql_table *to =
            follow_table(overlay, tables, table->name, present, number + 1);
        assert(from != NULL && to != NULL);
        struct buffer converted = {0};
        row_convert(&converted, row, from, to);
        buffer_deinit(&overlay->converted); /* `row` may point into it. */
        overlay->converted = converted;
        row = buffer_slice(&converted);
    }
    return row;
}

/* Returns true if the change is for one row, and writes its key to overlay.key. Otherwise writes
 * the prefix of the keys that it deletes, and sets the bounds of the next column. */
static bool key_of_change(struct overlay *overlay, const struct buffer *tables, size_t at,
                          struct row_change change, struct mp_item bounds[2])
{
    const struct sql_table *table =
        rows_find_table(schema_at(overlay, tables, schema_before(overlay, at)), change.table);
    assert(table != NULL);
    struct buffer *key = &overlay->key;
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
    assert(count <= table->key_count);
    return count == table->key_count;
}

void overlay_visit_keys(struct overlay *overlay, const struct buffer *tables,
                        void (*visit)(void *context, struct slice key), void *context)
{
    for (size_t next = overlay->committed_size; next < overlay->changes.size;) {
        const size_t at = next;
        const struct row_change change = next_change(overlay, &next);
        struct mp_item bounds[2];
        const bool is_one =
            change.kind != ROWS_SCHEMA && key_of_change(overlay, tables, at, change, bounds);
        visit(context, is_one ? buffer_slice(&overlay->key) : change.table);
        if (!is_one || change.kind == ROWS_DELETE) continue;
        const struct sql_table *table =
            rows_find_table(schema_at(overlay, tables, schema_before(overlay, at)), change.table);
        for (uint32_t i = 0; i < table->named_count; i++) {
            if (index_key_of_row(&overlay->index_key, table, &table->named[i], change.values))
                visit(context, buffer_slice(&overlay->index_key));
        }
    }
}

struct buffer *overlay_begin_change(struct overlay *overlay, uint64_t index)
{
    if (overlay->entry_index == index) return &overlay->changes;
    /* A transaction ends within its entry. */
    assert(overlay->committed_size == overlay->changes.size);
    const struct entry entry = {overlay->changes.size, index};
    struct buffer *entries = &overlay->entries;
    if (entries->size > 0 && LAST(*entries, entry).at == entry.at) entries->size -= sizeof entry;
    buffer_append(entries, &entry, sizeof entry);
    overlay->entry_index = index;
    overlay->entry_at = entry.at;
    return &overlay->changes;
}

void overlay_commit(struct overlay *overlay)
{
    overlay->committed_size = overlay->changes.size;
}

struct slice overlay_changes_of(const struct overlay *overlay, uint64_t index)
{
    if (overlay->entry_index != index) return (struct slice){0};
    return buffer_from(&overlay->changes, overlay->entry_at);
}

struct slice overlay_replaced_schema(const struct overlay *overlay)
{
    if (overlay->schemas.size == 0) return (struct slice){0};
    return buffer_slice(&LAST(overlay->schemas, old_schema).bytes);
}

static void free_schema(struct old_schema *schema)
{
    buffer_deinit(&schema->bytes);
    buffer_deinit(&schema->tables);
}

/* ---- the map ---- */

void overlay_clear_map(struct overlay *overlay)
{
    if (overlay->map != NULL) state_discard(overlay->map);
    overlay->map = NULL;
    overlay->mapped = overlay->first;
    buffer_deinit(&overlay->slots);
    buffer_deinit(&overlay->versions);
    deletions_truncate(overlay, 0);
    buffer_deinit(&overlay->deletions);
    buffer_deinit(&overlay->expiries);
    buffer_deinit(&overlay->emptied);
    buffer_deinit(&overlay->bytes);
    overlay->usage = (struct map_usage){0};
}

static void forget_file(struct overlay *overlay)
{
    buffer_deinit(&overlay->ceilings);
    gaps_clear(&overlay->gaps);
    overlay_clear_map(overlay);
}

void overlay_purge(struct overlay *overlay)
{
    overlay->purged = overlay->file.applied + 1;
    forget_file(overlay);
}

static size_t make_slot(struct overlay *overlay, struct slice bytes)
{
    const struct state_key key = state_key_string(bytes);
    const struct state_value found = state_get(overlay->map, key);
    if (found.type != STATE_NIL) return (size_t)found.integer;
    buffer_append(&overlay->slots, &(struct slot){0}, sizeof(struct slot));
    overlay->usage.slot_bytes += SLOT_BYTES + bytes.size;
    const size_t number = COUNT(overlay->slots, slot);
    state_put(NULL, overlay->map, key, state_integer((int64_t)number));
    return number;
}

size_t overlay_make_slot(struct overlay *overlay)
{
    return make_slot(overlay, buffer_slice(&overlay->key));
}

size_t overlay_add_index_key(struct overlay *overlay, struct slice key, struct slice primary)
{
    const size_t number = make_slot(overlay, key);
    struct slot *slot = slot_at(overlay, number);
    if (slot->primary.size > 0) return number;
    slot->primary = (struct span){overlay->bytes.size, primary.size};
    buffer_append_slice(&overlay->bytes, primary);
    return number;
}

/* Adds the index keys of a row that was put at this offset. overlay.key is its primary key. */
static void map_index_keys(struct overlay *overlay, const struct buffer *tables,
                           const struct sql_table *table, struct slice row, size_t at)
{
    if (table->named_count > 0) row = overlay_convert(overlay, tables, table, row, at);
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct sql_index *index = &table->named[i];
        if (!(overlay->indexes & sql_bit(index->name)) ||
            !index_key_of_row(&overlay->index_key, table, index, row))
            continue;
        const struct slice key = buffer_slice(&overlay->index_key);
        gaps_fill(&overlay->gaps, key, at);
        overlay_add_index_key(overlay, key, buffer_slice(&overlay->key));
    }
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

bool overlay_is_emptied(const struct overlay *overlay, const struct sql_table *table)
{
    FOR_EACH (sweep, overlay->emptied, sweep) {
        if (slice_equal(bytes_of(overlay, sweep->table), table->name)) return true;
    }
    return false;
}

static void add_sweep(struct overlay *overlay, struct buffer *list, size_t at,
                      const struct sql_table *table, uint64_t index_max)
{
    const struct sweep sweep = {at, {overlay->bytes.size, table->name.size}, index_max};
    buffer_append_slice(&overlay->bytes, table->name);
    buffer_append(list, &sweep, sizeof sweep);
}

static void truncate_sweeps(struct buffer *list, size_t at)
{
    while (list->size > 0 && LAST(*list, sweep).at >= at)
        list->size -= sizeof(struct sweep);
}

/* Adds the deletion of the keys that begin with overlay.key, and go on between the two values. */
static void map_deletion(struct overlay *overlay, const struct sql_table *table, size_t at,
                         const struct mp_item values[2])
{
    const struct span low = keep_bound(overlay, values[0], false);
    const struct span high = keep_bound(overlay, values[1], true);
    if (slice_compare(bytes_of(overlay, low), bytes_of(overlay, high)) >= 0) return;
    const struct deletion deletion = {at, .bounds = {low, high}};
    buffer_append(&overlay->deletions, &deletion, sizeof deletion);

    const bool has_no_columns = low.size == table->name.size + 1 && high.size == low.size + 1;
    if (has_no_columns && !overlay_is_emptied(overlay, table))
        add_sweep(overlay, &overlay->emptied, at, table, UINT64_MAX);
}

/* Unlike sql_bit, this gives each of up to 64 tables a bit of its own, so that reading one table
 * does not map all the rows that an import adds to another. A new schema clears the map. */
static uint64_t table_bit(const struct buffer *tables, const struct sql_table *table)
{
    return UINT64_C(1) << (size_t)(table - rows_table_at(tables, 0)) % 64;
}

static void map_change(struct overlay *overlay, const struct buffer *tables, size_t at,
                       struct row_change change)
{
    struct mp_item bounds[2] = {{.type = MP_NIL}, {.type = MP_NIL}};
    const struct sql_table *present =
        follow_table(overlay, tables, change.table, schema_before(overlay, at),
                     COUNT(overlay->schemas, old_schema));
    if (present == NULL) return;
    const bool puts = change.kind == ROWS_PUT || change.kind == ROWS_ADD;
    struct ceiling *ceiling = puts ? ceiling_find(overlay, tables, present) : NULL;
    const bool is_mapped = overlay->tables & table_bit(tables, present);
    if (!is_mapped && ceiling == NULL) return;

    const bool is_one = key_of_change(overlay, tables, at, change, bounds);
    if (overlay->schemas.size > 0) key_rename(&overlay->key, present->name);
    if (ceiling != NULL) ceiling_raise(ceiling, present, buffer_slice(&overlay->key));
    if (!is_mapped) return;

    if (is_one) {
        if (puts) {
            gaps_fill(&overlay->gaps, buffer_slice(&overlay->key), at);
            map_index_keys(overlay, tables, present, change.values, at);
        }
        const size_t number = overlay_make_slot(overlay);
        const struct version version = {
            .kind = change.kind,
            .row_offset = (uint32_t)(change.values.data - (overlay->changes.data + at)),
            .row_size = puts ? (uint32_t)change.values.size : 0,
            .at = at,
            .slot = number,
            .previous = slot_at(overlay, number)->newest};
        buffer_append(&overlay->versions, &version, sizeof version);
        slot_at(overlay, number)->newest = COUNT(overlay->versions, version);
    } else if (change.kind == ROWS_EXPIRE) {
        struct mp_reader values = mp_reader_of(change.values);
        uint64_t index_max = UINT64_MAX;
        mp_read_u64(&values, &index_max);
        add_sweep(overlay, &overlay->expiries, at, present, index_max);
    } else {
        map_deletion(overlay, present, at, bounds);
    }
}

void overlay_update_map(struct overlay *overlay, const struct row_read *read)
{
    const uint64_t tables = overlay->tables | table_bit(read->tables, read->table);
    const uint64_t indexes = overlay->indexes | (read->index ? sql_bit(read->index->name) : 0);
    if (tables != overlay->tables || indexes != overlay->indexes) overlay_clear_map(overlay);
    overlay->indexes = indexes;
    overlay->tables = tables;
    overlay_map_changes(overlay, read);
}

/* The table's slots stay, and become outdated. Setting its bit again clears them. */
void overlay_unmap_table(struct overlay *overlay, const struct row_read *read)
{
    overlay->tables &= ~table_bit(read->tables, read->table);
    gaps_clear(&overlay->gaps);
}

void overlay_map_changes(struct overlay *overlay, const struct row_read *read)
{
    if (overlay->map == NULL) {
        overlay->map = state_build(true);
        overlay->generation++;
        overlay->loaded_bytes = 0;
    }

    assert(overlay->mapped >= overlay->first); /* A written change must not count twice. */
    while (overlay->mapped < overlay->changes.size) {
        if (read->expect != NULL) read->expect(read->context, CHANGE_STEPS);
        const size_t at = overlay->mapped;
        const struct row_change change = next_change(overlay, &overlay->mapped);
        if (change.kind != ROWS_SCHEMA) map_change(overlay, read->tables, at, change);
    }
}

void overlay_end_schema(struct overlay *overlay, struct slice schema)
{
    struct old_schema old = {.at = overlay->changes.size};
    buffer_append_slice(&old.bytes, schema);
    rows_parse_schema(buffer_slice(&old.bytes), &old.tables);
    buffer_append(&overlay->schemas, &old, sizeof old);
    overlay->tables = 0; /* Otherwise a new table would inherit the bit of one that was read. */
    forget_file(overlay);
}

void overlay_truncate(struct overlay *overlay, size_t size)
{
    assert(size >= overlay->committed_size);
    assert(size <= overlay->changes.size);

    if (size < overlay->gaps.seen) gaps_clear(&overlay->gaps);
    overlay->changes.size = size;
    if (overlay->mapped > size) { /* Rows that scans have skipped may exist again. */
        overlay->mapped = size;
        overlay->generation++;
    }

    while (overlay->versions.size > 0 && LAST(overlay->versions, version).at >= size) {
        const struct version version = LAST(overlay->versions, version);
        assert(slot_at(overlay, version.slot)->newest == COUNT(overlay->versions, version));
        slot_at(overlay, version.slot)->newest = version.previous;
        overlay->versions.size -= sizeof version;
    }

    deletions_truncate(overlay, size);
    truncate_sweeps(&overlay->expiries, size);
    truncate_sweeps(&overlay->emptied, size);
    while (overlay->schemas.size > 0 && LAST(overlay->schemas, old_schema).at >= size) {
        free_schema(&LAST(overlay->schemas, old_schema));
        overlay->schemas.size -= sizeof(struct old_schema);
        overlay_clear_map(overlay);
    }
}

/* ---- following the file ---- */

void overlay_move_base(struct overlay *overlay, uint64_t base)
{
    const struct entry *entries = ITEMS(overlay->entries, entry);
    const size_t count = COUNT(overlay->entries, entry);
    size_t written = 0;
    while (written < count && entries[written].index <= base)
        written++;
    const bool was_plain = overlay->schemas.size == 0 && overlay->file.base >= overlay->purged;
    overlay->file.base = base;
    gaps_clear(&overlay->gaps);
    overlay->first = written < count ? entries[written].at : overlay->committed_size;
    assert(overlay->first <= overlay->committed_size); /* Only committed changes are forgotten. */
    buffer_consume(&overlay->entries, written * sizeof *entries);
    while (overlay->schemas.size > 0 && ITEMS(overlay->schemas, old_schema)->at < overlay->first) {
        free_schema(ITEMS(overlay->schemas, old_schema));
        buffer_consume(&overlay->schemas, sizeof(struct old_schema));
    }
    if (was_plain && overlay->mapped >= overlay->first)
        overlay_keep_map(overlay);
    else
        forget_file(overlay);
}

size_t overlay_follow(struct overlay *overlay, const struct buffer *tables,
                      const struct row_source *file)
{
    assert(overlay->committed_size == overlay->changes.size);
    if (file->generation != overlay->file.generation) forget_file(overlay);
    if (file->base > overlay->file.base) {
        if (overlay->map != NULL && overlay->changes.size - overlay->mapped <= CATCH_UP_BYTES)
            overlay_map_changes(overlay, &(struct row_read){.tables = tables});
        overlay_move_base(overlay, file->base);
    }
    const uint64_t base = overlay->file.base;
    overlay->file = *file;
    overlay->file.base = base;
    overlay->entry_index = 0;
    if (overlay->first == 0) return overlay->changes.size;

    FOR_EACH (entry, overlay->entries, entry)
        entry->at -= overlay->first;
    FOR_EACH (schema, overlay->schemas, old_schema)
        schema->at -= overlay->first;
    if (has_wide_changes(overlay)) overlay_clear_map(overlay);
    FOR_EACH (version, overlay->versions, version)
        version->at -= overlay->first;
    overlay->mapped -= overlay->first;

    struct buffer kept = {0};
    buffer_append_slice(&kept, buffer_from(&overlay->changes, overlay->first));
    buffer_deinit(&overlay->changes);
    overlay->changes = kept;
    overlay->first = 0;

    gaps_clear(&overlay->gaps);
    return overlay->committed_size = kept.size;
}

void overlay_deinit(struct overlay *overlay)
{
    FOR_EACH (schema, overlay->schemas, old_schema)
        free_schema(schema);
    forget_file(overlay);

    buffer_deinit(&overlay->changes);
    buffer_deinit(&overlay->found.bytes);
    buffer_deinit(&overlay->entries);
    buffer_deinit(&overlay->schemas);
    buffer_deinit(&overlay->key);
    buffer_deinit(&overlay->converted);
    buffer_deinit(&overlay->low);
    buffer_deinit(&overlay->high);
    buffer_deinit(&overlay->index_key);
    buffer_deinit(&overlay->candidate);
    buffer_deinit(&overlay->primary_low);
    buffer_deinit(&overlay->primary_high);
    buffer_deinit(&overlay->collected);
    buffer_deinit(&overlay->table_low);
    buffer_deinit(&overlay->table_high);
    *overlay = (struct overlay){0};
}
