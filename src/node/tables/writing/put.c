/*
 * Inserts and replaces rows.
 *
 * SQLite rewrites a row's entry in each index that has a column which the statement assigns, even
 * if the value stays the same. That costs a page for each index. So a row is first written by an
 * upsert that assigns no indexed column, and that does nothing if one of them differs. In that case
 * a SELECT finds the indexed columns that differ, and an UPDATE assigns those too.
 *
 * Each set of changed columns needs its own UPDATE, which is prepared when the set first occurs.
 * Most tables have one or two. UPDATES_MAX bounds the memory for a table with many indexes.
 *
 * In all statements, the parameters are numbered like the values of a row.
 */
#include "node/tables/writing/order.h"

#include <assert.h>

#define FIRST_PARAMETER 3  /* of the declared columns, which follow `_index` and `_number` */
#define UPDATES_MAX     37 /* statements that are kept for a table; a prime, to spread the sets */

/* The shapes of the prepared statements. UPDATE is the first of UPDATES_MAX. */
enum statement { ADD, ADD_GROUP, UPSERT, COMPARE, UPDATE };

enum role { PLAIN, INDEXED, KEY };

struct layout {
    const struct sql_table *table;
    enum role roles[ROWS_COLUMNS_MAX];
};

/* A column of a partial index's `where` counts as indexed. */
static void add_named(struct layout *layout, const struct sql_index *index)
{
    struct mp_reader pairs = mp_reader_of(index->where);
    struct slice name, values;
    for (uint32_t i = 0; i < index->column_count; i++)
        layout->roles[index->columns[i]] = INDEXED;
    mp_read_map(&pairs, &(uint32_t){0});
    while (mp_read_string(&pairs, &name) && mp_skip(&pairs, &values))
        layout->roles[rows_find_column(layout->table, name)] = INDEXED;
}

static struct layout layout_of(const struct sql_table *table)
{
    struct layout layout = {.table = table};
    struct slice name;
    uint32_t count;
    for (struct mp_reader indexes = table->indexes; mp_read_array(&indexes, &count);) {
        while (count-- > 0 && mp_read_string(&indexes, &name)) {
            const uint32_t column = rows_find_column(table, name);
            if (column < table->column_count) layout.roles[column] = INDEXED;
        }
    }
    for (uint32_t i = 0; i < table->named_count; i++)
        add_named(&layout, &table->named[i]);
    for (uint32_t i = 0; i < table->key_count; i++)
        layout.roles[table->key[i]] = KEY;
    return layout;
}

/* Returns the bit of a column in a set. Columns that share a bit are assigned together. */
static uint64_t bit_of(uint32_t column)
{
    return UINT64_C(1) << column % 63;
}

/* ---- the text of the statements ---- */

/* Appends `before`, the name of a column, `between` and the column's parameter. */
static void append_term(struct buffer *sql, const struct layout *layout, const char *before,
                        uint32_t column, const char *between)
{
    buffer_append_format(sql, "%s " NAME " %s ?%u", before,
                         SLICE_PRINTF(layout->table->columns[column].name), between,
                         (unsigned)(FIRST_PARAMETER + column));
}

static void append_where_equal(struct buffer *sql, const struct layout *layout, enum role role)
{
    buffer_append_text(sql, " WHERE 1");
    for (uint32_t i = 0; i < layout->table->column_count; i++) {
        if (layout->roles[i] == role) append_term(sql, layout, " AND", i, role == KEY ? "=" : "IS");
    }
}

static void append_assignments(struct buffer *sql, const struct layout *layout, uint64_t changed)
{
    buffer_append_text(sql, " SET _index = ?1, _number = ?2");
    for (uint32_t i = 0; i < layout->table->column_count; i++) {
        if (layout->roles[i] == PLAIN || (layout->roles[i] == INDEXED && (changed & bit_of(i))))
            append_term(sql, layout, ",", i, "=");
    }
}

static void write_insert(struct buffer *sql, const struct layout *layout, enum statement which)
{
    const struct sql_table *table = layout->table;
    /* A statement that cannot abort needs no journal of its own, even if it has several rows. */
    buffer_append_format(sql, "INSERT %s INTO " NAME " (_index, _number",
                         which == UPSERT ? "" : "OR IGNORE", SLICE_PRINTF(table->name));
    for (uint32_t i = 0; i < table->column_count; i++)
        buffer_append_format(sql, ", " NAME, SLICE_PRINTF(table->columns[i].name));
    for (size_t row = 0; row < (which == ADD_GROUP ? SQL_GROUP_ROWS : 1); row++) {
        buffer_append_text(sql, row == 0 ? ") VALUES (?, ?" : "), (?, ?");
        for (uint32_t i = 0; i < table->column_count; i++)
            buffer_append_text(sql, ", ?");
    }
    buffer_append_byte(sql, ')');

    if (which != UPSERT) return;
    buffer_append_text(sql, " ON CONFLICT DO UPDATE");
    append_assignments(sql, layout, 0);
    append_where_equal(sql, layout, INDEXED);
}

/* The statement returns the set of the indexed columns that differ. */
static void write_compare(struct buffer *sql, const struct layout *layout)
{
    buffer_append_text(sql, "SELECT 0");
    for (uint32_t i = 0; i < layout->table->column_count; i++) {
        if (layout->roles[i] != INDEXED) continue;
        append_term(sql, layout, " | (", i, "IS NOT");
        buffer_append_format(sql, ") * %lld", (long long)bit_of(i));
    }
    buffer_append_format(sql, " FROM " NAME, SLICE_PRINTF(layout->table->name));
    append_where_equal(sql, layout, KEY);
}

static void write_update(struct buffer *sql, const struct layout *layout, uint64_t changed)
{
    buffer_append_format(sql, "UPDATE " NAME, SLICE_PRINTF(layout->table->name));
    append_assignments(sql, layout, changed);
    append_where_equal(sql, layout, KEY);
}

/* ---- running them ---- */

static int prepare(struct sql_connection *writer, struct sql_prepared *kept, enum statement which,
                   uint64_t changed)
{
    struct buffer sql = {0};
    const struct sql_table *table =
        rows_find_table(sql_parsed_tables(writer), slice_text(kept->name));
    if (table == NULL) return SQLITE_ERROR;

    const struct layout layout = layout_of(table);
    switch (which) {
    case ADD:
    case ADD_GROUP:
    case UPSERT: write_insert(&sql, &layout, which); break;
    case COMPARE: write_compare(&sql, &layout); break;
    case UPDATE: write_update(&sql, &layout, changed); break;
    }

    kept->changed = changed;
    sql_mark_columns(writer, kept, "bytes");
    sqlite3_finalize(kept->statement);
    const int result = sqlite3_prepare_v2(writer->db, (const char *)sql.data, (int)sql.size,
                                          &kept->statement, NULL);
    buffer_deinit(&sql);
    return result;
}

/* COMPARE sets *changed, and UPDATE reads it. Before that it is 0. Sets that share an UPDATE are
 * merged, because preparing it again for each row would cost more than the additional indexes. */
static int run(struct sql_connection *writer, enum statement which, const struct row_change *row,
               uint64_t *changed)
{
    assert(which == UPDATE || *changed == 0);
    struct sql_prepared *kept =
        sql_find_prepared(writer, row->table, which + (unsigned)(*changed % UPDATES_MAX));
    int result = SQLITE_OK;
    if (kept->statement == NULL || (*changed & ~kept->changed) != 0)
        result = prepare(writer, kept, which, *changed | kept->changed);
    if (result == SQLITE_OK)
        result = sql_bind_values(kept->statement, mp_reader_of(row->values), row->count,
                                 buffer_slice(&kept->converted));
    if (result != SQLITE_OK) return result;
    if (sqlite3_step(kept->statement) == SQLITE_ROW)
        *changed = (uint64_t)sqlite3_column_int64(kept->statement, 0);
    return sqlite3_reset(kept->statement);
}

int sql_add_group(struct sql_connection *writer, const struct row_change *const *rows)
{
    struct sql_prepared *kept = sql_find_prepared(writer, rows[0]->table, ADD_GROUP);
    int result = kept->statement != NULL ? SQLITE_OK : prepare(writer, kept, ADD_GROUP, 0);
    int parameter = 0;
    for (size_t row = 0; row < SQL_GROUP_ROWS && result == SQLITE_OK; row++) {
        struct mp_reader values = mp_reader_of(rows[row]->values);
        struct mp_item value;
        for (size_t i = 0; result == SQLITE_OK && mp_read(&values, &value); i++)
            result = sql_bind_value(kept->statement, ++parameter, &value, kept->converted.data[i]);
    }
    if (result != SQLITE_OK) return result;
    sqlite3_step(kept->statement);
    return sqlite3_reset(kept->statement);
}

int sql_put_row(struct sql_connection *writer, const struct row_change *row)
{
    uint64_t changed = 0;
    if (row->kind == ROWS_ADD) return run(writer, ADD, row, &changed);
    int result = run(writer, UPSERT, row, &changed);
    if (result != SQLITE_OK || sqlite3_changes64(writer->db) > 0) return result;
    result = run(writer, COMPARE, row, &changed);
    return result != SQLITE_OK ? result : run(writer, UPDATE, row, &changed);
}
