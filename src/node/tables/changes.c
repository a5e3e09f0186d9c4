/* Turns the changes of replicated/rows/changes.h and the lookups of replicated/rows/lookup.h into
 * SQL. The machine has checked them, so they are read without checks. */
#include "node/tables/internal.h"

#include "node/tables/expired.h"
#include "node/tables/indexes.h"
#include "node/tables/writing/order.h"

#include <assert.h>
#include <limits.h>

/* ---- reading a schema ---- */

static struct slice field(struct slice map, const char *key)
{
    struct slice value = {0};
    mp_get_string(map, key, &value);
    return value;
}

/* Returns a reader of the elements of an array or a map. */
static struct mp_reader inside(struct slice container)
{
    struct mp_reader reader = mp_reader_of(container);
    mp_read(&reader, &(struct mp_item){0});
    return reader;
}

static struct mp_reader list(struct slice table, const char *key)
{
    struct slice array = {0};
    mp_map_get(table, key, &array);
    return inside(array);
}

static bool next_table(struct mp_reader *tables, struct slice *name, struct slice *table)
{
    return mp_read_string(tables, name) && mp_skip(tables, table);
}

/* Returns the description of a table. It is empty for ROWS_RECORDS, which is in no schema. */
static struct slice find_table(struct slice schema, struct slice wanted)
{
    struct slice name, table;
    for (struct mp_reader tables = inside(schema); next_table(&tables, &name, &table);) {
        if (slice_equal(name, wanted)) return table;
    }
    return (struct slice){0};
}

static struct slice find_column(struct slice table, struct slice name)
{
    struct slice column;
    for (struct mp_reader columns = list(table, "columns"); mp_skip(&columns, &column);) {
        if (slice_equal(field(column, "name"), name)) return column;
    }
    return (struct slice){0};
}

/* ---- changing the schema ---- */

static int change_schema(struct sql_connection *writer, struct slice schema)
{
    sqlite3_stmt *statement = NULL;
    int result = tables_writer_migrate(writer->db, buffer_slice(&writer->schema), schema);
    sql_set_schema(writer, schema);
    sql_statistics_reset(&writer->statistics);
    if (result == SQLITE_OK)
        result = sqlite3_prepare_v2(writer->db, "UPDATE _moonclave SET schema = ?", -1, &statement,
                                    NULL);
    if (result == SQLITE_OK)
        result = sqlite3_bind_blob(statement, 1, schema.data, (int)schema.size, SQLITE_STATIC);
    if (result == SQLITE_OK) sqlite3_step(statement);
    int ended = sqlite3_finalize(statement);
    return result != SQLITE_OK ? result : ended;
}

/* ---- changing rows ---- */

static int prepare(sqlite3 *db, struct buffer *sql, sqlite3_stmt **statement)
{
    int result = sqlite3_prepare_v2(db, (const char *)sql->data, (int)sql->size, statement, NULL);
    buffer_deinit(sql);
    return result;
}

/* Appends the names of all columns in the order of a row. Tools run this as an ordinary SELECT,
 * which would decode a document unless the + makes it an expression. */
static void append_row(struct buffer *sql, struct slice table)
{
    struct slice column;
    buffer_append_text(sql, "_index, _number");
    for (struct mp_reader columns = list(table, "columns"); mp_skip(&columns, &column);)
        buffer_append_format(sql, ", %s" NAME, field(column, "json").size > 0 ? "+" : "",
                             SLICE_PRINTF(field(column, "name")));
}

void sql_mark_columns(const struct sql_connection *connection, struct sql_prepared *prepared,
                      const char *type)
{
    const struct slice table =
        find_table(buffer_slice(&connection->schema), slice_text(prepared->name));
    struct buffer *has_type = &prepared->converted;
    struct slice column;
    buffer_clear(has_type);
    buffer_append(has_type, "\0\0", 2);
    for (struct mp_reader columns = list(table, "columns"); mp_skip(&columns, &column);)
        buffer_append_byte(has_type, slice_is(field(column, "type"), type));
}

/* The parameters are numbered as the values are: the two bounds, then the beginning of the key. */
static void append_range(struct buffer *sql, struct slice table, struct mp_reader values,
                         uint32_t count)
{
    struct mp_reader key = list(table, "key");
    struct slice column = {0};
    struct mp_item bound;
    for (uint32_t at = 3; mp_read_string(&key, &column) && at <= count; at++)
        buffer_append_format(sql, " AND " NAME " = ?%u", SLICE_PRINTF(column), (unsigned)at);
    for (int at = 1; at <= 2 && mp_read(&values, &bound); at++) {
        if (bound.type != MP_NIL)
            buffer_append_format(sql, " AND " NAME " %s ?%d", SLICE_PRINTF(column),
                                 at == 1 ? ">=" : "<=", at);
    }
}

/* Appends the first `count` columns of the primary key, each followed by `suffix`. */
static void append_key(struct buffer *sql, struct slice table, unsigned count, const char *suffix)
{
    struct mp_reader key = list(table, "key");
    struct slice column;
    if (table.size == 0) buffer_append_text(sql, "_index");
    for (unsigned i = 0; i < count && mp_read_string(&key, &column); i++)
        buffer_append_format(sql, "%s" NAME "%s", i > 0 ? ", " : "", SLICE_PRINTF(column), suffix);
}

static bool has_composite_key(struct slice table)
{
    struct mp_reader key = list(table, "key");
    struct slice first, second;
    return mp_read_string(&key, &first) && mp_read_string(&key, &second);
}

static bool has_large_rows(struct slice table)
{
    return mp_is_true(table, "large_rows");
}

static void use_key_index(struct buffer *sql, struct slice name)
{
    buffer_append_format(sql, " INDEXED BY \"sqlite_autoindex_%.*s_1\"", SLICE_PRINTF(name));
}

/* Only some builds of SQLite have DELETE with LIMIT, so a limited delete takes one row at a time.
 * The plan must not depend on statistics: with them, SQLite might scan for the keys of an IN, or
 * find a part of the key in another index. */
static int delete_rows(struct sql_connection *writer, struct slice name, bool expires,
                       struct mp_reader *values, uint32_t count, int64_t rows_max)
{
    const struct slice table = find_table(buffer_slice(&writer->schema), name);
    struct buffer sql = {0};
    sqlite3_stmt *statement;

    buffer_append_text(&sql, "DELETE");
    if (rows_max < INT64_MAX) {
        buffer_append_format(&sql, " FROM " NAME " WHERE (", SLICE_PRINTF(name));
        append_key(&sql, table, UINT_MAX, "");
        buffer_append_text(&sql, ") = (SELECT ");
        append_key(&sql, table, UINT_MAX, "");
    }

    buffer_append_format(&sql, " FROM " NAME, SLICE_PRINTF(name));
    if (!expires && (has_composite_key(table) || has_large_rows(table))) use_key_index(&sql, name);
    buffer_append_text(&sql, expires ? " WHERE _index <= ?" : " WHERE 1");
    if (!expires) append_range(&sql, table, *values, count);
    if (rows_max < INT64_MAX) buffer_append_text(&sql, " LIMIT 1)");

    int result = prepare(writer->db, &sql, &statement);
    if (result == SQLITE_OK) result = sql_bind_values(statement, *values, count, (struct slice){0});
    for (int64_t i = 0; result == SQLITE_OK && i < rows_max; i++) {
        sqlite3_step(statement);
        result = sqlite3_reset(statement);
        if (rows_max == INT64_MAX || sqlite3_changes64(writer->db) == 0) break;
    }
    sqlite3_finalize(statement);
    return result;
}

static int set_expired(struct sql_connection *writer, struct slice table, struct mp_reader values)
{
    uint64_t index = 0, number = 0;
    mp_read_u64(&values, &index);
    mp_read_u64(&values, &number);
    return sql_set_expired(writer->db, table, index, number);
}

static int note_expired(struct sql_connection *writer, const struct row_change *change)
{
    struct mp_reader values = mp_reader_of(change->values);
    uint64_t index = 0;
    if (slice_is(change->table, ROWS_RECORDS)) return SQLITE_OK;
    mp_read_u64(&values, &index);
    return sql_note_expired(writer->db, change->table, index);
}

/* Dropping a table overwrites all its pages in one transaction, which may not fit on the disk. This
 * first deletes up to *left rows of the tables that the new schema drops, and subtracts them. */
static int empty_dropped(struct sql_connection *writer, struct slice schema, int64_t *left)
{
    int result = SQLITE_OK;
    struct buffer old = {0}, new = {0};
    const struct sql_table *table;
    rows_parse_schema(buffer_slice(&writer->schema), &old);
    rows_parse_schema(schema, &new);
    for (size_t i = 0; result == SQLITE_OK && *left > 0 && (table = rows_table_at(&old, i)); i++) {
        if (rows_match_table(&old, table, &new) != NULL) continue;
        const int64_t before = sqlite3_total_changes64(writer->db);
        result = delete_rows(writer, table->name, false, &(struct mp_reader){0}, 0, *left);
        *left -= sqlite3_total_changes64(writer->db) - before;
    }
    buffer_deinit(&old);
    buffer_deinit(&new);
    return result;
}

int sql_change(struct sql_connection *writer, struct slice changes, size_t *done, int64_t rows_max)
{
    int result = SQLITE_OK;
    struct sql_deferred deferred = {0};
    const bool sorts = rows_max == INT64_MAX;
    for (int64_t left = rows_max; result == SQLITE_OK && *done < changes.size && left > 0;) {
        struct mp_reader reader = mp_reader_of(slice_from(changes, *done));
        struct row_change change;
        const bool valid = change_read(&reader, &change);
        assert(valid);
        const enum rows_change kind = change.kind;
        struct mp_reader values = mp_reader_of(change.values);

        const bool puts = kind == ROWS_PUT || kind == ROWS_ADD;
        if (puts && sorts && sql_defer_row(writer, &deferred, &change)) {
            *done = (size_t)(reader.at - changes.data);
            continue;
        }
        if (!puts && kind != ROWS_RECORD) result = sql_put_deferred(writer, &deferred);
        if (result != SQLITE_OK) break;

        if (kind == ROWS_SCHEMA && left < INT64_MAX)
            result = empty_dropped(writer, change.values, &left);
        if (kind == ROWS_EXPIRE) result = note_expired(writer, &change);
        if (result != SQLITE_OK || left <= 0) break;

        const bool deletes = kind == ROWS_DELETE || kind == ROWS_EXPIRE;
        const int64_t before = sqlite3_total_changes64(writer->db);
        if (kind == ROWS_SCHEMA)
            result = change_schema(writer, change.values);
        else if (kind == ROWS_RECORD)
            result = sql_put_record(writer, values);
        else if (kind == ROWS_SET_EXPIRED)
            result = set_expired(writer, change.table, values);
        else if (!deletes)
            result = sql_put_row(writer, &change);
        else
            result =
                delete_rows(writer, change.table, kind == ROWS_EXPIRE, &values, change.count, left);

        const int64_t changed = sqlite3_total_changes64(writer->db) - before;
        sql_statistics_note(&writer->statistics, change.table, changed);
        if (left < INT64_MAX) left -= changed;
        if (result == SQLITE_OK && deletes && slice_is(change.table, ROWS_RECORDS)) {
            result = sql_delete_unused_pieces(writer, left);
            if (left < INT64_MAX) left -= sqlite3_changes64(writer->db);
        }

        if (left > 0 || !deletes) *done = (size_t)(reader.at - changes.data);
    }

    if (result == SQLITE_OK) result = sql_put_deferred(writer, &deferred);
    sql_deferred_deinit(&deferred);
    if (result != SQLITE_OK) return result;
    return sql_search_update(writer->db, sql_parsed_tables(writer));
}

/* ---- looking up rows ---- */

#define PAGE_BYTES_MAX (256u << 10) /* A result ends with the row that reaches this size. */

/* For a comparison of row values with < or >, SQLite 3.40.1 visits all rows that equal the bound.
 * So such a bound is extended to the whole key, with the lowest value of each column, or with a
 * blob, which is above all integers and strings. */
static void append_bound(struct buffer *sql, struct slice table, unsigned count,
                         const char *comparison)
{
    const unsigned width = comparison[1] == '=' ? count : UINT_MAX;
    struct mp_reader key = list(table, "key");
    struct slice name;
    if (width == 0) return;
    buffer_append_text(sql, " AND (");
    append_key(sql, table, width, "");
    buffer_append_format(sql, ") %s (", comparison);
    for (unsigned i = 0; i < width && mp_read_string(&key, &name); i++) {
        const char *lowest = slice_is(field(find_column(table, name), "type"), "string")
                                 ? "''"
                                 : "-9223372036854775808";
        if (i > 0) buffer_append_text(sql, ", ");
        buffer_append_text(sql, i < count ? "?" : *comparison == '>' ? "x''" : lowest);
    }
    buffer_append_text(sql, ")");
}

void tables_writer_write_lookup(struct buffer *sql, struct slice schema,
                                const struct key_parts *low, const struct key_parts *high,
                                bool reverse, const char *filter)
{
    const struct slice table = find_table(schema, low->table);
    buffer_append_text(sql, "SELECT ");
    append_row(sql, table);
    buffer_append_format(sql, " FROM " NAME, SLICE_PRINTF(low->table));
    if (has_large_rows(table)) use_key_index(sql, low->table); /* SQLite might sort instead. */
    buffer_append_format(sql, " WHERE (%s)", filter != NULL ? filter : "1");
    append_bound(sql, table, low->count, low->is_above ? ">" : ">=");
    append_bound(sql, table, high->count, high->is_above ? "<=" : "<");
    buffer_append_text(sql, " ORDER BY ");
    append_key(sql, table, UINT_MAX, reverse ? " DESC" : "");
}

int sql_select_rows(struct sql_connection *connection, const struct row_lookup *lookup,
                    struct lookup_result *found)
{
    struct key_parts low, high;
    key_decode(lookup->low, &low);
    key_decode(lookup->high, &high);
    if (low.index.size > 0) return sql_select_by_index(connection, lookup, &low, &high, found);

    const struct slice name = low.table;
    const uint8_t shape[] = {(uint8_t)(2 * low.count + low.is_above),
                             (uint8_t)(2 * high.count + high.is_above), lookup->reverse, 1};
    struct sql_prepared *select = sql_find_prepared(connection, name, get_u32(shape));
    int result = SQLITE_OK;

    if (select->statement == NULL) {
        const struct slice schema = buffer_slice(&connection->schema);
        struct buffer sql = {0};
        tables_writer_write_lookup(&sql, schema, &low, &high, lookup->reverse, NULL);
        sql_mark_columns(connection, select, "boolean");
        result = prepare(connection->db, &sql, &select->statement);
    }

    sqlite3_stmt *row = select->statement;
    for (unsigned i = 0; result == SQLITE_OK && i < low.count + high.count; i++)
        result = sql_bind_value(
            row, (int)i + 1, i < low.count ? &low.values[i] : &high.values[i - low.count], false);
    uint32_t left = lookup->limit;
    return result != SQLITE_OK ? result : sql_append_rows(select, &left, found);
}

int sql_append_rows(const struct sql_prepared *select, uint32_t *left, struct lookup_result *found)
{
    sqlite3_stmt *row = select->statement;
    while (!found->has_more && sqlite3_step(row) == SQLITE_ROW) {
        mp_write_array(&found->bytes, (uint32_t)select->converted.size);
        for (int i = 0; i < (int)select->converted.size; i++) {
            if (select->converted.data[i] && sqlite3_column_type(row, i) != SQLITE_NULL)
                mp_write_boolean(&found->bytes, sqlite3_column_int(row, i));
            else
                sql_write_value(&found->bytes, row, i);
        }
        found->has_more = --*left == 0 || found->bytes.size >= PAGE_BYTES_MAX;
    }
    return sqlite3_reset(row);
}

/* The statement for the position stays active while the rows are read, so both are of one version
 * of the file. */
int sql_look_up(struct sql_connection *connection, const struct row_lookup *lookup,
                struct lookup_result *found)
{
    int result =
        connection->position != NULL
            ? SQLITE_OK
            : sqlite3_prepare_v2(
                  connection->db,
                  "SELECT log_index, iif(log_index < ?1, schema, (SELECT record FROM " ROWS_RECORDS
                  " WHERE _index = ?1)) FROM _moonclave",
                  -1, &connection->position, NULL);
    sqlite3_stmt *position = connection->position;
    if (result == SQLITE_OK) result = sqlite3_bind_int64(position, 1, (int64_t)lookup->applied + 1);
    if (result != SQLITE_OK) return result;

    found->index = 0;
    found->has_more = false;
    if (sqlite3_step(position) == SQLITE_ROW) {
        const void *data = sqlite3_column_blob(position, 1);
        const struct slice bytes = slice_of(data, (size_t)sqlite3_column_bytes(position, 1));
        found->index = (uint64_t)sqlite3_column_int64(position, 0);
        if (found->index > lookup->applied) {
            buffer_append_slice(&found->bytes, bytes);
            if (bytes.size == 0)
                result = sql_join_pieces(connection, lookup->applied + 1, &found->bytes);
        } else if (found->index == lookup->base) {
            if (!slice_equal(bytes, buffer_slice(&connection->schema)))
                sql_set_schema(connection, bytes);
            result = sql_select_rows(connection, lookup, found);
        }
    }

    const int ended = sqlite3_reset(position);
    return result != SQLITE_OK ? result : ended;
}
