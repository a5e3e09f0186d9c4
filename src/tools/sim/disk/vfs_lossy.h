/*
 * An SQLite VFS in memory that loses unsynced writes, and fails on demand. The simulator keeps a
 * node's SQL tables on it, and the specs also the real store.
 *
 * Each file has its durable bytes and the writes since its last sync. After a crash every call
 * fails, and of the unsynced writes nothing survives, or a random choice of their 512-byte sectors
 * (later ones without earlier ones, too: torn and reordered writes). Bytes of a sector that were
 * not written never change: SQLite calls that power-safe overwrite, and the real VFS claims it,
 * too. The names of new and deleted files become durable with the first sync of a file for which
 * SQLite's unix VFS syncs the folder (journals, WAL), or with a delete that asks for it.
 *
 * Each write, sync, truncate, delete and creation counts as one call; reads are counted separately.
 * A disk is used by one thread. Paths are used as they are; every folder exists.
 */
#ifndef MOONCLAVE_TOOLS_SIM_DISK_VFS_LOSSY_H
#define MOONCLAVE_TOOLS_SIM_DISK_VFS_LOSSY_H

#include "base/buffer.h"

#include <stdint.h>

struct vfs_lossy;

/* Registers an SQLite VFS of that name (store_options.vfs). Freeing unregisters it; no file may be
 * open then. */
struct vfs_lossy *vfs_lossy_new(const char *name, uint64_t seed);
void vfs_lossy_free(struct vfs_lossy *disk);

enum vfs_lossy_fault {
    /* This call may be half done; every later one fails until a power cut or a kill. */
    VFS_LOSSY_CRASH,
    /* A write is rejected, or done in part. Ignored if that call is not a write. */
    VFS_LOSSY_FULL,
    /* An I/O error, once. A failed sync loses what it should have synced; the next one succeeds. */
    VFS_LOSSY_ERROR,
    /* An I/O error in a read, once. Only reads count towards `nth`. */
    VFS_LOSSY_READ_ERROR,
};

/* Makes the nth call from now on (1: the next) fail that way. One fault at a time; n 0: none. */
void vfs_lossy_fail(struct vfs_lossy *disk, enum vfs_lossy_fault fault, uint64_t nth);
/* Is asked before each write, and returns the offset at which the bytes really land, or
 * VFS_LOSSY_NOWHERE. The write reports success in any case, and the file grows as if it were done.
 */
typedef uint64_t vfs_lossy_diverter(void *context, const char *name, uint64_t at, size_t size);
#define VFS_LOSSY_NOWHERE UINT64_MAX
/* Makes the disk lose or misplace writes. Null ends that. */
void vfs_lossy_divert(struct vfs_lossy *disk, vfs_lossy_diverter *diverter, void *context);
/* Rejects writes that would take all files together past this size; 0: no limit. */
void vfs_lossy_quota(struct vfs_lossy *disk, uint64_t bytes);
uint64_t vfs_lossy_size(const struct vfs_lossy *disk); /* of all files together */

struct vfs_lossy_counts { /* since the disk was made; calls: all but reads */
    uint64_t calls, reads, syncs;
};
struct vfs_lossy_counts vfs_lossy_counts(const struct vfs_lossy *disk);

bool vfs_lossy_crashed(const struct vfs_lossy *disk); /* Has VFS_LOSSY_CRASH struck? */

enum vfs_lossy_loss { VFS_LOSSY_LOSE_ALL, VFS_LOSSY_LOSE_SOME };

/* A power cut, unless one has happened: open files are dead, unsynced writes are lost. Close what
 * was open; then the disk can be used again. */
void vfs_lossy_power_cut(struct vfs_lossy *disk, enum vfs_lossy_loss loss);
/* The process dies, but not the machine: open files are dead, nothing is lost, not even after
 * VFS_LOSSY_CRASH. */
void vfs_lossy_kill(struct vfs_lossy *disk);

/* These name files in full, and see the contents that a process would read. */
/* from 0; null after the last */
const char *vfs_lossy_file_name(const struct vfs_lossy *disk, size_t number);
/* borrowed */
bool vfs_lossy_file_read(const struct vfs_lossy *disk, const char *name, struct slice *content);
/* Replaces a file's content, durably; creates the file if it is missing. */
void vfs_lossy_file_write(struct vfs_lossy *disk, const char *name, struct slice content);
bool vfs_lossy_file_remove(struct vfs_lossy *disk, const char *name); /* durably */
/* Renames a file over another, and makes all names durable. It counts as a call. Returns false if
 * that fails. */
bool vfs_lossy_rename(struct vfs_lossy *disk, const char *from, const char *to);
/* Replaces bytes of a file, both durable and unsynced ones; nothing else becomes durable. Bytes
 * past the end are ignored, and so is a file that does not exist. */
void vfs_lossy_damage(struct vfs_lossy *disk, const char *name, uint64_t at, struct slice bytes);

/* SQLite's own random numbers (salts, nonces) come from one stream for the whole process, seeded by
 * the default VFS. Called before a call of the store, this seeds them from this disk, so that what
 * is written depends on nothing else. With null they come from the system again. */
void vfs_lossy_seed_sqlite(struct vfs_lossy *disk);

#endif
