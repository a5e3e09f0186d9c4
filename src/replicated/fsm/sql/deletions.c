/*
 * Records the rows that leave a feed which reports deletions.
 *
 * Such a feed has a table of its own, with keep_ms (lua/moonclave/sandbox/feeds.lua). A row of that
 * table, a *tombstone*, has the key of a row that was deleted or changed, and the former values of
 * the columns that the feed's `where` names. The feed's SELECT applies `where` to those values, and
 * omits a tombstone while a row with its key matches. A needless tombstone is therefore harmless,
 * so each is written before its change, and stays if a script catches the rejection of that change.
 */
#include "replicated/fsm/sql/fills.h"

#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/vm/values.h"

/* A delete that would have to read more than this lets the feed's cursors expire instead. */
#define DELETED_ROWS_MAX  10000
#define DELETED_BYTES_MAX (32 << 20)

/* `values` are those of a row of `source`. Without them, the tombstone has only NULL. */
static void write_tombstone(struct fsm *fsm, struct sql_table *tombstones,
                            const struct sql_table *source, const struct mp_item *values)
{
    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    change_begin_row(out, ROWS_PUT, tombstones->name, tombstones->column_count);
    const uint64_t number = rows_write_position(fsm, out);
    struct mp_reader names = tombstones->copied;
    for (struct slice name; mp_read_string(&names, &name);) {
        const uint32_t at = values ? rows_find_column(source, name) : 0;
        if (!values || !source->columns[at].type->write(out, values[at])) mp_write_nil(out);
    }
    mp_write_u64(out, fsm_index(fsm)); /* Its position is also its key. */
    mp_write_u64(out, number);
    fsm->rows->puts++;
    tombstones->needs_mark = true;
}

/* The feed's SELECT rejects the cursors before the last tombstone that has expired. */
static void expire_cursors(struct fsm *fsm, struct sql_table *tombstones)
{
    write_tombstone(fsm, tombstones, nullptr, nullptr);
    change_write_expire(rows_begin_change(fsm, fsm->entry.index), tombstones->name, fsm_index(fsm));
}

static bool keeps_copied_values(lua_State *L, const struct sql_table *tombstones,
                                const struct sql_table *table, const struct mp_item *old,
                                const struct mp_item *values)
{
    struct mp_reader names = tombstones->copied;
    for (struct slice name; mp_read_string(&names, &name);) {
        const uint32_t at = rows_find_column(table, name);
        if (!fill_is_same(L, &table->columns[at], old[at], values[at])) return false;
    }
    return true;
}

void deletions_note_row(lua_State *L, const struct sql_table *table, struct slice row,
                        const struct mp_item *values)
{
    struct fsm *fsm = fsm_of(L);
    struct mp_item old[ROWS_COLUMNS_MAX];
    row_values(table, row, old);
    FOR_EACH_TABLE (tombstones, &fsm->app->tables) {
        if (!slice_equal(tombstones->deletions_of, table->name)) continue;
        budget_charge(L, FSM_ITEM_STEPS * tombstones->column_count);
        if (values && keeps_copied_values(L, tombstones, table, old, values)) continue;
        const size_t start = rows_begin_change(fsm, fsm->entry.index)->size;
        write_tombstone(fsm, tombstones, table, old);
        budget_charge_bytes(L, fsm->rows->overlay.changes.size - start);
    }
}

/* Notes the rows in the range of the delete. Returns false if there are too many. */
static bool note_range(lua_State *L, const struct sql_table *table, const struct row_change *change)
{
    struct buffer *low = &fsm_of(L)->sql->temporary[0], *high = low + 1;
    change_bounds(table, change, low, high);
    const bool is_one = change->count == 2 + table->key_count;
    struct row_page page = {.size = is_one ? 1 : 2};

    for (size_t count = 0, bytes = 0;; count++) {
        const struct key_range range = {buffer_slice(low), buffer_slice(high)};
        if (slice_compare(range.low, range.high) >= 0) return true;
        const struct slice row = rows_scan(L, table, nullptr, range, &page, false);
        if (row.size == 0) return true;
        bytes += row.size;
        if (count == DELETED_ROWS_MAX || bytes > DELETED_BYTES_MAX) return false;
        deletions_note_row(L, table, row, nullptr);
        key_of_row(low, table, row);
        buffer_append_byte(low, KEY_ABOVE);
    }
}

size_t deletions_note_delete(lua_State *L, const struct sql_table *table, size_t start)
{
    struct fsm *fsm = fsm_of(L);
    struct row_change change;
    const struct slice taken = rows_take_change(fsm, start, &change);
    if (!note_range(L, table, &change)) {
        FOR_EACH_TABLE (tombstones, &fsm->app->tables) {
            if (slice_equal(tombstones->deletions_of, table->name)) expire_cursors(fsm, tombstones);
        }
    }

    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    buffer_append_slice(out, taken);
    return out->size - taken.size;
}

void deletions_follow_schema(struct fsm *fsm, const struct buffer *old_tables)
{
    const struct buffer *tables = &fsm->app->tables;
    FOR_EACH_TABLE (tombstones, tables) {
        if (tombstones->deletions_of.size == 0) continue;
        const struct sql_table *was = rows_find_table(old_tables, tombstones->name);
        const struct sql_table *source =
            rows_match_table(tables, rows_find_table(tables, tombstones->deletions_of), old_tables);
        if (!was || !source || !slice_equal(was->deletions_of, source->name))
            expire_cursors(fsm, tombstones);
    }
}
