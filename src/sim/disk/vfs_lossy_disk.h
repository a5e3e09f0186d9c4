/* The lossy disk behind its VFS: files, their durable part, and faults. Shared by vfs_lossy.c and vfs_lossy_disk.c. */
#ifndef MOONCLAVE_SIM_DISK_VFS_LOSSY_DISK_H
#define MOONCLAVE_SIM_DISK_VFS_LOSSY_DISK_H

#include "base/random.h"
#include "sim/disk/vfs_lossy.h"

#include <sqlite3.h>

/* A write (or, with truncate, a new size) since the last sync. Its bytes are in the file's `unsynced`. */
struct lossy_change {
    bool truncate;
    uint64_t at;
    size_t size;
    size_t bytes_at;
};

/* A file that a name has stood for. A deleted file stays until its deletion is durable. */
struct lossy_file {
    char *name;
    bool linked;         /* the name exists */
    bool linked_durably; /* the name exists after a crash */
    struct buffer content;
    struct buffer durable;
    struct lossy_change *changes;
    size_t change_count, change_capacity;
    struct buffer unsynced;
    int lock;           /* SQLITE_LOCK_*: the highest that a handle holds */
    const void *locker; /* the handle */
    unsigned handles;
};

struct vfs_lossy {
    sqlite3_vfs vfs; /* first: SQLite hands this back */
    char *name;
    struct random random;
    struct lossy_file **files;
    size_t file_count, file_capacity;
    struct vfs_lossy_counts counts;
    enum vfs_lossy_fault fault;
    uint64_t fault_at; /* the call (or read) number; 0: none */
    uint64_t quota;
    uint64_t epoch; /* handles of earlier epochs are dead */
    bool crashed;
};

struct lossy_file *lossy_find(const struct vfs_lossy *disk, const char *name); /* linked; null: none */
struct lossy_file *lossy_make(struct vfs_lossy *disk, const char *name);

/* Counts a call that changes something. true: it must fail by disk->fault (only writes can find a disk full). */
bool lossy_call(struct vfs_lossy *disk, bool write);
bool lossy_read_fails(struct vfs_lossy *disk);

void lossy_write(struct lossy_file *file, uint64_t at, const void *bytes, size_t size);
void lossy_truncate(struct lossy_file *file, uint64_t size);
void lossy_sync(struct lossy_file *file);
void lossy_sync_failed(struct vfs_lossy *disk, struct lossy_file *file);
void lossy_sync_names(struct vfs_lossy *disk);
/* How many bytes of an interrupted write are done. */
size_t lossy_cut(struct vfs_lossy *disk, uint64_t at, size_t size);

#endif
