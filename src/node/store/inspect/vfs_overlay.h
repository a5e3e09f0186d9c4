/*
 * The overlay: a VFS that never changes a file.
 *
 * Reads go to the file, which is opened read-only. Written bytes are kept in memory until the file
 * is closed. Deletions are ignored. So the store's own code, with SQLite's recovery of a WAL, can
 * run on a folder that must not change. Only the folder's lock is really taken: no node can start
 * on the folder meanwhile, and a running one is noticed.
 */
#ifndef MOONCLAVE_NODE_STORE_INSPECT_VFS_OVERLAY_H
#define MOONCLAVE_NODE_STORE_INSPECT_VFS_OVERLAY_H

#include <sqlite3.h>

/* Returns the overlay over SQLite's default VFS. The first call registers it under its own name. Do
 * not free it. */
sqlite3_vfs *store_overlay(void);

/* Shows databases without their WAL, as of the last checkpoint, until called with false. Needed for
 * a damaged WAL: SQLite would apply a part of it to pages that may be newer. */
void store_overlay_hide_wal(bool hide);

/* An overlay whose database is a file that is open already, and in which no other file exists. It
 * suits the file of a running node, where closing a second descriptor would release the locks. */
struct store_file_overlay {
    sqlite3_vfs base; /* is not registered */
    sqlite3_file *file;
};

/* The file is borrowed while a connection uses the overlay. */
void store_file_overlay_init(struct store_file_overlay *overlay, sqlite3_file *file);

#endif
