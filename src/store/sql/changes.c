/* Turns the changes of host/sql/rows.h into SQL. The machine has checked them, so they are read
 * without checks. */
#include "store/sql/internal.h"

#include "base/memory.h"
#include "host/sql/rows.h"

#include <assert.h>

#define NAME        "\"%.*s\"" /* a name has no quotes in it */
#define TEXT(slice) (int)(slice).size, (const char *)(slice).data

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

/* Returns the description of a table, or an empty slice. */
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

static bool has_element(struct mp_reader elements, struct slice wanted)
{
    for (struct slice element; mp_skip(&elements, &element);) {
        if (slice_equal(element, wanted)) return true;
    }
    return false;
}

static const char *type_of(struct slice column)
{
    struct slice type = field(column, "type");
    if (slice_is_word(type, "string")) return "TEXT";
    if (slice_is_word(type, "bytes")) return "BLOB";
    /* holds 0 or 1, which reader.c turns back */
    if (slice_is_word(type, "boolean")) return "BOOLEAN";
    return slice_is_word(type, "number") ? "REAL" : "INTEGER";
}

/* ---- changing the schema ---- */

static void append_names(struct buffer *sql, struct mp_reader names, const char *quote)
{
    const char *separator = "";
    for (struct slice name; mp_read_string(&names, &name); separator = ",")
        buffer_append_format(sql, "%s%s%.*s%s", separator, quote, TEXT(name), quote);
}

/* An index is named after its table and its columns, as in "entries:account,time". */
static void append_indexes(struct buffer *sql, struct slice name, struct slice of,
                           struct slice except, bool creates)
{
    struct slice index;
    for (struct mp_reader indexes = list(of, "indexes"); mp_skip(&indexes, &index);) {
        if (has_element(list(except, "indexes"), index)) continue;
        buffer_append_format(
            sql, "%s \"%.*s:", creates ? "CREATE INDEX IF NOT EXISTS" : "DROP INDEX IF EXISTS",
            TEXT(name));
        append_names(sql, inside(index), "");
        if (creates) buffer_append_format(sql, "\" ON " NAME " (", TEXT(name));
        if (creates) append_names(sql, inside(index), "\"");
        buffer_append_text(sql, creates ? ");" : "\";");
    }
}

/* The key's columns come first. No column is NOT NULL, because SQLite cannot make it optional
 * later. */
static void append_create(struct buffer *sql, struct slice name, struct slice table)
{
    struct slice part, column, quoted;
    buffer_append_format(sql, "CREATE TABLE " NAME " (", TEXT(name));
    for (struct mp_reader key = list(table, "key"); mp_read_string(&key, &part);)
        buffer_append_format(sql, NAME " %s, ", TEXT(part), type_of(find_column(table, part)));
    for (struct mp_reader columns = list(table, "columns"); mp_skip(&columns, &column);) {
        if (mp_map_get(column, "name", &quoted) && !has_element(list(table, "key"), quoted))
            buffer_append_format(sql, NAME " %s, ", TEXT(field(column, "name")), type_of(column));
    }
    buffer_append_text(sql, "_index INTEGER, _number INTEGER, PRIMARY KEY (");
    append_names(sql, list(table, "key"), "\"");
    buffer_append_format(
        sql, ")) WITHOUT ROWID; CREATE INDEX \"%.*s:_index\" ON " NAME " (_index, _number);",
        TEXT(name), TEXT(name));
}

static void append_columns(struct buffer *sql, struct slice name, struct slice of,
                           struct slice except, bool adds)
{
    struct slice column;
    for (struct mp_reader columns = list(of, "columns"); mp_skip(&columns, &column);) {
        if (find_column(except, field(column, "name")).size > 0) continue;
        buffer_append_format(sql, "ALTER TABLE " NAME " %s COLUMN " NAME " %s;", TEXT(name),
                             adds ? "ADD" : "DROP", TEXT(field(column, "name")),
                             adds ? type_of(column) : "");
    }
}

int store_sql_migrate(sqlite3 *db, struct slice from, struct slice to)
{
    struct buffer sql = {0};
    struct slice name, table;
    for (struct mp_reader tables = inside(from); next_table(&tables, &name, &table);) {
        if (find_table(to, name).size == 0)
            buffer_append_format(&sql, "DROP TABLE " NAME ";", TEXT(name));
    }
    for (struct mp_reader tables = inside(to); next_table(&tables, &name, &table);) {
        struct slice old = find_table(from, name);
        if (old.size == 0) {
            append_create(&sql, name, table);
        } else {
            append_indexes(&sql, name, old, table, false);
            append_columns(&sql, name, old, table, false);
            append_columns(&sql, name, table, old, true);
        }
        append_indexes(&sql, name, table, old, true);
    }
    buffer_append_byte(&sql, 0);
    int result = sqlite3_exec(db, (const char *)sql.data, NULL, NULL, NULL);
    buffer_deinit(&sql);
    return result;
}

void sql_set_schema(struct sql_writer *writer, struct slice schema)
{
    for (size_t i = 0; i < writer->put_count; i++) {
        sqlite3_finalize(writer->puts[i].statement);
        buffer_deinit(&writer->puts[i].is_blob);
    }
    writer->put_count = 0;
    buffer_clear(&writer->schema);
    buffer_append_slice(&writer->schema, schema);
}

static int change_schema(struct sql_writer *writer, struct slice schema)
{
    sqlite3_stmt *statement = NULL;
    int result = store_sql_migrate(writer->db, buffer_slice(&writer->schema), schema);
    sql_set_schema(writer, schema);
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

/* A string points into the changes, so even an empty one is not a null pointer, which SQLite would
 * take for NULL. */
static int bind(sqlite3_stmt *statement, int at, const struct mp_item *value, bool is_blob)
{
    switch (value->type) {
    case MP_BOOLEAN: return sqlite3_bind_int(statement, at, value->boolean);
    case MP_INTEGER: return sqlite3_bind_int64(statement, at, value->integer);
    case MP_FLOAT: return sqlite3_bind_double(statement, at, value->number);
    case MP_STRING:
        if (is_blob)
            return sqlite3_bind_blob(statement, at, value->string.data, (int)value->string.size,
                                     SQLITE_STATIC);
        return sqlite3_bind_text(statement, at, (const char *)value->string.data,
                                 (int)value->string.size, SQLITE_STATIC);
    default: return sqlite3_bind_null(statement, at);
    }
}

/* Binds the next `count` values, and runs the statement. Values beyond its parameters are
 * skipped. */
static int run(sqlite3_stmt *statement, struct mp_reader *values, uint32_t count,
               struct slice is_blob)
{
    int result = SQLITE_OK, parameters = sqlite3_bind_parameter_count(statement);
    struct mp_item value;
    for (uint32_t i = 0; i < count && result == SQLITE_OK && mp_read(values, &value); i++) {
        if ((int)i < parameters)
            result = bind(statement, (int)i + 1, &value, i < is_blob.size && is_blob.data[i]);
    }
    if (result != SQLITE_OK) return result;
    sqlite3_step(statement);
    return sqlite3_reset(statement);
}

static int prepare(sqlite3 *db, struct buffer *sql, sqlite3_stmt **statement)
{
    int result = sqlite3_prepare_v2(db, (const char *)sql->data, (int)sql->size, statement, NULL);
    buffer_deinit(sql);
    return result;
}

static int prepare_put(struct sql_writer *writer, struct slice wanted, bool replaces)
{
    struct sql_put put = {.replaces = replaces};
    struct slice table = {0}, column;
    struct buffer sql = {0};
    struct mp_reader tables = inside(buffer_slice(&writer->schema));
    while (next_table(&tables, &put.name, &table) && !slice_equal(put.name, wanted))
        continue;
    buffer_append_format(&sql, "INSERT OR %s INTO " NAME " (_index, _number",
                         replaces ? "REPLACE" : "IGNORE", TEXT(wanted));
    buffer_append(&put.is_blob, "\0", 2);
    for (struct mp_reader columns = list(table, "columns"); mp_skip(&columns, &column);) {
        buffer_append_format(&sql, ", " NAME, TEXT(field(column, "name")));
        buffer_append_byte(&put.is_blob, slice_is_word(field(column, "type"), "bytes"));
    }
    for (size_t i = 0; i < put.is_blob.size; i++)
        buffer_append_text(&sql, i == 0 ? ") VALUES (?" : ", ?");
    buffer_append_text(&sql, ")");
    int result = prepare(writer->db, &sql, &put.statement);
    if (result != SQLITE_OK) {
        buffer_deinit(&put.is_blob);
        return result;
    }
    writer->puts =
        memory_grow(writer->puts, writer->put_count, &writer->put_capacity, sizeof *writer->puts);
    writer->puts[writer->put_count++] = put;
    return SQLITE_OK;
}

static int put_row(struct sql_writer *writer, struct slice name, bool replaces,
                   struct mp_reader *values, uint32_t count)
{
    size_t at = 0;
    while (at < writer->put_count &&
           (writer->puts[at].replaces != replaces || !slice_equal(writer->puts[at].name, name)))
        at++;
    int result = at < writer->put_count ? SQLITE_OK : prepare_put(writer, name, replaces);
    if (result != SQLITE_OK) return result;
    return run(writer->puts[at].statement, values, count, buffer_slice(&writer->puts[at].is_blob));
}

/* The parameters are numbered as the values are: the two bounds, then the beginning of the key. */
static void append_range(struct buffer *sql, struct slice table, struct mp_reader values,
                         uint32_t count)
{
    struct mp_reader key = list(table, "key");
    struct slice column = {0};
    struct mp_item bound;
    for (uint32_t at = 3; mp_read_string(&key, &column) && at <= count; at++)
        buffer_append_format(sql, " AND " NAME " = ?%u", TEXT(column), (unsigned)at);
    for (int at = 1; at <= 2 && mp_read(&values, &bound); at++) {
        if (bound.type != MP_NIL)
            buffer_append_format(sql, " AND " NAME " %s ?%d", TEXT(column),
                                 at == 1 ? ">=" : "<=", at);
    }
}

/* Only some builds of SQLite have DELETE with LIMIT. */
static int delete_rows(struct sql_writer *writer, struct slice name, bool expires,
                       struct mp_reader *values, uint32_t count, int64_t rows_max)
{
    const struct slice table = find_table(buffer_slice(&writer->schema), name);
    struct buffer sql = {0};
    sqlite3_stmt *statement;
    buffer_append_text(&sql, "DELETE");
    if (rows_max < INT64_MAX) {
        buffer_append_format(&sql, " FROM " NAME " WHERE (", TEXT(name));
        append_names(&sql, list(table, "key"), "\"");
        buffer_append_text(&sql, ") IN (SELECT ");
        append_names(&sql, list(table, "key"), "\"");
    }
    buffer_append_format(&sql, " FROM " NAME " WHERE %s", TEXT(name),
                         expires ? "_index <= ?" : "1");
    if (!expires) append_range(&sql, table, *values, count);
    if (rows_max < INT64_MAX) buffer_append_format(&sql, " LIMIT %lld)", (long long)rows_max);
    int result = prepare(writer->db, &sql, &statement);
    if (result == SQLITE_OK) result = run(statement, values, count, (struct slice){0});
    sqlite3_finalize(statement);
    return result;
}

/* Dropping a table overwrites all its pages in one transaction, which may not fit on the disk. This
 * first deletes up to *left rows of the tables that the new schema lacks, and subtracts them. */
static int empty_dropped(struct sql_writer *writer, struct slice schema, int64_t *left)
{
    int result = SQLITE_OK;
    struct slice name, table;
    struct mp_reader tables = inside(buffer_slice(&writer->schema));
    while (result == SQLITE_OK && *left > 0 && next_table(&tables, &name, &table)) {
        if (find_table(schema, name).size > 0) continue;
        result = delete_rows(writer, name, false, &(struct mp_reader){0}, 0, *left);
        *left -= sqlite3_changes64(writer->db);
    }
    return result;
}

int sql_change(struct sql_writer *writer, struct slice changes, size_t *done, int64_t rows_max)
{
    int result = SQLITE_OK;
    for (int64_t left = rows_max; result == SQLITE_OK && *done < changes.size && left > 0;) {
        struct mp_reader reader = mp_reader_of(slice_from(changes, *done));
        uint32_t count;
        uint64_t kind;
        struct slice name; /* of a ROWS_SCHEMA: the schema */
        bool valid =
            mp_read_array(&reader, &count) && mp_read_u64(&reader, &kind) &&
            (kind == ROWS_SCHEMA ? mp_skip(&reader, &name) : mp_read_string(&reader, &name));
        assert(valid);
        if (kind == ROWS_SCHEMA && left < INT64_MAX) result = empty_dropped(writer, name, &left);
        if (result != SQLITE_OK || left == 0) break;
        const bool deletes = kind == ROWS_DELETE || kind == ROWS_EXPIRE;
        if (kind == ROWS_SCHEMA)
            result = change_schema(writer, name);
        else if (!deletes)
            result = put_row(writer, name, kind == ROWS_PUT, &reader, count - 2);
        else
            result = delete_rows(writer, name, kind == ROWS_EXPIRE, &reader, count - 2, left);
        if (left < INT64_MAX) left -= sqlite3_changes64(writer->db);
        if (left > 0 || !deletes) *done = (size_t)(reader.at - changes.data);
    }
    return result;
}
