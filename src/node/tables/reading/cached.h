/*
 * A VFS for one read-only connection, which the event loop shares with threads that may wait for
 * the disk. While `is_on_loop` is set, the VFS reads only from the system's page cache, and a call
 * that might wait fails with SQLITE_BUSY. Unlike an I/O error, that does not end the transaction.
 *
 * The flag may be set only within a read transaction. To begin or end one, SQLite locks and
 * measures files, under mutexes that other threads hold while they open or close a file.
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_CACHED_H
#define MOONCLAVE_NODE_TABLES_READING_CACHED_H

#include <sqlite3.h>

struct sql_cached_vfs {
    sqlite3_vfs base;
    bool is_on_loop;
    bool would_block;   /* set by a call that fails for that reason; the owner clears it */
    int descriptors[2]; /* of the database file and of its WAL; -1: not open */
};

/* Makes a VFS on top of the system's, for use with sql_vfs_init. The struct must not move. */
void sql_cached_init(struct sql_cached_vfs *vfs);

/* Closes the descriptors, which outlive the connection. The process must have no connection to the
 * file, because closing any descriptor of a file releases all POSIX locks on it. The VFS can then
 * be used again, also for a new file. */
void sql_cached_close(struct sql_cached_vfs *vfs);

#endif
