/* The prepared statements that a connection keeps until its schema changes, and the conversion of
 * their parameters and results from and to msgpack. */
#include "node/tables/internal.h"

#include "base/memory.h"

struct sql_prepared *sql_find_prepared(struct sql_connection *writer, struct slice name,
                                       unsigned shape)
{
    for (size_t i = 0; i < writer->prepared_count; i++) {
        if (writer->prepared[i].shape == shape && slice_is(name, writer->prepared[i].name))
            return &writer->prepared[i];
    }
    writer->prepared = memory_grow(writer->prepared, writer->prepared_count,
                                   &writer->prepared_capacity, sizeof *writer->prepared);
    struct sql_prepared *added = &writer->prepared[writer->prepared_count++];
    *added = (struct sql_prepared){.shape = shape};
    slice_to_text(name, added->name, sizeof added->name);
    return added;
}

void sql_set_schema(struct sql_connection *writer, struct slice schema)
{
    for (size_t i = 0; i < writer->prepared_count; i++) {
        sqlite3_finalize(writer->prepared[i].statement);
        buffer_deinit(&writer->prepared[i].converted);
    }
    writer->prepared_count = 0;
    buffer_deinit(&writer->tables);
    buffer_clear(&writer->schema);
    buffer_append_slice(&writer->schema, schema);
}

const struct buffer *sql_parsed_tables(struct sql_connection *connection)
{
    if (connection->tables.size == 0 && connection->schema.size > 0)
        rows_parse_schema(buffer_slice(&connection->schema), &connection->tables);
    return &connection->tables;
}

void sql_disconnect(struct sql_connection *connection)
{
    sql_set_schema(connection, (struct slice){0});
    sqlite3_finalize(connection->position);
    sqlite3_close(connection->db);
    buffer_deinit(&connection->schema);
    memory_free(connection->prepared);
    sql_statistics_reset(&connection->statistics);
    *connection = (struct sql_connection){0};
}

/* A string points into the changes, so even an empty one is not a null pointer, which SQLite would
 * take for NULL. */
int sql_bind_value(sqlite3_stmt *statement, int at, const struct mp_item *value, bool is_blob)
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

int sql_bind_values(sqlite3_stmt *statement, struct mp_reader values, uint32_t count,
                    struct slice is_blob)
{
    int result = SQLITE_OK, parameters = sqlite3_bind_parameter_count(statement);
    struct mp_item value;
    for (uint32_t i = 0; i < count && result == SQLITE_OK && mp_read(&values, &value); i++) {
        if ((int)i < parameters)
            result =
                sql_bind_value(statement, (int)i + 1, &value, i < is_blob.size && is_blob.data[i]);
    }
    return result;
}

/* sqlite3_column_value finds the column only once. Its result is unprotected, which makes no
 * difference, because only one thread at a time uses a connection. */
void sql_write_value(struct buffer *out, sqlite3_stmt *row, int column)
{
    sqlite3_value *value = sqlite3_column_value(row, column);
    const int type = sqlite3_value_type(value);
    if (type == SQLITE_NULL) {
        mp_write_nil(out);
    } else if (type == SQLITE_INTEGER) {
        mp_write_integer(out, sqlite3_value_int64(value));
    } else if (type == SQLITE_FLOAT) {
        mp_write_float(out, sqlite3_value_double(value));
    } else {
        const void *bytes = sqlite3_value_blob(value);
        mp_write_string(out, slice_of(bytes, (size_t)sqlite3_value_bytes(value)));
    }
}
