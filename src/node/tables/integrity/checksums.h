/*
 * A VFS that gives each page of the SQL tables a checksum, in the database file and in its WAL. It
 * verifies the checksum whenever a page is read, and a read of a damaged page fails with
 * SQLITE_CORRUPT. checksums.c has the format. Functions that return an int return SQLite's result
 * code.
 */
#ifndef MOONCLAVE_NODE_TABLES_INTEGRITY_CHECKSUMS_H
#define MOONCLAVE_NODE_TABLES_INTEGRITY_CHECKSUMS_H

#include "node/tables/integrity/frames.h"

#include <sqlite3.h>
#include <stdint.h>

#define SQL_PAGE_BYTES    4096
#define SQL_TRAILER_BYTES 32 /* to be reserved in each page when a file is created */

struct sql_vfs {
    sqlite3_vfs base; /* connections are opened with base.zName */
    sqlite3_vfs *below;
    int page_bytes;
    uint64_t stamp; /* the number of the commit whose pages are being written; 0: unknown */
    /* the number of pages in the database during that commit; 0: unknown, so the remains of deleted
     * rows are not removed from the pages */
    uint32_t pages;
    char name[32];
};

/* The file's checksum (file_sum.h) and size after a commit. */
struct sql_version {
    uint64_t checksum;
    uint32_t pages;
};

/* A pass that adds up the summands of a file's pages. All zero is its beginning. */
struct sql_pass {
    uint64_t sum;
    uint32_t pages; /* that have been read */
};

/* What a connection knows about the content of its file. Unless it writes, it has no frames. */
struct sql_tracker {
    sqlite3_file *file; /* the database file */
    struct sql_frames frames;
    /* the last pages that this transaction has read from `file`, so that its commit need not read
     * them again for their summands */
    struct sql_frames reads;
    struct sql_version version; /* of the last commit; 0 pages: not read yet */
    struct sql_pass scan;
    struct sql_gather *gather; /* takes the writes to the WAL; null: they are made at once */
    bool ignores_wal; /* `file` is being read directly, so its pages may differ from the frames */
};

/* Registers a VFS on top of another, for files whose pages have this size, at most SQL_PAGE_BYTES.
 * The struct must not move. Unregister it with sqlite3_vfs_unregister when its files are closed. */
void sql_vfs_init(struct sql_vfs *vfs, sqlite3_vfs *below, int page_bytes);

/* Fills SQL_PAGE_BYTES with a page of zeros that has a valid checksum. Pages count from 1. */
void sql_make_empty_page(uint8_t *page, uint32_t number);

/* Returns a description of the damage that this thread has found since the last call, or
 * `otherwise` if it has found none. SQLite's own message does not say which page is damaged. */
const char *sql_take_damage(const char *otherwise);

/* Returns the tracker of a connection that uses this VFS. The connection owns it. */
struct sql_tracker *sql_tracker_of(sqlite3 *db);

/* Returns what a page of `size` bytes adds to the file's checksum, which is 0 for an empty page.
 * For page 1 it returns the negated checksum, so the summands of a sound file add up to 0. */
uint64_t sql_summand(const uint8_t *page, int size, uint32_t number);
/* Stores the file's checksum in the bytes of page 1. */
void sql_put_checksum(uint8_t *first_page, uint64_t checksum);
/* Reports a lost write unless two sums are equal. */
int sql_expect_sum(uint64_t found, uint64_t expected);

/* Reads and verifies a page of a database file, regardless of the WAL, and gets its summand. */
int sql_read_summand(sqlite3_file *file, uint32_t number, uint64_t *summand);
/* Reads and verifies the newest version of a page, within a transaction that has written a frame
 * to the WAL. It does not see changes that are only in SQLite's cache. */
int sql_read_page(sqlite3 *db, uint32_t number, uint8_t *page);
/* Reads and verifies one of the frames that the connection's tracker has. They count from 0. */
int sql_verify_frame(sqlite3 *db, size_t frame);

/* Fails if the database file has a page of a commit after `stamp`, which the WAL must have lost.
 * The connection must have read from the file. Call this before its first checkpoint, which may
 * overwrite such pages. If `lags` is not null, it is set to true if a frame up to `stamp` is newer
 * than its page in the database file. */
int sql_verify_wal(sqlite3 *db, uint64_t stamp, bool *lags);

#endif
