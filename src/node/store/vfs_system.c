/*
 * The VFS of a real node. It passes every call to SQLite's default VFS, and adds four things.
 *
 * Every lack of space is reported as SQLITE_FULL, which the node survives. SQLite does that only
 * for a write that fails with ENOSPC. It reports an I/O error, which stops the node, if a quota is
 * exceeded, or if there is no space for a new file or for the index of a WAL. A failed sync remains
 * an I/O error whatever its cause, because the system may have dropped the data.
 *
 * A database and its WAL are synced after every few megabytes. SQLite syncs only at the end of a
 * transaction or a checkpoint. After an index was built, or a copy was sent, that sync has
 * gigabytes to write. The log's writes would wait behind it for seconds, and a leader would step
 * down.
 *
 * The temporary files of a SELECT may take only a part of the free space, because the log is on the
 * same disk.
 *
 * The calls of a thread can be counted, to distinguish a stalled disk from a long statement.
 */
#include "node/store/file.h"

#include "node/store/store.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define STEP_BYTES    (16 << 20)
#define MEASURE_BYTES (1 << 20) /* of new temporary data, between two measurements of the disk */

/* An open file. The underlying file follows the struct, in the memory that szOsFile asks for. */
struct system_file {
    sqlite3_file base;
    const char *name; /* null for a temporary file */
    bool is_paced;    /* it is synced after every STEP_BYTES */
    sqlite3_int64 unsynced_bytes;
    uint64_t counted_bytes; /* its part of temporary_bytes */
};

static thread_local bool limits_temporary;
static thread_local uint64_t temporary_bytes; /* of the open files, written under that limit */

static sqlite3_file *below(sqlite3_file *file)
{
    return (sqlite3_file *)((struct system_file *)file + 1);
}

/* ---- recognizing a stalled disk ---- */

static thread_local _Atomic unsigned *disk_calls; /* null: this thread's are not counted */

void store_count_disk_calls(_Atomic unsigned *counter)
{
    disk_calls = counter;
}

static int count_and_return(int result)
{
    if (disk_calls != NULL) ++*disk_calls;
    return result;
}

#define COUNTED(call) (count_and_return(0), count_and_return(call))

/* ---- recognizing a full disk ---- */

static bool errno_means_full(void)
{
    return errno == ENOSPC || errno == EDQUOT;
}

/* Returns true if there is no space for a new file beside this one. The errno of SQLite's own
 * attempt is lost, because SQLite then tries to open the file for reading. */
static bool lacks_space_beside(const char *name)
{
    char path[PATH_MAX];
    if (name != NULL)
        snprintf(path, sizeof path, "%s-XXXXXX", name);
    else if (sqlite3_temp_directory != NULL)
        snprintf(path, sizeof path, "%s/probe-XXXXXX", sqlite3_temp_directory);
    else
        return false;
    int probe = mkostemp(path, O_CLOEXEC);
    if (probe < 0) return errno_means_full();
    unlink(path);
    close(probe);
    return false;
}

/* Returns the result of a call that may need space, or SQLITE_FULL if it has failed for lack of
 * space. Call it before errno changes. */
static int full_or(const struct system_file *file, int result)
{
    switch (result) {
    case SQLITE_IOERR_WRITE:
    case SQLITE_IOERR_SHMOPEN:
    case SQLITE_IOERR_SHMSIZE: return errno_means_full() ? SQLITE_FULL : result;
    case SQLITE_CANTOPEN: return lacks_space_beside(file->name) ? SQLITE_FULL : result;
    default: return result;
    }
}

/* ---- temporary files ---- */

void store_limit_temporary_files(bool is_limited)
{
    limits_temporary = is_limited;
}

/* Counts a write that ends at this offset. Returns false if it exceeds the limit. */
static bool may_grow(struct system_file *file, uint64_t end)
{
    if (file->name != NULL || !limits_temporary || end <= file->counted_bytes) return true;
    const uint64_t before = temporary_bytes;
    temporary_bytes += end - file->counted_bytes;
    file->counted_bytes = end;
    if (before / MEASURE_BYTES == temporary_bytes / MEASURE_BYTES) return true;
    return sqlite3_temp_directory == NULL ||
           temporary_bytes <= store_free_bytes(sqlite3_temp_directory) / 2;
}

/* ---- the calls that are changed ---- */

static int system_close(sqlite3_file *file)
{
    temporary_bytes -= ((struct system_file *)file)->counted_bytes;
    return COUNTED(below(file)->pMethods->xClose(below(file)));
}

static int system_sync(sqlite3_file *file, int flags)
{
    ((struct system_file *)file)->unsynced_bytes = 0;
    return COUNTED(below(file)->pMethods->xSync(below(file), flags));
}

static int system_write(sqlite3_file *file, const void *bytes, int size, sqlite3_int64 at)
{
    struct system_file *own = (struct system_file *)file;
    if (!may_grow(own, (uint64_t)(at + size))) return SQLITE_FULL;
    int result = COUNTED(below(file)->pMethods->xWrite(below(file), bytes, size, at));
    if (result != SQLITE_OK) return full_or(own, result);
    bool is_due = own->is_paced && (own->unsynced_bytes += size) >= STEP_BYTES;
    return is_due ? system_sync(file, SQLITE_SYNC_NORMAL) : SQLITE_OK;
}

static int system_map(sqlite3_file *file, int page, int size, int extends, void volatile **out)
{
    return full_or((struct system_file *)file,
                   COUNTED(below(file)->pMethods->xShmMap(below(file), page, size, extends, out)));
}

/* ---- the calls that are passed on ---- */

/* clang-format off */
#define PASSED_ON(X) \
    X(xRead,                  (sqlite3_file *file, void *to, int n, sqlite3_int64 at), (below(file), to, n, at)) \
    X(xTruncate,              (sqlite3_file *file, sqlite3_int64 size),                (below(file), size)) \
    X(xFileSize,              (sqlite3_file *file, sqlite3_int64 *size),               (below(file), size)) \
    X(xLock,                  (sqlite3_file *file, int level),                         (below(file), level)) \
    X(xUnlock,                (sqlite3_file *file, int level),                         (below(file), level)) \
    X(xCheckReservedLock,     (sqlite3_file *file, int *out),                          (below(file), out)) \
    X(xFileControl,           (sqlite3_file *file, int code, void *data),              (below(file), code, data)) \
    X(xSectorSize,            (sqlite3_file *file),                                    (below(file))) \
    X(xDeviceCharacteristics, (sqlite3_file *file),                                    (below(file))) \
    X(xShmLock,               (sqlite3_file *file, int at, int n, int flags),          (below(file), at, n, flags)) \
    X(xShmUnmap,              (sqlite3_file *file, int deletes),                       (below(file), deletes))
#define DEFINE(name, parameters, arguments) \
    static int pass_##name parameters { return COUNTED(below(file)->pMethods->name arguments); }
#define METHOD(name, parameters, arguments) .name = pass_##name,
PASSED_ON(DEFINE)
/* clang-format on */

static void pass_barrier(sqlite3_file *file)
{
    below(file)->pMethods->xShmBarrier(below(file));
}

static const sqlite3_io_methods methods = {.iVersion = 2,
                                           .xClose = system_close,
                                           .xWrite = system_write,
                                           .xSync = system_sync,
                                           .xShmMap = system_map,
                                           .xShmBarrier = pass_barrier,
                                           PASSED_ON(METHOD)};

/* ---- the file system ---- */

static int system_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags,
                       int *out_flags)
{
    sqlite3_vfs *usual = vfs->pAppData;
    struct system_file *own = (struct system_file *)file;
    int result = usual->xOpen(usual, name, below(file), flags, out_flags);
    *own = (struct system_file){.base.pMethods = below(file)->pMethods != NULL ? &methods : NULL,
                                .name = name,
                                .is_paced = flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_WAL)};
    return flags & SQLITE_OPEN_CREATE ? full_or(own, result) : result;
}

static sqlite3_vfs system_vfs;

static void register_vfs(void)
{
    sqlite3_vfs *usual = sqlite3_vfs_find(NULL);
    system_vfs = *usual;
    system_vfs.szOsFile += (int)sizeof(struct system_file);
    system_vfs.zName = "moonclave-system";
    system_vfs.pAppData = usual;
    system_vfs.xOpen = system_open;
    int result = sqlite3_vfs_register(&system_vfs, 0);
    assert(result == SQLITE_OK);
}

sqlite3_vfs *store_vfs(const char *name)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    if (name != NULL) return sqlite3_vfs_find(name);
    pthread_once(&once, register_vfs);
    return &system_vfs;
}
