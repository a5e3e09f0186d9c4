/*
 * The store's files, through SQLite's VFS: what SQLite writes, what the store writes itself (lock,
 * watermark), and what it reads before SQLite does (the WAL). So one test VFS sees every call.
 */
#ifndef MOONCLAVE_NODE_STORE_FILE_H
#define MOONCLAVE_NODE_STORE_FILE_H

#include "base/error.h"

#include <sqlite3.h>
#include <stddef.h>
#include <stdint.h>

/* The advice for a node whose data is damaged. Unless the other members have a leader, the folder
 * may have the only copy of committed entries. */
#define STORE_REBUILD \
    "keep the data folder. If the other members have a leader, remove this node, move its data " \
    "folder away and let it join again"

/* A VFS cannot list folders, so snapshots have fixed names. One is current, one is being taken, one
 * is being received, and the others may still be on their way to other nodes. */
#define STORE_SNAPSHOT_SLOTS 8

/* Names are made once and outlive every open file: a VFS keeps pointers to them. */
struct store_names {
    char *folder;         /* as the VFS resolves it */
    const char *database; /* FOLDER/moonclave.db */
    const char *wal;  /* FOLDER/moonclave.db-wal; part of `database`'s memory, as SQLite requires */
    const char *lock; /* FOLDER/lock */
    const char *watermark;                       /* FOLDER/acknowledged */
    const char *snapshots[STORE_SNAPSHOT_SLOTS]; /* FOLDER/snapshot-0 ... */
};

/* Returns the path of a file in a folder. Free it with sqlite3_free_filename. */
const char *store_name_in(const char *folder, const char *file);
/* Returns the text of an error without the "NAME: " at its beginning. */
const char *store_text_without(const char *text, const char *name);

/* A file's identity in the file system; number 0: unknown. */
struct store_file_number {
    uint64_t device, number;
};
struct store_file_number store_file_number(const char *name);

/* Makes the names. Returns OK, USAGE when the path leads through a file, or IO when it cannot be
 * resolved. */
enum error_code store_names_init(struct store_names *names, sqlite3_vfs *vfs, const char *folder,
                                 struct error *error);
void store_names_deinit(struct store_names *names);
/* Checks that this process may read and write the files. Returns IO with the reason if it may not,
 * or USAGE if the folder is a file. This looks at the real file system, not at a VFS. */
enum error_code store_names_check(const struct store_names *names, struct error *error);

/* Makes the folder and its parent if missing, durably, and tries store_overwrite_in_place on the
 * folder. Only for the system's own file system. */
enum error_code store_folder_make(const char *folder, struct error *error);
/* On btrfs, turns off copy-on-write for an empty file, or for the future files of a folder, as
 * `chattr +C` does. Returns false if it is still on. Returns true on other file systems. */
bool store_overwrite_in_place(int descriptor);

/* A file type for which SQLite's first sync also makes the name durable. */
#define STORE_PLAIN_FILE SQLITE_OPEN_SUPER_JOURNAL
/* The flags that open a file for writing, and create it if it is missing. */
#define STORE_CREATE (SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE)

struct store_file {
    sqlite3_file *handle; /* null: not open */
    const char *name;     /* borrowed from store_names */
};

/* `flags` are SQLITE_OPEN_*, with the file type that decides how the VFS treats the file (locking,
 * syncing the folder). All functions return OK or what store_error_of says, with a text that names
 * the file. */
enum error_code store_file_open(struct store_file *file, sqlite3_vfs *vfs, const char *name,
                                int flags, struct error *error);
void store_file_close(struct store_file *file); /* allowed when not open */
enum error_code store_file_size(struct store_file *file, uint64_t *size, struct error *error);
/* Gets the size of a file that is not open; 0: empty or missing. */
enum error_code store_file_measure(sqlite3_vfs *vfs, const char *name, int type, uint64_t *size,
                                   struct error *error);
/* Bytes past the end read as zeros. */
enum error_code store_file_read(struct store_file *file, uint64_t at, void *data, size_t size,
                                struct error *error);
enum error_code store_file_write(struct store_file *file, uint64_t at, const void *data,
                                 size_t size, struct error *error);
enum error_code store_file_sync(struct store_file *file, struct error *error);
/* Checks whether a file exists. On a real disk, SQLite reports an empty file as missing. */
enum error_code store_file_exists(sqlite3_vfs *vfs, const char *name, bool *exists,
                                  struct error *error);
enum error_code store_file_delete(sqlite3_vfs *vfs, const char *name, struct error *error);
/* Takes an exclusive lock on a file. Returns UNAVAILABLE if another process, or another store in
 * this process, holds it. */
enum error_code store_file_lock(struct store_file *file, const char *folder, struct error *error);

/* Returns the VFS with this name, or null if there is none. Without a name, returns the VFS for a
 * real disk (vfs_system.c). */
sqlite3_vfs *store_vfs(const char *name);

/* Turns a limit on or off for the calling thread, on a real disk. While it is on, a write fails
 * with SQLITE_FULL once the thread's temporary files take a third of the space that would be free
 * without them. A temporary file must be closed by the thread that has written it. */
void store_limit_temporary_files(bool is_limited);

/* Translates SQLite's result code. */
enum error_code store_error_of(int result);

/* Makes the system's VFS increment a counter before and after each call on an open file by this
 * thread. A counter that keeps an odd value shows a stalled disk. It must outlive the thread. */
void store_count_disk_calls(_Atomic unsigned *counter);

#endif
