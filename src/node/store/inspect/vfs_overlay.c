/* The overlay: vfs_overlay.h. Methods of version 1 have no shared memory: a WAL then needs an
 * exclusive lock. */
#include "node/store/inspect/vfs_overlay.h"

#include "base/buffer.h"
#include "base/memory.h"
#include "node/store/file.h"

#include <assert.h>
#include <string.h>
#include <sys/stat.h>

#define SECTOR    4096
#define LOCK_NAME "/lock"

/* Bytes that were written to a file. An inspection writes only a few times, if at all. */
struct patch {
    uint64_t at;
    struct blob *bytes;
};

/* An open file. The underlying file follows the struct, in the memory that szOsFile asks for. */
struct layer {
    sqlite3_file base;
    sqlite3_file *below; /* null: no such file; the content is only in memory */
    bool borrows;        /* `below` is elsewhere, and its owner closes it */
    bool locks;          /* the folder's lock, which is really taken */
    uint64_t size;
    struct patch *patches; /* oldest first */
    size_t patch_count, patch_capacity;
};

static bool hides_wal;

/* ---- a file's calls ---- */

static int layer_close(sqlite3_file *base)
{
    struct layer *layer = (struct layer *)base;
    for (size_t i = 0; i < layer->patch_count; i++)
        blob_unref(layer->patches[i].bytes);
    memory_free(layer->patches);
    int result =
        layer->below && !layer->borrows ? layer->below->pMethods->xClose(layer->below) : SQLITE_OK;
    *layer = (struct layer){0};
    return result;
}

static int layer_read(sqlite3_file *base, void *out, int size, sqlite3_int64 at)
{
    struct layer *layer = (struct layer *)base;
    uint64_t from = (uint64_t)at, end = from + (uint64_t)size,
             stop = end < layer->size ? end : layer->size;

    memset(out, 0, (size_t)size);
    if (layer->below && from < stop) {
        int result = layer->below->pMethods->xRead(layer->below, out, (int)(stop - from), at);
        if (result != SQLITE_OK && result != SQLITE_IOERR_SHORT_READ) return result;
    }

    for (size_t i = 0; i < layer->patch_count; i++) {
        const struct patch *patch = &layer->patches[i];
        uint64_t patch_end = patch->at + patch->bytes->size;
        uint64_t low = patch->at > from ? patch->at : from,
                 high = patch_end < stop ? patch_end : stop;
        if (low < high)
            memcpy((uint8_t *)out + (low - from), patch->bytes->data + (low - patch->at),
                   high - low);
    }
    return end > layer->size ? SQLITE_IOERR_SHORT_READ : SQLITE_OK;
}

static int layer_write(sqlite3_file *base, const void *bytes, int size, sqlite3_int64 at)
{
    struct layer *layer = (struct layer *)base;
    uint64_t end = (uint64_t)at + (uint64_t)size;
    layer->patches = memory_grow(layer->patches, layer->patch_count, &layer->patch_capacity,
                                 sizeof *layer->patches);
    layer->patches[layer->patch_count++] =
        (struct patch){(uint64_t)at, blob_new(bytes, (size_t)size)};
    if (end > layer->size) layer->size = end;
    return SQLITE_OK;
}

static int layer_truncate(sqlite3_file *base, sqlite3_int64 size)
{
    struct layer *layer = (struct layer *)base;
    if ((uint64_t)size < layer->size) layer->size = (uint64_t)size;
    return SQLITE_OK;
}

static int layer_sync(sqlite3_file *base, int flags)
{
    (void)base, (void)flags;
    return SQLITE_OK;
}

static int layer_size(sqlite3_file *base, sqlite3_int64 *size)
{
    *size = (sqlite3_int64)((struct layer *)base)->size;
    return SQLITE_OK;
}

static int layer_lock(sqlite3_file *base, int level)
{
    struct layer *layer = (struct layer *)base;
    if (!layer->locks || !layer->below) return SQLITE_OK;
    return layer->below->pMethods->xLock(layer->below, level);
}

static int layer_unlock(sqlite3_file *base, int level)
{
    struct layer *layer = (struct layer *)base;
    if (!layer->locks || !layer->below) return SQLITE_OK;
    return layer->below->pMethods->xUnlock(layer->below, level);
}

static int layer_check_reserved(sqlite3_file *base, int *result)
{
    (void)base;
    *result = 0;
    return SQLITE_OK;
}

static int layer_control(sqlite3_file *base, int operation, void *argument)
{
    (void)base, (void)operation, (void)argument;
    return SQLITE_NOTFOUND;
}

static int layer_sector_size(sqlite3_file *base)
{
    struct layer *layer = (struct layer *)base;
    return layer->below ? layer->below->pMethods->xSectorSize(layer->below) : SECTOR;
}

static int layer_characteristics(sqlite3_file *base)
{
    struct layer *layer = (struct layer *)base;
    return layer->below ? layer->below->pMethods->xDeviceCharacteristics(layer->below) : 0;
}

static const sqlite3_io_methods methods = {
    .iVersion = 1,
    .xClose = layer_close,
    .xRead = layer_read,
    .xWrite = layer_write,
    .xTruncate = layer_truncate,
    .xSync = layer_sync,
    .xFileSize = layer_size,
    .xLock = layer_lock,
    .xUnlock = layer_unlock,
    .xCheckReservedLock = layer_check_reserved,
    .xFileControl = layer_control,
    .xSectorSize = layer_sector_size,
    .xDeviceCharacteristics = layer_characteristics,
};

/* ---- the file system's calls ---- */

static sqlite3_vfs *below(sqlite3_vfs *vfs)
{
    return vfs->pAppData;
}

void store_overlay_hide_wal(bool hide)
{
    hides_wal = hide;
}

static bool is_lock(const char *name)
{
    size_t size = strlen(name), tail = sizeof LOCK_NAME - 1;
    return size >= tail && strcmp(name + size - tail, LOCK_NAME) == 0;
}

/* Write access is always granted. stat finds the file, because the VFS below calls an empty one
 * missing. */
static int overlay_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *base, int flags,
                        int *out_flags)
{
    struct layer *layer = (struct layer *)base;
    struct stat found;
    int result = SQLITE_OK, ignored;
    base->pMethods = NULL;
    if (!name) return SQLITE_CANTOPEN; /* temporary files: SQLite then keeps them in memory */

    *layer = (struct layer){.locks = is_lock(name)};
    bool hidden = hides_wal && (flags & SQLITE_OPEN_WAL);
    bool exists = !hidden && stat(name, &found) == 0;
    if (!exists && !(flags & SQLITE_OPEN_CREATE)) return SQLITE_CANTOPEN;

    if (exists) {
        sqlite3_file *file = (sqlite3_file *)(layer + 1);
        sqlite3_int64 size = 0;

        /* Opened as a plain file, whatever its type; except the lock, because only a database file
         * can be locked. */
        int how = layer->locks ? SQLITE_OPEN_READWRITE | SQLITE_OPEN_MAIN_DB
                               : SQLITE_OPEN_READONLY | SQLITE_OPEN_SUPER_JOURNAL;
        memset(file, 0, (size_t)below(vfs)->szOsFile);
        result = below(vfs)->xOpen(below(vfs), name, file, how, &ignored);
        if (result == SQLITE_OK) result = file->pMethods->xFileSize(file, &size);
        if (result != SQLITE_OK) {
            if (file->pMethods) file->pMethods->xClose(file);
            return result;
        }

        layer->below = file;
        layer->size = (uint64_t)size;
    }

    base->pMethods = &methods;
    if (out_flags) *out_flags = flags;
    return SQLITE_OK;
}

static int overlay_delete(sqlite3_vfs *vfs, const char *name, int sync_folder)
{
    (void)vfs, (void)name, (void)sync_folder;
    return SQLITE_OK;
}

static int overlay_access(sqlite3_vfs *vfs, const char *name, int flags, int *result)
{
    size_t size = strlen(name);
    *result = 0;
    if (hides_wal && size > 4 && strcmp(name + size - 4, "-wal") == 0) return SQLITE_OK;
    return below(vfs)->xAccess(below(vfs), name, flags, result);
}

sqlite3_vfs *store_overlay(void)
{
    static sqlite3_vfs vfs;
    if (vfs.zName) return &vfs;
    sqlite3_vfs *usual = sqlite3_vfs_find(NULL);
    vfs = *usual; /* methods that are not about files, such as the clock, stay */
    vfs.iVersion = 1;
    vfs.szOsFile += (int)sizeof(struct layer);
    vfs.pNext = NULL;
    vfs.zName = "moonclave-overlay";
    vfs.pAppData = usual;
    vfs.xOpen = overlay_open;
    vfs.xDelete = overlay_delete;
    vfs.xAccess = overlay_access;
    int result = sqlite3_vfs_register(&vfs, 0);
    assert(result == SQLITE_OK);
    return &vfs;
}

/* ---- the overlay of one open file ---- */

static int file_overlay_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *base, int flags,
                             int *out_flags)
{
    (void)name;
    sqlite3_file *file =
        flags & SQLITE_OPEN_MAIN_DB ? ((struct store_file_overlay *)vfs)->file : NULL;
    sqlite3_int64 size = 0;
    const int result = file != NULL ? file->pMethods->xFileSize(file, &size) : SQLITE_OK;
    *(struct layer *)base = (struct layer){
        .base.pMethods = &methods, .below = file, .borrows = true, .size = (uint64_t)size};
    if (out_flags) *out_flags = flags;
    return result;
}

static int file_overlay_access(sqlite3_vfs *vfs, const char *name, int flags, int *result)
{
    (void)vfs, (void)name, (void)flags;
    *result = 0;
    return SQLITE_OK;
}

void store_file_overlay_init(struct store_file_overlay *overlay, sqlite3_file *file)
{
    *overlay = (struct store_file_overlay){*store_vfs(NULL), file};
    overlay->base.szOsFile = sizeof(struct layer);
    overlay->base.xOpen = file_overlay_open;
    overlay->base.xDelete = overlay_delete;
    overlay->base.xAccess = file_overlay_access;
}
