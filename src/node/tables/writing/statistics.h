/*
 * Statistics for SQLite's query planner, without which it may join tables in a very slow order.
 * Each node estimates its own, and stores them in the table sqlite_stat1. They are only names and
 * counts, and are no part of the replicated state. They also enable optimizations, some of which
 * give wrong results (reading/faults).
 *
 * ANALYZE is not used. Even with `analysis_limit` it may read a whole table, while all writes wait.
 * It also counts NULL as a frequent value, and some builds copy indexed values to sqlite_stat4.
 */
#ifndef MOONCLAVE_NODE_TABLES_WRITING_STATISTICS_H
#define MOONCLAVE_NODE_TABLES_WRITING_STATISTICS_H

#include "replicated/rows/schema.h"

#include <sqlite3.h>

/* Tracks which tables are due to be sampled. If it is zeroed, all tables are due. */
struct sql_statistics {
    struct sql_sampled {
        char name[ROWS_NAME_MAX];
        int64_t changes_left; /* The table is due when so many more rows have changed. */
    } * tables;
    size_t count, capacity;
    size_t next; /* the table that the next step considers first */
};

/* Frees the memory, and makes all tables due. Call it when the schema changes. */
void sql_statistics_reset(struct sql_statistics *statistics);

/* Notes that so many rows of a table were put or deleted. */
void sql_statistics_note(struct sql_statistics *statistics, struct slice table, int64_t rows);

/* Samples some of the tables that are due, which reads a few megabytes at most. If the stored
 * statistics are far off, fills the empty buffer `update` with statements that replace them, and a
 * final zero byte. The caller runs these in a transaction, and calls sql_statistics_reset if either
 * part fails. `tables` is the parsed schema. Returns SQLite's result code. */
int sql_statistics_step(struct sql_statistics *statistics, sqlite3 *db, const struct buffer *tables,
                        struct buffer *update);

#endif
