/*
 * The connection that reads rows for commands and queries.
 *
 * A thread that may wait for the disk opens the connection, and begins a read transaction. The
 * transaction stays open, so that the event loop can use it without locking, opening or closing any
 * file (cached.h). The writer ends it after each job, so that lookups see the new rows, and
 * whenever it is in the way of a checkpoint. The next lookup then needs a thread again.
 *
 * The holder of the mutex may be waiting for the disk. So the event loop never waits for the mutex,
 * and the writer does only when it excludes all readers.
 */
#include "node/tables/writing/writer.h"

static bool has_transaction(const struct sql_lookups *lookups)
{
    sqlite3 *db = lookups->connection.db;
    return db != NULL && sqlite3_txn_state(db, NULL) == SQLITE_TXN_READ;
}

static void end_if_expired(struct sql_lookups *lookups)
{
    if (atomic_exchange(&lookups->is_expired, false) && has_transaction(lookups) &&
        sql_execute(lookups->connection.db, "COMMIT") != SQLITE_OK)
        sql_disconnect(&lookups->connection);
}

static int ensure_transaction(struct sql_lookups *lookups, const char *name)
{
    sqlite3 **db = &lookups->connection.db;
    end_if_expired(lookups);
    if (has_transaction(lookups)) return SQLITE_OK;
    lookups->index = UINT64_MAX;
    if (*db == NULL) {
        int result = sql_open_database(name, db, SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX,
                                       lookups->checked.name);
        if (result != SQLITE_OK) return result;
        sqlite3_busy_timeout(*db, LOCK_WAIT_MS);
        /* The rows of an index are scattered, so each may need another page. */
        result = sql_set_reader_cache(*db);
        if (result != SQLITE_OK) return result;
    }
    return sql_execute(*db, "BEGIN");
}

/* The file's position and schema cannot change within a transaction, so they are read once. */
static int look_up(struct sql_lookups *lookups, const struct row_lookup *lookup,
                   struct lookup_result *found)
{
    const bool wants_rows = lookup->base <= lookup->applied;
    if (wants_rows && lookups->index == lookup->base) {
        found->index = lookups->index;
        found->has_more = false;
        return sql_select_rows(&lookups->connection, lookup, found);
    }
    const int result = sql_look_up(&lookups->connection, lookup, found);
    if (result == SQLITE_OK && wants_rows && found->index == lookup->base)
        lookups->index = found->index;
    return result;
}

/* A simulated file has only the writer's connection, and no other thread. */
void tables_writer_look_up(void *context, const struct row_lookup *lookup,
                           struct lookup_result *found)
{
    struct tables_writer *tables = context;
    struct sql_lookups *lookups = &tables->lookups;
    const char *name = tables->names[SQL_OWN];
    const bool is_simulated = tables->options.vfs != NULL;
    struct sql_connection *connection = is_simulated ? &tables->writer : &lookups->connection;

    sqlite3_mutex_enter(lookups->mutex);
    int result = lookups->are_admitted ? SQLITE_OK : SQLITE_BUSY;
    if (result == SQLITE_OK && !is_simulated) result = ensure_transaction(lookups, name);
    if (result == SQLITE_OK)
        result =
            is_simulated ? sql_look_up(connection, lookup, found) : look_up(lookups, lookup, found);

    /* SQLite reports an I/O error if the file is deleted while it is being opened. If an existing
     * file cannot be opened, the process has no descriptor left for now. */
    if ((result == SQLITE_CANTOPEN || result == SQLITE_IOERR) && !sql_exists(tables, name))
        result = SQLITE_CORRUPT;
    if (result == SQLITE_CANTOPEN) result = SQLITE_BUSY;
    found->error.code = sql_error_of(name, connection->db, result, &found->error);
    if (result != SQLITE_OK) sql_disconnect(&lookups->connection);

    end_if_expired(lookups);
    sqlite3_mutex_leave(lookups->mutex);
}

void tables_writer_admit_lookups(struct tables_writer *tables)
{
    sql_lookups_admit(&tables->lookups, true);
}

bool tables_writer_look_up_cached(struct tables_writer *tables, const struct row_lookup *lookup,
                                  struct lookup_result *found)
{
    struct sql_lookups *lookups = &tables->lookups;
    if (sqlite3_mutex_try(lookups->mutex) != SQLITE_OK) return false;
    lookups->cached.is_on_loop = true;
    lookups->cached.would_block = false;
    const bool is_answered = !atomic_load(&lookups->is_expired) && has_transaction(lookups) &&
                             look_up(lookups, lookup, found) == SQLITE_OK &&
                             !lookups->cached.would_block;
    lookups->cached.is_on_loop = false;
    sqlite3_mutex_leave(lookups->mutex);
    sql_take_damage(NULL); /* The thread finds the same damage, and reports it. */
    found->error.code = ERROR_OK;
    if (!is_answered) buffer_clear(&found->bytes);
    return is_answered;
}

void sql_lookups_init(struct sql_lookups *lookups)
{
    lookups->mutex = sqlite3_mutex_alloc(SQLITE_MUTEX_FAST);
    sql_cached_init(&lookups->cached);
    sql_vfs_init(&lookups->checked, &lookups->cached.base, SQL_PAGE_BYTES);
}

void sql_lookups_deinit(struct sql_lookups *lookups)
{
    sql_disconnect(&lookups->connection);
    sqlite3_vfs_unregister(&lookups->checked.base);
    sqlite3_mutex_free(lookups->mutex);
}

void sql_lookups_admit(struct sql_lookups *lookups, bool are_admitted)
{
    sqlite3_mutex_enter(lookups->mutex);
    lookups->are_admitted = are_admitted;
    sql_disconnect(&lookups->connection);
    sqlite3_mutex_leave(lookups->mutex);
}

void sql_lookups_expire(struct sql_lookups *lookups)
{
    atomic_store(&lookups->is_expired, true);
    if (sqlite3_mutex_try(lookups->mutex) != SQLITE_OK) return;
    end_if_expired(lookups);
    sqlite3_mutex_leave(lookups->mutex);
}
