/* See order.h. */
#include "node/tables/writing/order.h"

#include "replicated/rows/keys.h"

#include <stdlib.h>

struct deferred_row {
    struct slice key; /* Its data is null until all keys are in their buffer, which may move. */
    struct row_change change;
};

void sql_deferred_deinit(struct sql_deferred *deferred)
{
    buffer_deinit(&deferred->rows);
    buffer_deinit(&deferred->keys);
    buffer_deinit(&deferred->key);
}

/* SQLite numbers large rows and searched rows as they arrive. A SELECT returns rows that it has no
 * other order for by those numbers, which must not depend on where a node's batches end. */
bool sql_defer_row(struct sql_connection *writer, struct sql_deferred *deferred,
                   const struct row_change *row)
{
    const struct sql_table *table = rows_find_table(sql_parsed_tables(writer), row->table);
    if (table == NULL || table->has_large_rows || !mp_at_end(&table->search)) return false;

    key_of_row(&deferred->key, table, row->values);
    const struct deferred_row added = {{.size = deferred->key.size}, *row};
    buffer_append_slice(&deferred->keys, buffer_slice(&deferred->key));
    buffer_append(&deferred->rows, &added, sizeof added);
    return true;
}

/* Rows with the same key keep their order, which is that of their keys in the buffer. */
static int compare_rows(const void *one, const void *other)
{
    const struct deferred_row *a = one, *b = other;
    const int order = slice_compare(a->key, b->key);
    return order != 0 ? order : (a->key.data > b->key.data) - (a->key.data < b->key.data);
}

static bool replaces(const struct deferred_row *later, const struct deferred_row *row)
{
    return later->change.kind == ROWS_PUT && slice_equal(later->key, row->key);
}

int sql_put_deferred(struct sql_connection *writer, struct sql_deferred *deferred)
{
    struct deferred_row *rows = (void *)deferred->rows.data;
    const size_t count = deferred->rows.size / sizeof *rows;
    if (count == 0) return SQLITE_OK;

    bool is_sorted = true;
    for (size_t i = 0, at = 0; i < count; at += rows[i++].key.size) {
        rows[i].key.data = deferred->keys.data + at;
        is_sorted = is_sorted && (i == 0 || compare_rows(&rows[i - 1], &rows[i]) < 0);
    }
    if (!is_sorted) qsort(rows, count, sizeof *rows, compare_rows);

    int result = SQLITE_OK;
    for (size_t i = 0; i < count && result == SQLITE_OK; i++) {
        if (i + 1 < count && replaces(&rows[i + 1], &rows[i])) continue;
        result = sql_put_row(writer, &rows[i].change);
        sql_statistics_note(&writer->statistics, rows[i].change.table,
                            sqlite3_changes64(writer->db));
    }

    buffer_clear(&deferred->rows);
    buffer_clear(&deferred->keys);
    return result;
}
