/*
 * A VFS that syncs a database and its WAL after every few megabytes.
 *
 * SQLite syncs only at the end of a transaction or a checkpoint. After an index was built, or a
 * copy was sent, that sync has gigabytes to write. The log's writes would wait behind it for
 * seconds, and a leader would step down.
 */
#include "store/sql/internal.h"

#include <assert.h>
#include <pthread.h>

#define STEP_BYTES (16 << 20)

/* An open file. The underlying file follows the struct, in the memory that szOsFile asks for. */
struct paced {
    sqlite3_file base;
    sqlite3_int64 unsynced_bytes;
};

static sqlite3_file *below(sqlite3_file *file)
{
    return (sqlite3_file *)((struct paced *)file + 1);
}

/* ---- the calls that are paced ---- */

static int paced_sync(sqlite3_file *file, int flags)
{
    ((struct paced *)file)->unsynced_bytes = 0;
    return below(file)->pMethods->xSync(below(file), flags);
}

static int paced_write(sqlite3_file *file, const void *bytes, int size, sqlite3_int64 at)
{
    int result = below(file)->pMethods->xWrite(below(file), bytes, size, at);
    bool is_due = (((struct paced *)file)->unsynced_bytes += size) >= STEP_BYTES;
    return result == SQLITE_OK && is_due ? paced_sync(file, SQLITE_SYNC_NORMAL) : result;
}

/* ---- the calls that are passed on ---- */

/* clang-format off */
#define PASSED_ON(X) \
    X(xClose,                 (sqlite3_file *file),                                    (below(file))) \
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
    static int pass_##name parameters { return below(file)->pMethods->name arguments; }
#define METHOD(name, parameters, arguments) .name = pass_##name,
PASSED_ON(DEFINE)
/* clang-format on */

static int pass_map(sqlite3_file *file, int page, int size, int extends, void volatile **out)
{
    return below(file)->pMethods->xShmMap(below(file), page, size, extends, out);
}

static void pass_barrier(sqlite3_file *file)
{
    below(file)->pMethods->xShmBarrier(below(file));
}

static const sqlite3_io_methods methods = {.iVersion = 2,
                                           .xWrite = paced_write,
                                           .xSync = paced_sync,
                                           .xShmMap = pass_map,
                                           .xShmBarrier = pass_barrier,
                                           PASSED_ON(METHOD)};

/* ---- the file system ---- */

static int paced_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags,
                      int *out_flags)
{
    sqlite3_vfs *usual = vfs->pAppData;
    if (!(flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_WAL)))
        return usual->xOpen(usual, name, file, flags, out_flags);
    int result = usual->xOpen(usual, name, below(file), flags, out_flags);
    *(struct paced *)file =
        (struct paced){.base.pMethods = below(file)->pMethods != NULL ? &methods : NULL};
    return result;
}

static sqlite3_vfs paced_vfs;

static void register_vfs(void)
{
    sqlite3_vfs *usual = sqlite3_vfs_find(NULL);
    paced_vfs = *usual;
    paced_vfs.szOsFile += (int)sizeof(struct paced);
    paced_vfs.zName = "moonclave-paced";
    paced_vfs.pAppData = usual;
    paced_vfs.xOpen = paced_open;
    int result = sqlite3_vfs_register(&paced_vfs, 0);
    assert(result == SQLITE_OK);
}

const char *sql_paced_vfs(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, register_vfs);
    return paced_vfs.zName;
}
