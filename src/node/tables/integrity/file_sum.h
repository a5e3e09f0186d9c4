/*
 * The checksum of a whole file of SQL tables. It reveals a write that the disk has lost, which
 * leaves an old page with a valid checksum of its own. file_sum.c has the rules.
 *
 * Connections must use the VFS of checksums.h. Functions return SQLite's result code, and
 * sql_take_damage explains SQLITE_CORRUPT.
 */
#ifndef MOONCLAVE_NODE_TABLES_INTEGRITY_FILE_SUM_H
#define MOONCLAVE_NODE_TABLES_INTEGRITY_FILE_SUM_H

#include "node/tables/integrity/checksums.h"

/* Every write transaction begins and ends with these calls, which update the checksum. No statement
 * may be running at the commit. After a failure, roll back or close the connection. */
int sql_begin(sqlite3 *db);
int sql_commit(sqlite3 *db);

/* Verifies the next `count` pages of a connection that has made a commit, including free pages, and
 * stops before a damaged one. Commits may happen between the calls. If another program has emptied
 * the WAL, its pages count as damaged until this connection has made a checkpoint too. */
int sql_scan_pages(sqlite3 *db, uint32_t count);
/* If the scan has reached the last page, verifies the file's checksum, and begins the next scan. */
int sql_conclude_scan(sqlite3 *db);

/* Verifies all pages and the file's checksum, outside a transaction. Set `has_wal` if the WAL may
 * have commits of an earlier connection: it then makes a write, which it rolls back. */
int sql_verify_file(sqlite3 *db, bool has_wal);

/* Continues a pass over the database file alone, up to and including the page `last`. That file
 * must not change during the pass. When all its pages are read, they must have this checksum. */
int sql_verify_frozen(sqlite3 *db, struct sql_pass *pass, uint32_t last, struct sql_version frozen);

#endif
