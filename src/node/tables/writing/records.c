/*
 * Stores the read records (replicated/rows/record.h), so that rows which many entries read are
 * written once.
 *
 * ROWS_RECORDS has a row for each entry. A small record is in its column `record`. A large record
 * is split into pieces, and the column `pieces` lists their ids as a JSON array. ROWS_PIECES has
 * each distinct piece once, until no record lists it.
 *
 * The id of a piece consists of the index of the entry that has stored it, and of its number in
 * that entry's record. So an id never stands for other bytes later, or on another node, and tools
 * may read the two tables at different times.
 */
#include "node/tables/internal.h"

#include "replicated/rows/record.h"

#define PIECES_MAX 100000 /* of one record; the last piece takes the rest */

enum statement { PUT_RECORD, FIND_PIECE, PUT_PIECE, JOIN_PIECES, DELETE_PIECES };

static const char *const statements[] = {
    [PUT_RECORD] = "INSERT OR REPLACE INTO " ROWS_RECORDS " VALUES (?, ?, ?)",
    /* Only one piece is compared, however many have the same hash. */
    [FIND_PIECE] = "SELECT id FROM " ROWS_PIECES " WHERE id = (SELECT max(id) FROM " ROWS_PIECES
                   " WHERE hash = ?1) AND bytes = ?2",
    [PUT_PIECE] = "INSERT OR REPLACE INTO " ROWS_PIECES " VALUES (?3, ?1, ?2)",
    /* These joins fix the order of the loops, so the pieces are in the order of the list. */
    [JOIN_PIECES] =
        "SELECT bytes FROM " ROWS_RECORDS " CROSS JOIN json_each(pieces) LEFT JOIN " ROWS_PIECES
        " AS piece ON piece.id = value WHERE _index = ?",
    [DELETE_PIECES] = "DELETE FROM " ROWS_PIECES " WHERE id IN (SELECT id FROM " ROWS_PIECES
                      " WHERE id NOT IN (SELECT value FROM " ROWS_RECORDS
                      ", json_each(pieces) WHERE pieces NOT NULL) LIMIT ?)",
};

/* Gets a statement that the connection owns, and binds its first parameter. */
static int begin(struct sql_connection *connection, enum statement which, int64_t first,
                 sqlite3_stmt **statement)
{
    sqlite3_stmt **kept =
        &sql_find_prepared(connection, slice_text(ROWS_RECORDS), which)->statement;
    const int result = *kept != NULL
                           ? SQLITE_OK
                           : sqlite3_prepare_v2(connection->db, statements[which], -1, kept, NULL);
    *statement = *kept;
    return result != SQLITE_OK ? result : sqlite3_bind_int64(*kept, 1, first);
}

static int finish(sqlite3_stmt *statement)
{
    sqlite3_step(statement);
    return sqlite3_reset(statement);
}

int sql_create_records(sqlite3 *db)
{
    return sqlite3_exec(db,
                        "CREATE TABLE IF NOT EXISTS " ROWS_RECORDS
                        " (_index INTEGER PRIMARY KEY, record BLOB, pieces TEXT);"
                        "CREATE TABLE IF NOT EXISTS " ROWS_PIECES
                        " (id INTEGER PRIMARY KEY, hash INTEGER, bytes BLOB);"
                        "CREATE INDEX IF NOT EXISTS \"" ROWS_PIECES ":hash\" ON " ROWS_PIECES
                        " (hash)",
                        NULL, NULL, NULL);
}

/* Stores a piece under *id, or sets *id to that of an equal piece. */
static int put_piece(struct sql_connection *writer, struct slice piece, int64_t *id)
{
    const int32_t hash = (int32_t)hash_bytes(piece.data, piece.size);
    sqlite3_stmt *find, *put;
    int result = begin(writer, FIND_PIECE, hash, &find);
    if (result == SQLITE_OK)
        result = sqlite3_bind_blob64(find, 2, piece.data, piece.size, SQLITE_STATIC);
    if (result != SQLITE_OK) return result;
    const bool exists = sqlite3_step(find) == SQLITE_ROW;
    if (exists) *id = sqlite3_column_int64(find, 0);
    result = sqlite3_reset(find);
    if (result != SQLITE_OK || exists) return result;
    result = begin(writer, PUT_PIECE, hash, &put);
    if (result == SQLITE_OK)
        result = sqlite3_bind_blob64(put, 2, piece.data, piece.size, SQLITE_STATIC);
    if (result == SQLITE_OK) result = sqlite3_bind_int64(put, 3, *id);
    return result != SQLITE_OK ? result : finish(put);
}

static int put_pieces(struct sql_connection *writer, uint64_t index, struct slice record,
                      struct buffer *list)
{
    int result = SQLITE_OK;
    struct slice large_row = {0};
    for (uint64_t number = 0; result == SQLITE_OK && record.size > 0; number++) {
        struct slice piece = large_row;
        large_row.size = 0;
        if (number == PIECES_MAX - 1) piece = record;
        if (piece.size == 0) piece = record_first_piece(record, writer->piece_bytes, &large_row);

        int64_t id = (int64_t)(index * PIECES_MAX + number);
        result = put_piece(writer, piece, &id);
        buffer_append_byte(list, number == 0 ? '[' : ',');
        buffer_append_integer(list, id);
        record = slice_from(record, piece.size);
    }
    buffer_append_byte(list, ']');
    return result;
}

/* SQLite binds a null pointer as NULL. */
int sql_put_record(struct sql_connection *writer, struct mp_reader values)
{
    uint64_t index = 0;
    struct slice record = {0};
    struct buffer list = {0};
    sqlite3_stmt *put;
    mp_read_u64(&values, &index);
    mp_read_string(&values, &record);

    int result = begin(writer, PUT_RECORD, (int64_t)index, &put);
    if (result == SQLITE_OK && record.size > writer->piece_bytes) {
        result = put_pieces(writer, index, record, &list);
        record = (struct slice){0};
    }

    if (result == SQLITE_OK)
        result = sqlite3_bind_blob64(put, 2, record.data, record.size, SQLITE_STATIC);
    if (result == SQLITE_OK)
        result = sqlite3_bind_text(put, 3, (const char *)list.data, (int)list.size, SQLITE_STATIC);
    if (result == SQLITE_OK) result = finish(put);
    buffer_deinit(&list);
    return result;
}

int sql_join_pieces(struct sql_connection *connection, uint64_t index, struct buffer *record)
{
    sqlite3_stmt *piece;
    const int result = begin(connection, JOIN_PIECES, (int64_t)index, &piece);
    if (result != SQLITE_OK) return result;
    while (sqlite3_step(piece) == SQLITE_ROW && sqlite3_column_type(piece, 0) != SQLITE_NULL) {
        const void *bytes = sqlite3_column_blob(piece, 0);
        buffer_append(record, bytes, (size_t)sqlite3_column_bytes(piece, 0));
    }
    return sqlite3_reset(piece);
}

int sql_delete_unused_pieces(struct sql_connection *writer, int64_t count_max)
{
    sqlite3_stmt *statement;
    const int result = begin(writer, DELETE_PIECES, count_max, &statement);
    return result != SQLITE_OK ? result : finish(statement);
}

int sql_delete_records(sqlite3 *db)
{
    return sqlite3_exec(db, "DELETE FROM " ROWS_RECORDS "; DELETE FROM " ROWS_PIECES, NULL, NULL,
                        NULL);
}

static int copy_rows(sqlite3 *from, const char *select, sqlite3 *to, enum statement which)
{
    sqlite3_stmt *row, *insert;
    int result = sqlite3_prepare_v2(to, statements[which], -1, &insert, NULL);
    sqlite3_prepare_v2(from, select, -1, &row, NULL);
    while (result == SQLITE_OK && sqlite3_step(row) == SQLITE_ROW) {
        for (int i = 0; i < sqlite3_column_count(row); i++)
            sqlite3_bind_value(insert, i + 1, sqlite3_column_value(row, i));
        result = finish(insert);
    }
    sqlite3_finalize(row);
    sqlite3_finalize(insert);
    return result;
}

int sql_copy_records(sqlite3 *from, sqlite3 *to)
{
    const int result = copy_rows(from, "SELECT hash, bytes, id FROM " ROWS_PIECES, to, PUT_PIECE);
    return result != SQLITE_OK ? result
                               : copy_rows(from, "SELECT * FROM " ROWS_RECORDS, to, PUT_RECORD);
}
