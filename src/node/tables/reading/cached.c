/*
 * Reads from the page cache with preadv2(RWF_NOWAIT). SQLite does not reveal its descriptors, so
 * the VFS opens each file a second time. If that fails, or if the file system does not support the
 * flag, every read on the event loop counts as one that would block.
 *
 * Some kernels start to fetch a missing page before they fail such a read. They do not wait for the
 * page, but the flag does not rule out a wait for file system metadata or for the device's queue.
 */
#include "node/tables/reading/cached.h"

#include "node/store/file.h"

#include <assert.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

/* The addition to an open database or WAL. It follows the file of the system's VFS. */
struct cached {
    sqlite3_io_methods methods; /* those of `plain`, except for xRead and xShmMap */
    const sqlite3_io_methods *plain;
    struct sql_cached_vfs *vfs;
    int descriptor; /* belongs to the VFS; -1: none */
};

static struct cached *cached_of(sqlite3_file *file)
{
    return (void *)((char *)file + store_vfs(NULL)->szOsFile);
}

static int would_block(struct sql_cached_vfs *vfs)
{
    vfs->would_block = true;
    return SQLITE_BUSY;
}

/* Errors and short reads are left to the thread that repeats the read. */
static int cached_read(sqlite3_file *file, void *out, int size, sqlite3_int64 at)
{
    const struct cached *own = cached_of(file);
    if (!own->vfs->is_on_loop) return own->plain->xRead(file, out, size, at);
#ifdef RWF_NOWAIT
    const struct iovec part = {out, (size_t)size};
    if (own->descriptor >= 0 && preadv2(own->descriptor, &part, 1, at, RWF_NOWAIT) == size)
        return SQLITE_OK;
#endif
    return would_block(own->vfs);
}

/* The index of the WAL is a mapped file, and a page fault in it would wait for the disk. So it is
 * locked in memory until SQLite unmaps it, as far as RLIMIT_MEMLOCK allows. */
static int cached_map(sqlite3_file *file, int region, int size, int extends, void volatile **out)
{
    const struct cached *own = cached_of(file);
    *out = NULL;
    if (own->vfs->is_on_loop) return would_block(own->vfs);
    const int result = own->plain->xShmMap(file, region, size, extends, out);
    if (*out != NULL) mlock((const void *)(uintptr_t)*out, (size_t)size);
    return result;
}

/* Opens *kept if necessary, and returns it. Returns -1 if another file has taken the name. Without
 * O_NOATIME, a read could wait for the file system's journal. */
static int descriptor_for(const char *name, int *kept)
{
    struct stat named, opened;
#ifdef RWF_NOWAIT
    if (*kept < 0) *kept = open(name, O_RDONLY | O_CLOEXEC | O_NOATIME);
#endif
    if (*kept < 0 || stat(name, &named) != 0 || fstat(*kept, &opened) != 0) return -1;
    return named.st_dev == opened.st_dev && named.st_ino == opened.st_ino ? *kept : -1;
}

static int cached_open(sqlite3_vfs *base, const char *name, sqlite3_file *file, int flags,
                       int *out_flags)
{
    struct sql_cached_vfs *vfs = (struct sql_cached_vfs *)base;
    sqlite3_vfs *below = store_vfs(NULL);
    file->pMethods = NULL;
    if (vfs->is_on_loop) return would_block(vfs);
    const int result = below->xOpen(below, name, file, flags, out_flags);
    if (result != SQLITE_OK || !(flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_WAL))) return result;
    struct cached *own = cached_of(file);
    int *kept = &vfs->descriptors[(flags & SQLITE_OPEN_WAL) != 0];
    *own = (struct cached){*file->pMethods, file->pMethods, vfs, descriptor_for(name, kept)};
    own->methods.xRead = cached_read;
    own->methods.xShmMap = cached_map;
    file->pMethods = &own->methods;
    return SQLITE_OK;
}

void sql_cached_init(struct sql_cached_vfs *vfs)
{
    *vfs = (struct sql_cached_vfs){.base = *store_vfs(NULL), .descriptors = {-1, -1}};
    assert(vfs->base.szOsFile % (int)alignof(struct cached) == 0);
    vfs->base.szOsFile += (int)sizeof(struct cached);
    vfs->base.xOpen = cached_open;
}

void sql_cached_close(struct sql_cached_vfs *vfs)
{
    for (int i = 0; i < 2; i++) {
        if (vfs->descriptors[i] >= 0) close(vfs->descriptors[i]);
        vfs->descriptors[i] = -1;
    }
}
