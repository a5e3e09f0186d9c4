/*
 * See vfs_lossy.h. A file's durable content is replayed from its changes, sector by sector. Files
 * have no shared memory (version 1 of the methods), so a WAL works with an exclusive lock only,
 * which is how the store uses it.
 */
#include "tools/sim/disk/vfs_lossy.h"

#include "base/memory.h"
#include "base/random.h"

#include <assert.h>
#include <sqlite3.h>
#include <string.h>

#define SECTOR 512

/* A write (or, with truncate, a new size) since the last sync. Its bytes are in the file's
 * `unsynced`. */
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
    vfs_lossy_diverter *diverter;
    void *diverter_context;
    uint64_t epoch; /* handles of earlier epochs are dead */
    bool crashed;
};

/* ---- faults and crashes ---- */

void vfs_lossy_fail(struct vfs_lossy *disk, enum vfs_lossy_fault fault, uint64_t nth)
{
    disk->fault = fault;
    disk->fault_at =
        nth ? nth + (fault == VFS_LOSSY_READ_ERROR ? disk->counts.reads : disk->counts.calls) : 0;
}

void vfs_lossy_divert(struct vfs_lossy *disk, vfs_lossy_diverter *diverter, void *context)
{
    disk->diverter = diverter;
    disk->diverter_context = context;
}

void vfs_lossy_quota(struct vfs_lossy *disk, uint64_t bytes)
{
    disk->quota = bytes;
}

static void free_file(struct lossy_file *file)
{
    assert(file->handles == 0);
    buffer_deinit(&file->content);
    buffer_deinit(&file->durable);
    buffer_deinit(&file->unsynced);
    memory_free(file->changes);
    memory_free(file->name);
    memory_free(file);
}

static void drop_unlinked(struct vfs_lossy *disk)
{
    size_t kept = 0;
    for (size_t i = 0; i < disk->file_count; i++) {
        struct lossy_file *file = disk->files[i];
        if (file->linked || file->linked_durably || file->handles) {
            disk->files[kept++] = file;
        } else {
            free_file(file);
        }
    }
    disk->file_count = kept;
}

/* If a name exists again, its old file stays away. */
static void lose_names(struct vfs_lossy *disk, enum vfs_lossy_loss loss)
{
    for (size_t i = disk->file_count; i-- > 0;) {
        struct lossy_file *file = disk->files[i];
        bool changed = file->linked != file->linked_durably;
        if (changed && (loss == VFS_LOSSY_LOSE_ALL || random_below(&disk->random, 2)))
            file->linked = file->linked_durably;
        for (size_t j = i + 1; j < disk->file_count && file->linked; j++) {
            if (disk->files[j]->linked && strcmp(disk->files[j]->name, file->name) == 0)
                file->linked = false;
        }
        file->linked_durably = file->linked;
    }
    drop_unlinked(disk);
}

static void cut(struct buffer *content, uint64_t size)
{
    if (size < content->size) content->size = (size_t)size;
}

/* A gap after the end reads as zeros. */
static void put_bytes(struct buffer *content, uint64_t at, const uint8_t *bytes, size_t size)
{
    size_t end = (size_t)at + size;
    if (end > content->size) {
        buffer_reserve(content, end - content->size);
        memset(content->data + content->size, 0, end - content->size);
        content->size = end;
    }
    if (size) memcpy(content->data + at, bytes, size);
}

/* Each sector that a change touches is written or not, at random. */
static void replay_some(struct vfs_lossy *disk, struct lossy_file *file)
{
    for (size_t i = 0; i < file->change_count; i++) {
        const struct lossy_change *change = &file->changes[i];
        if (change->truncate && random_below(&disk->random, 2)) cut(&file->durable, change->at);
        for (size_t done = 0; done < change->size;) {
            uint64_t at = change->at + done;
            size_t size = SECTOR - (size_t)(at % SECTOR);
            if (size > change->size - done) size = change->size - done;
            if (random_below(&disk->random, 2))
                put_bytes(&file->durable, at, file->unsynced.data + change->bytes_at + done, size);
            done += size;
        }
    }
}

static void forget_changes(struct lossy_file *file)
{
    file->change_count = 0;
    buffer_clear(&file->unsynced);
}

static void copy_content(struct buffer *to, const struct buffer *from)
{
    buffer_clear(to);
    buffer_append_slice(to, buffer_slice(from));
}

void vfs_lossy_power_cut(struct vfs_lossy *disk, enum vfs_lossy_loss loss)
{
    lose_names(disk, loss);
    for (size_t i = 0; i < disk->file_count; i++) {
        struct lossy_file *file = disk->files[i];
        if (loss == VFS_LOSSY_LOSE_SOME) replay_some(disk, file);
        forget_changes(file);
        copy_content(&file->content, &file->durable);
    }
    vfs_lossy_kill(disk);
}

void vfs_lossy_kill(struct vfs_lossy *disk)
{
    disk->epoch++;
    disk->crashed = false;
    disk->fault_at = 0;
    for (size_t i = 0; i < disk->file_count; i++) {
        disk->files[i]->lock = SQLITE_LOCK_NONE;
        disk->files[i]->locker = NULL;
    }
}

/* Counts a call that changes something. Returns true if it must fail. Only a write can find the
 * disk full. */
static bool lossy_call(struct vfs_lossy *disk, bool write)
{
    disk->counts.calls++;
    if (disk->fault == VFS_LOSSY_READ_ERROR || disk->counts.calls != disk->fault_at) return false;
    if (disk->fault == VFS_LOSSY_FULL && !write) return false;
    if (disk->fault == VFS_LOSSY_CRASH) disk->crashed = true;
    return true;
}

/* Draws how many bytes of an interrupted write are done. A sector is written as a whole or not at
 * all. */
static size_t lossy_cut(struct vfs_lossy *disk, uint64_t at, size_t size)
{
    uint64_t end = at + random_below(&disk->random, (uint64_t)size);
    uint64_t edge = end - end % SECTOR;
    return edge > at ? (size_t)(edge - at) : 0;
}

/* ---- names ---- */

static struct lossy_file *lossy_find(const struct vfs_lossy *disk, const char *name)
{
    for (size_t i = 0; i < disk->file_count; i++) {
        if (disk->files[i]->linked && strcmp(disk->files[i]->name, name) == 0)
            return disk->files[i];
    }
    return NULL;
}

static struct lossy_file *lossy_make(struct vfs_lossy *disk, const char *name)
{
    disk->files = memory_grow(disk->files, disk->file_count, &disk->file_capacity,
                              sizeof(struct lossy_file *));
    struct lossy_file *file = memory_zero(1, sizeof *file);
    file->name = memory_copy_text(name);
    file->linked = true;
    disk->files[disk->file_count++] = file;
    return file;
}

static void lossy_sync_names(struct vfs_lossy *disk)
{
    for (size_t i = 0; i < disk->file_count; i++)
        disk->files[i]->linked_durably = disk->files[i]->linked;
    drop_unlinked(disk);
}

/* ---- content ---- */

static void note(struct lossy_file *file, struct lossy_change change, const void *bytes)
{
    file->changes = memory_grow(file->changes, file->change_count, &file->change_capacity,
                                sizeof *file->changes);
    change.bytes_at = file->unsynced.size;
    buffer_append(&file->unsynced, bytes, change.size);
    file->changes[file->change_count++] = change;
}

static void lossy_sync(struct lossy_file *file)
{
    for (size_t i = 0; i < file->change_count; i++) {
        const struct lossy_change *change = &file->changes[i];
        if (change->truncate) {
            cut(&file->durable, change->at);
        } else {
            put_bytes(&file->durable, change->at, file->unsynced.data + change->bytes_at,
                      change->size);
        }
    }
    forget_changes(file);
}

uint64_t vfs_lossy_size(const struct vfs_lossy *disk)
{
    uint64_t size = 0;
    for (size_t i = 0; i < disk->file_count; i++)
        size += disk->files[i]->linked ? disk->files[i]->content.size : 0;
    return size;
}

/* ---- files, for specs ---- */

const char *vfs_lossy_file_name(const struct vfs_lossy *disk, size_t number)
{
    for (size_t i = 0; i < disk->file_count; i++) {
        if (disk->files[i]->linked && number-- == 0) return disk->files[i]->name;
    }
    return NULL;
}

bool vfs_lossy_file_read(const struct vfs_lossy *disk, const char *name, struct slice *content)
{
    struct lossy_file *file = lossy_find(disk, name);
    if (file) *content = buffer_slice(&file->content);
    return file != NULL;
}

void vfs_lossy_file_write(struct vfs_lossy *disk, const char *name, struct slice content)
{
    struct lossy_file *file = lossy_find(disk, name);
    if (!file) file = lossy_make(disk, name);
    file->linked_durably = true;
    forget_changes(file);
    buffer_clear(&file->content);
    buffer_append_slice(&file->content, content);
    copy_content(&file->durable, &file->content);
}

/* Replaces bytes in `data`, the part of a file from `from` on, with those of `bytes`, which belong
 * at `at`. */
static void overlay(uint8_t *data, uint64_t from, uint64_t size, uint64_t at, struct slice bytes)
{
    uint64_t first = at > from ? at : from;
    uint64_t end = at + bytes.size < from + size ? at + bytes.size : from + size;
    if (first < end)
        memcpy(data + (first - from), bytes.data + (first - at), (size_t)(end - first));
}

void vfs_lossy_damage(struct vfs_lossy *disk, const char *name, uint64_t at, struct slice bytes)
{
    struct lossy_file *file = lossy_find(disk, name);
    if (!file) return;
    overlay(file->content.data, 0, file->content.size, at, bytes);
    overlay(file->durable.data, 0, file->durable.size, at, bytes);
    for (size_t i = 0; i < file->change_count; i++) {
        const struct lossy_change *change = &file->changes[i];
        uint8_t *data = file->unsynced.data;
        if (!change->truncate)
            overlay(data + change->bytes_at, change->at, change->size, at, bytes);
    }
}

bool vfs_lossy_file_remove(struct vfs_lossy *disk, const char *name)
{
    struct lossy_file *file = lossy_find(disk, name);
    if (!file) return false;
    file->linked = file->linked_durably = false;
    drop_unlinked(disk);
    return true;
}

bool vfs_lossy_rename(struct vfs_lossy *disk, const char *from, const char *to)
{
    struct lossy_file *file = lossy_find(disk, from), *replaced = lossy_find(disk, to);
    if (!file || disk->crashed || lossy_call(disk, false)) return false;
    if (replaced) replaced->linked = false;
    memory_free(file->name);
    file->name = memory_copy_text(to);
    lossy_sync_names(disk);
    return true;
}

bool vfs_lossy_crashed(const struct vfs_lossy *disk)
{
    return disk->crashed;
}

void vfs_lossy_free(struct vfs_lossy *disk)
{
    if (!disk) return;
    sqlite3_vfs_unregister(&disk->vfs);
    for (size_t i = 0; i < disk->file_count; i++)
        free_file(disk->files[i]);
    memory_free(disk->files);
    memory_free(disk->name);
    memory_free(disk);
}

/* ---- the functions that SQLite calls ---- */

/* An open file, as SQLite sees it. */
struct handle {
    sqlite3_file base;
    struct vfs_lossy *disk;
    struct lossy_file *file;
    uint64_t epoch;
    bool syncs_names; /* the next sync covers the folder */
};

static int file_unlock(sqlite3_file *base, int level)
{
    struct handle *handle = (struct handle *)base;
    if (handle->file->locker != handle || level >= handle->file->lock) return SQLITE_OK;
    handle->file->lock = level;
    if (level == SQLITE_LOCK_NONE) handle->file->locker = NULL;
    return SQLITE_OK;
}

static int file_close(sqlite3_file *base)
{
    struct handle *handle = (struct handle *)base;
    file_unlock(base, SQLITE_LOCK_NONE);
    assert(handle->file->handles > 0);
    handle->file->handles--;
    return SQLITE_OK;
}

static bool dead(const struct handle *handle)
{
    return handle->disk->crashed || handle->epoch != handle->disk->epoch;
}

static int file_read(sqlite3_file *base, void *out, int size, sqlite3_int64 at)
{
    struct handle *handle = (struct handle *)base;
    struct vfs_lossy *disk = handle->disk;
    if (dead(handle)) return SQLITE_IOERR_READ;
    if (++disk->counts.reads == disk->fault_at && disk->fault == VFS_LOSSY_READ_ERROR)
        return SQLITE_IOERR_READ;
    const struct buffer *content = &handle->file->content;
    size_t wanted = (size_t)size, from = (size_t)at;
    size_t there = from < content->size ? content->size - from : 0;
    if (there > wanted) there = wanted;
    if (there) memcpy(out, content->data + from, there);
    if (there == wanted) return SQLITE_OK;
    memset((char *)out + there, 0, wanted - there);
    return SQLITE_IOERR_SHORT_READ;
}

static bool beyond_quota(const struct handle *handle, uint64_t end)
{
    const struct vfs_lossy *disk = handle->disk;
    uint64_t size = handle->file->content.size;
    return disk->quota && end > size && vfs_lossy_size(disk) + (end - size) > disk->quota;
}

static void write_at(struct lossy_file *file, uint64_t at, const void *bytes, size_t size)
{
    put_bytes(&file->content, at, bytes, size);
    note(file, (struct lossy_change){.at = at, .size = size}, bytes);
}

/* A write that crashes is among those that the crash may keep. A write that fails may have been
 * done in part, or (except on a full disk) as a whole. */
static int file_write(sqlite3_file *base, const void *bytes, int size, sqlite3_int64 at)
{
    struct handle *handle = (struct handle *)base;
    struct vfs_lossy *disk = handle->disk;
    if (dead(handle)) return SQLITE_IOERR_WRITE;
    bool fails = lossy_call(disk, true);
    bool full = (fails && disk->fault == VFS_LOSSY_FULL) ||
                beyond_quota(handle, (uint64_t)at + (uint64_t)size);
    bool whole = !full && (!fails || disk->crashed || random_below(&disk->random, 2));
    size_t done = whole ? (size_t)size : lossy_cut(disk, (uint64_t)at, (size_t)size);
    uint64_t place = (uint64_t)at;
    if (disk->diverter && whole)
        place = disk->diverter(disk->diverter_context, handle->file->name, place, done);
    if (place != (uint64_t)at) write_at(handle->file, (uint64_t)at + done, bytes, 0);
    if (place != VFS_LOSSY_NOWHERE) write_at(handle->file, place, bytes, done);
    if (full) return SQLITE_FULL;
    return fails ? SQLITE_IOERR_WRITE : SQLITE_OK;
}

static int file_truncate(sqlite3_file *base, sqlite3_int64 size)
{
    struct handle *handle = (struct handle *)base;
    if (dead(handle)) return SQLITE_IOERR_TRUNCATE;
    bool fails = lossy_call(handle->disk, false);
    if (fails && !handle->disk->crashed) return SQLITE_IOERR_TRUNCATE;
    cut(&handle->file->content, (uint64_t)size);
    note(handle->file, (struct lossy_change){.truncate = true, .at = (uint64_t)size}, NULL);
    return fails ? SQLITE_IOERR_TRUNCATE : SQLITE_OK;
}

static int file_sync(sqlite3_file *base, int flags)
{
    struct handle *handle = (struct handle *)base;
    struct vfs_lossy *disk = handle->disk;
    (void)flags;
    if (dead(handle)) return SQLITE_IOERR_FSYNC;

    if (lossy_call(disk, false)) {
        if (disk->crashed) return SQLITE_IOERR_FSYNC;
        /* The page cache considers the data clean after a failed sync, so no later sync writes
         * it. */
        replay_some(disk, handle->file);
        forget_changes(handle->file);
        return SQLITE_IOERR_FSYNC;
    }

    disk->counts.syncs++;
    lossy_sync(handle->file);
    if (handle->syncs_names) lossy_sync_names(disk);
    handle->syncs_names = false;
    return SQLITE_OK;
}

static int file_size(sqlite3_file *base, sqlite3_int64 *size)
{
    struct handle *handle = (struct handle *)base;
    if (dead(handle)) return SQLITE_IOERR_FSTAT;
    *size = (sqlite3_int64)handle->file->content.size;
    return SQLITE_OK;
}

/* One handle may hold any lock, and a second one none: stricter than SQLite needs, and
 * sufficient. */
static int file_lock(sqlite3_file *base, int level)
{
    struct handle *handle = (struct handle *)base;
    if (dead(handle)) return SQLITE_IOERR_LOCK;
    if (handle->file->locker && handle->file->locker != handle) return SQLITE_BUSY;
    if (level <= handle->file->lock) return SQLITE_OK;
    handle->file->locker = handle;
    handle->file->lock = level;
    return SQLITE_OK;
}

static int file_check_reserved(sqlite3_file *base, int *result)
{
    struct handle *handle = (struct handle *)base;
    *result = handle->file->lock >= SQLITE_LOCK_RESERVED;
    return SQLITE_OK;
}

static int file_control(sqlite3_file *base, int operation, void *argument)
{
    (void)base;
    (void)operation;
    (void)argument;
    return SQLITE_NOTFOUND;
}

static int file_sector_size(sqlite3_file *base)
{
    (void)base;
    return SECTOR;
}

static int file_characteristics(sqlite3_file *base)
{
    (void)base;
    return SQLITE_IOCAP_POWERSAFE_OVERWRITE;
}

static const sqlite3_io_methods methods = {
    .iVersion = 1,
    .xClose = file_close,
    .xRead = file_read,
    .xWrite = file_write,
    .xTruncate = file_truncate,
    .xSync = file_sync,
    .xFileSize = file_size,
    .xLock = file_lock,
    .xUnlock = file_unlock,
    .xCheckReservedLock = file_check_reserved,
    .xFileControl = file_control,
    .xSectorSize = file_sector_size,
    .xDeviceCharacteristics = file_characteristics,
};

static int vfs_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *base, int flags,
                    int *out_flags)
{
    struct vfs_lossy *disk = vfs->pAppData;
    struct handle *handle = (struct handle *)base;
    base->pMethods = NULL;
    /* temporary files have no name, and stay in memory */
    if (disk->crashed || !name) return SQLITE_CANTOPEN;

    struct lossy_file *file = lossy_find(disk, name);
    if (!file) {
        if (!(flags & SQLITE_OPEN_CREATE)) return SQLITE_CANTOPEN;
        if (lossy_call(disk, false)) return SQLITE_CANTOPEN;
        file = lossy_make(disk, name);
    }

    int covers = SQLITE_OPEN_MAIN_JOURNAL | SQLITE_OPEN_SUPER_JOURNAL | SQLITE_OPEN_WAL;
    file->handles++;
    *handle = (struct handle){
        .base = {&methods},
        .disk = disk,
        .file = file,
        .epoch = disk->epoch,
        .syncs_names = (flags & SQLITE_OPEN_CREATE) && (flags & covers),
    };
    if (out_flags) *out_flags = flags;
    return SQLITE_OK;
}

static int vfs_delete(sqlite3_vfs *vfs, const char *name, int sync_folder)
{
    struct vfs_lossy *disk = vfs->pAppData;
    if (disk->crashed) return SQLITE_IOERR_DELETE;
    struct lossy_file *file = lossy_find(disk, name);
    if (!file) return SQLITE_IOERR_DELETE_NOENT;
    bool fails = lossy_call(disk, false);
    if (fails && !disk->crashed) return SQLITE_IOERR_DELETE;
    file->linked = false;
    if (fails) return SQLITE_IOERR_DELETE;
    if (sync_folder) lossy_sync_names(disk);
    return SQLITE_OK;
}

static int vfs_access(sqlite3_vfs *vfs, const char *name, int flags, int *result)
{
    struct vfs_lossy *disk = vfs->pAppData;
    (void)flags;
    if (disk->crashed) return SQLITE_IOERR_ACCESS;
    *result = lossy_find(disk, name) != NULL;
    return SQLITE_OK;
}

static int vfs_full_pathname(sqlite3_vfs *vfs, const char *name, int capacity, char *out)
{
    (void)vfs;
    size_t size = strlen(name) + 1;
    if (size > (size_t)capacity) return SQLITE_CANTOPEN;
    memcpy(out, name, size);
    return SQLITE_OK;
}

static int vfs_randomness(sqlite3_vfs *vfs, int size, char *out)
{
    struct vfs_lossy *disk = vfs->pAppData;
    for (int i = 0; i < size; i++)
        out[i] = (char)random_below(&disk->random, 256);
    return size;
}

static int vfs_sleep(sqlite3_vfs *vfs, int microseconds)
{
    (void)vfs;
    return microseconds;
}

static int vfs_current_time(sqlite3_vfs *vfs, double *days)
{
    (void)vfs;
    *days = 2440587.5; /* the epoch as a Julian day; nothing depends on it */
    return SQLITE_OK;
}

struct vfs_lossy *vfs_lossy_new(const char *name, uint64_t seed)
{
    struct vfs_lossy *disk = memory_zero(1, sizeof *disk);
    disk->name = memory_copy_text(name);
    random_init(&disk->random, seed);

    disk->vfs = (sqlite3_vfs){
        .iVersion = 1,
        .pAppData = disk,
        .szOsFile = sizeof(struct handle),
        .mxPathname = 512,
        .zName = disk->name,
        .xOpen = vfs_open,
        .xDelete = vfs_delete,
        .xAccess = vfs_access,
        .xFullPathname = vfs_full_pathname,
        .xRandomness = vfs_randomness,
        .xSleep = vfs_sleep,
        .xCurrentTime = vfs_current_time,
    };

    int result = sqlite3_vfs_register(&disk->vfs, 0);
    assert(result == SQLITE_OK);
    return disk;
}

/* After a call for zero bytes, SQLite asks the default VFS for a new seed. */
void vfs_lossy_seed_sqlite(struct vfs_lossy *disk)
{
    char first;
    sqlite3_vfs *usual = sqlite3_vfs_find(NULL);
    sqlite3_randomness(0, NULL);
    if (!disk) return;
    sqlite3_vfs_register(&disk->vfs, 1);
    sqlite3_randomness(1, &first);
    sqlite3_vfs_register(usual, 1);
}

struct vfs_lossy_counts vfs_lossy_counts(const struct vfs_lossy *disk)
{
    return disk->counts;
}
