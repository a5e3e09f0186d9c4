/* See order.h. */
#include "node/tables/writing/order.h"

#include "replicated/rows/keys.h"

#include <stdlib.h>

/* Groups are tried only among this many rows, and pause for as many once a key was not new. */
constexpr size_t BULK_ROWS = 1024;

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

/* Inserts the next rows as a group, which is faster, and sets *is_done if all of them were new.
 * Otherwise they must still be put one by one, which gives the same rows as without this. */
static int try_group(struct sql_connection *writer, const struct deferred_row *rows, bool *is_done)
{
    const struct row_change *group[SQL_GROUP_ROWS];
    const struct slice table = rows[0].change.table;
    *is_done = false;
    if (!slice_equal(table, rows[SQL_GROUP_ROWS - 1].change.table)) return SQLITE_OK;

    for (size_t i = 0; i < SQL_GROUP_ROWS; i++)
        group[i] = &rows[i].change;
    const int result = sql_add_group(writer, group);
    *is_done = result == SQLITE_OK && sqlite3_changes64(writer->db) == SQL_GROUP_ROWS;
    if (*is_done) sql_statistics_note(&writer->statistics, table, SQL_GROUP_ROWS);
    return result;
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
    size_t next_group = count < BULK_ROWS ? count : 0;
    for (size_t i = 0; i < count && result == SQLITE_OK; i++) {
        if (i >= next_group && i + SQL_GROUP_ROWS <= count) {
            bool is_done;
            result = try_group(writer, &rows[i], &is_done);
            next_group = i + (is_done ? SQL_GROUP_ROWS : BULK_ROWS);
            if (is_done) i += SQL_GROUP_ROWS - 1;
            if (is_done || result != SQLITE_OK) continue;
        }
        if (i + 1 < count && replaces(&rows[i + 1], &rows[i])) continue;
        result = sql_put_row(writer, &rows[i].change);
        sql_statistics_note(&writer->statistics, rows[i].change.table,
                            sqlite3_changes64(writer->db));
    }

    buffer_clear(&deferred->rows);
    buffer_clear(&deferred->keys);
    return result;
}
