/*
 * Finds the slots (node/tables/control/watch.h) that a batch changes, before any of its changes is
 * made. Each value that a changed row has in the course of the batch is then in the file or in a
 * put.
 */
#include "node/tables/internal.h"

#include "node/tables/control/watch.h"

#define DELETED_ROWS_MAX 10000 /* A batch whose ranges have more rows changes all slots. */

/* The flags of a statement's shape. Above them are the number of key columns, and the column. */
enum { HAS_FROM = 1, HAS_TO = 2, EXPIRES = 4, KEY_UNIT = 8, COLUMN_UNIT = 1024 };

struct survey {
    sqlite3 *db;
    struct sql_connection statements; /* has only the prepared statements */
    struct buffer parameters;
    uint64_t columns;
    int64_t rows_left; /* negative: all slots change */
    struct buffer slots;
};

static void mark(struct survey *survey, uint64_t slot)
{
    buffer_append(&survey->slots, &slot, sizeof slot);
}

/* The parameters are numbered like the values of a ROWS_DELETE or a ROWS_EXPIRE. */
static int prepare(sqlite3 *db, const struct sql_table *table, struct sql_prepared *kept)
{
    const unsigned key_count = kept->shape % COLUMN_UNIT / KEY_UNIT;
    struct buffer sql = {0};
    buffer_append_format(&sql, "SELECT " NAME " FROM " NAME " WHERE %s",
                         SLICE_PRINTF(table->columns[kept->shape / COLUMN_UNIT].name),
                         SLICE_PRINTF(table->name), (kept->shape & EXPIRES) ? "_index <= ?1" : "1");

    for (unsigned i = 0; i < table->key_count; i++) {
        const struct slice name = table->columns[table->key[i]].name;
        if (i < key_count)
            buffer_append_format(&sql, " AND " NAME " = ?%u", SLICE_PRINTF(name), i + 3);
        if (i == key_count && (kept->shape & HAS_FROM))
            buffer_append_format(&sql, " AND " NAME " >= ?1", SLICE_PRINTF(name));
        if (i == key_count && (kept->shape & HAS_TO))
            buffer_append_format(&sql, " AND " NAME " <= ?2", SLICE_PRINTF(name));
    }

    const int result =
        sqlite3_prepare_v2(db, (const char *)sql.data, (int)sql.size, &kept->statement, NULL);
    buffer_deinit(&sql);
    return result;
}

static struct mp_item first_value(sqlite3_stmt *row)
{
    switch (sqlite3_column_type(row, 0)) {
    case SQLITE_INTEGER:
        return (struct mp_item){.type = MP_INTEGER, .integer = sqlite3_column_int64(row, 0)};
    case SQLITE_FLOAT:
        return (struct mp_item){.type = MP_FLOAT, .number = sqlite3_column_double(row, 0)};
    case SQLITE_TEXT: {
        const void *text = sqlite3_column_blob(row, 0);
        const size_t size = (size_t)sqlite3_column_bytes(row, 0);
        return (struct mp_item){.type = MP_STRING,
                                .string = size > 0 ? slice_of(text, size) : slice_text("")};
    }
    default: return (struct mp_item){.type = MP_NIL};
    }
}

/* Marks the values of a column in the rows that a ROWS_DELETE or a ROWS_EXPIRE would delete. */
static int mark_deleted(struct survey *survey, const struct sql_table *table, uint32_t column,
                        const struct row_change *change)
{
    const struct mp_reader values = mp_reader_of(change->values);
    unsigned shape = EXPIRES;
    if (change->kind == ROWS_DELETE) {
        struct mp_reader bounds = values;
        struct mp_item from, to;
        shape = (change->count - 2) * KEY_UNIT;
        if (mp_read(&bounds, &from) && from.type != MP_NIL) shape |= HAS_FROM;
        if (mp_read(&bounds, &to) && to.type != MP_NIL) shape |= HAS_TO;
    }

    struct sql_prepared *kept =
        sql_find_prepared(&survey->statements, table->name, column * COLUMN_UNIT + shape);
    int result = kept->statement != NULL ? SQLITE_OK : prepare(survey->db, table, kept);
    sqlite3_stmt *rows = kept->statement;
    if (result == SQLITE_OK)
        result = sql_bind_values(rows, values, change->count, (struct slice){0});
    if (result != SQLITE_OK) return result;

    while (survey->rows_left >= 0 && sqlite3_step(rows) == SQLITE_ROW) {
        mark(survey, watch_value_slot(table->name, table->columns[column].name, first_value(rows)));
        if (shape / KEY_UNIT < table->key_count) survey->rows_left--;
    }
    return sqlite3_reset(rows);
}

/* Marks the values of a column in a new row, and in the row that it replaces. */
static int mark_put(struct survey *survey, const struct sql_table *table, uint32_t column,
                    struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    struct buffer *parameters = &survey->parameters;
    row_values(table, row, values);
    mark(survey, watch_value_slot(table->name, table->columns[column].name, values[column]));

    buffer_clear(parameters);
    mp_write_nil(parameters);
    mp_write_nil(parameters);
    for (uint32_t i = 0; i < table->key_count; i++) {
        if (table->key[i] == column) return SQLITE_OK; /* Both rows have the same value. */
        const struct mp_item *value = &values[table->key[i]];
        if (value->type == MP_STRING)
            mp_write_string(parameters, value->string);
        else
            mp_write_integer(parameters, value->integer);
    }

    const struct row_change replaced = {
        .kind = ROWS_DELETE, .values = buffer_slice(parameters), .count = 2 + table->key_count};
    return mark_deleted(survey, table, column, &replaced);
}

static int mark_change(struct survey *survey, const struct sql_table *table,
                       const struct row_change *change)
{
    int result = SQLITE_OK;
    mark(survey, watch_table_slot(table->name));
    for (uint32_t i = 0; i < table->column_count && result == SQLITE_OK; i++) {
        if ((watch_bits(table->name, table->columns[i].name) & ~survey->columns) != 0) continue;
        if (change->kind == ROWS_PUT || change->kind == ROWS_ADD)
            result = mark_put(survey, table, i, change->values);
        else if (change->kind == ROWS_DELETE || change->kind == ROWS_EXPIRE)
            result = mark_deleted(survey, table, i, change);
    }
    return result;
}

int sql_find_watched(struct sql_connection *writer, struct slice changes, uint64_t columns,
                     struct buffer *slots)
{
    struct survey survey = {.db = writer->db, .columns = columns, .rows_left = DELETED_ROWS_MAX};
    struct row_change change;
    struct mp_reader reader = mp_reader_of(changes);
    int result = SQLITE_OK;

    mark(&survey, 0); /* An empty report would mean that all slots have changed. */
    const struct buffer *tables = sql_parsed_tables(writer);
    while (result == SQLITE_OK && survey.rows_left >= 0 && change_read(&reader, &change)) {
        const struct sql_table *table = rows_find_table(tables, change.table);
        if (change.kind == ROWS_SCHEMA) survey.rows_left = -1;
        if (table != NULL) result = mark_change(&survey, table, &change);
    }

    if (result == SQLITE_OK && survey.rows_left >= 0)
        buffer_append_slice(slots, buffer_slice(&survey.slots));
    buffer_deinit(&survey.slots);
    sql_disconnect(&survey.statements);
    buffer_deinit(&survey.parameters);
    return result;
}
