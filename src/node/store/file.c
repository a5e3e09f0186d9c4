/*
 * The store's files: file.h. Everything goes through the VFS's methods, except folders, which
 * SQLite does not know.
 */
#include "node/store/file.h"

#include "base/buffer.h"
#include "base/memory.h"
#include "node/store/store.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#ifdef __linux__
#include <linux/fs.h>
#include <linux/magic.h>
#include <sys/ioctl.h>
#include <sys/vfs.h>
#endif

/* ---- helpers ---- */

static char *resolve(sqlite3_vfs *vfs, const char *folder)
{
    size_t capacity = (size_t)vfs->mxPathname + 1;
    char *path = memory_zero(capacity, 1);
    int result = vfs->xFullPathname(vfs, folder, (int)capacity, path);
    if ((result & 0xff) == SQLITE_OK) return path; /* also accepts SQLITE_OK_SYMLINK */
    memory_free(path);
    return NULL;
}

const char *store_name_in(const char *folder, const char *file)
{
    struct buffer name = {0}, journal = {0}, wal = {0};
    buffer_append_format(&name, "%s/%s%c", folder, file, 0);
    buffer_append_format(&journal, "%s/%s-journal%c", folder, file, 0);
    buffer_append_format(&wal, "%s/%s-wal%c", folder, file, 0);
    const char *made =
        sqlite3_create_filename((char *)name.data, (char *)journal.data, (char *)wal.data, 0, NULL);
    if (!made) memory_fail(name.size + journal.size + wal.size);
    buffer_deinit(&name);
    buffer_deinit(&journal);
    buffer_deinit(&wal);
    return made;
}

bool store_sync_parent(const char *path)
{
    char *copy = memory_copy_text(path);
    int above = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool synced = above < 0 ? errno == EACCES : fsync(above) == 0 || errno == EINVAL;
    int reason = errno;
    if (above >= 0) close(above);
    memory_free(copy);
    errno = reason;
    return synced;
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *position)
{
    (void)status, (void)type;
    return position->level > 0 ? remove(path) : 0;
}

bool store_empty_folder(const char *path)
{
    return nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) == 0 || errno == ENOENT;
}

/* Makes a folder, durably: its name is stored in its parent, which is synced. */
static enum error_code make_one(const char *folder, struct error *error)
{
    if (mkdir(folder, 0777) != 0) {
        if (errno == EEXIST || errno == EISDIR) return ERROR_OK;
        enum error_code code = errno == ENOSPC || errno == EDQUOT ? ERROR_DISK_FULL : ERROR_IO;
        return error_set(error, code, "%s: this folder cannot be created: %s", folder,
                         strerror(errno));
    }
    if (store_sync_parent(folder)) return ERROR_OK;
    return error_set(error, ERROR_IO, "%s: its parent folder cannot be synced: %s", folder,
                     strerror(errno));
}

static enum error_code failure(const struct store_file *file, const char *doing, int result,
                               struct error *error)
{
    enum error_code code = store_error_of(result);
    if (!code) return ERROR_OK;
    return error_set(error, code, "%s: %s: %s (SQLite's code %d)", file->name, doing,
                     sqlite3_errstr(result), result);
}

/* ---- names and folders ---- */

enum error_code store_names_init(struct store_names *names, sqlite3_vfs *vfs, const char *folder,
                                 struct error *error)
{
    *names = (struct store_names){0};
    names->folder = resolve(vfs, folder);
    if (!names->folder && access(folder, F_OK) != 0 && errno == ENOTDIR)
        return error_set(error, ERROR_USAGE, "%s: a part of this path is a file, not a folder",
                         folder);
    if (!names->folder)
        return error_set(error, ERROR_IO, "%s: this path cannot be resolved", folder);

    names->database = store_name_in(names->folder, "moonclave.db");
    names->lock = store_name_in(names->folder, "lock");
    names->watermark = store_name_in(names->folder, "acknowledged");
    names->wal = sqlite3_filename_wal(names->database);
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++) {
        char name[] = "snapshot-0";
        name[sizeof name - 2] = (char)('0' + i);
        names->snapshots[i] = store_name_in(names->folder, name);
    }
    return ERROR_OK;
}

const char *store_text_without(const char *text, const char *name)
{
    size_t size = strlen(name);
    return strncmp(text, name, size) == 0 && strncmp(text + size, ": ", 2) == 0 ? text + size + 2
                                                                                : text;
}

struct store_file_number store_file_number(const char *name)
{
    struct stat found;
    if (stat(name, &found) != 0) return (struct store_file_number){0};
    return (struct store_file_number){(uint64_t)found.st_dev, (uint64_t)found.st_ino};
}

bool store_is_exposed(const char *folder)
{
    struct stat outer, inner;
    const char *database = store_name_in(folder, "moonclave.db");
    bool found = stat(folder, &outer) == 0 && stat(database, &inner) == 0;
    sqlite3_free_filename((char *)(uintptr_t)database);
    mode_t strangers = found && (outer.st_mode & S_ISGID) != 0 ? S_IRWXO : S_IRWXG | S_IRWXO;
    return found && (outer.st_mode & strangers & (S_IXGRP | S_IXOTH)) != 0 &&
           (inner.st_mode & strangers & (S_IRGRP | S_IROTH)) != 0;
}

/* The numbers are those of statfs(2). */
const char *store_why_volatile(const char *folder)
{
#ifdef __linux__
    struct statfs found;
    if (statfs(folder, &found) != 0) return NULL;
    switch ((uint32_t)found.f_type) {
    case 0x01021994: return "tmpfs, which loses it at a reboot";
    case 0x858458f6: return "ramfs, which loses it at a reboot";
    case 0x794c7630: return "an overlay, which loses it when the container is replaced";
    default: break;
    }
#endif
    (void)folder;
    return NULL;
}

bool store_overwrite_in_place(int descriptor)
{
#ifdef __linux__
    struct statfs found;
    int flags = 0;
    if (fstatfs(descriptor, &found) != 0 || (uint32_t)found.f_type != BTRFS_SUPER_MAGIC)
        return true;
    if (ioctl(descriptor, FS_IOC_GETFLAGS, &flags) != 0) return false;
    if (flags & FS_NOCOW_FL) return true;

    /* For a file that has contents, btrfs reports success without setting the flag. */
    flags |= FS_NOCOW_FL;
    return ioctl(descriptor, FS_IOC_SETFLAGS, &flags) == 0 &&
           ioctl(descriptor, FS_IOC_GETFLAGS, &flags) == 0 && (flags & FS_NOCOW_FL);
#else
    (void)descriptor;
    return true;
#endif
}

void store_names_deinit(struct store_names *names)
{
    memory_free(names->folder);
    sqlite3_free_filename((char *)(uintptr_t)names->database);
    sqlite3_free_filename((char *)(uintptr_t)names->lock);
    sqlite3_free_filename((char *)(uintptr_t)names->watermark);
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++)
        sqlite3_free_filename((char *)(uintptr_t)names->snapshots[i]);
    *names = (struct store_names){0};
}

enum error_code store_folder_make(const char *folder, struct error *error)
{
    char *copy = memory_copy_text(folder);
    enum error_code code = make_one(dirname(copy), error);
    if (!code) code = make_one(folder, error);
    memory_free(copy);
    if (code) return code;

    int descriptor = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (descriptor >= 0) {
        (void)store_overwrite_in_place(descriptor); /* The node warns if this has failed. */
        close(descriptor);
    }
    return ERROR_OK;
}

/* SQLite only says that it cannot open or lock a file. A missing file is not an error here. */
enum error_code store_names_check(const struct store_names *names, struct error *error)
{
    const char *const files[] = {names->lock, names->database, names->wal, names->watermark};
    struct stat found;
    if (stat(names->folder, &found) == 0 && !S_ISDIR(found.st_mode))
        return error_set(error, ERROR_USAGE, "%s: this is a file, not a data folder",
                         names->folder);
    int reason =
        faccessat(AT_FDCWD, names->folder, R_OK | W_OK | X_OK, AT_EACCESS) == 0 ? 0 : errno;
    const char *which = names->folder;
    for (size_t i = 0; i < sizeof files / sizeof *files && (reason == 0 || reason == ENOENT); i++)
        reason = faccessat(AT_FDCWD, which = files[i], R_OK | W_OK, AT_EACCESS) == 0 ? 0 : errno;
    if (reason != EACCES && reason != EPERM && reason != EROFS) return ERROR_OK;
    return error_set(
        error, ERROR_IO, "%s: no permission to read and write: %s%s", which, strerror(reason),
        reason == EROFS ? "" : ": it belongs to the user that runs the node: run as that user");
}

/* ---- files ---- */

enum error_code store_file_open(struct store_file *file, sqlite3_vfs *vfs, const char *name,
                                int flags, struct error *error)
{
    *file = (struct store_file){memory_zero(1, (size_t)vfs->szOsFile), name};
    int result = vfs->xOpen(vfs, name, file->handle, flags, NULL);
    if (result == SQLITE_OK) return ERROR_OK;
    enum error_code code = failure(file, "cannot be opened", result, error);
    store_file_close(file);
    return code;
}

void store_file_close(struct store_file *file)
{
    if (!file->handle) return;
    if (file->handle->pMethods) file->handle->pMethods->xClose(file->handle);
    memory_free(file->handle);
    *file = (struct store_file){0};
}

enum error_code store_file_size(struct store_file *file, uint64_t *size, struct error *error)
{
    sqlite3_int64 found = 0;
    int result = file->handle->pMethods->xFileSize(file->handle, &found);
    *size = (uint64_t)found;
    return failure(file, "cannot be measured", result, error);
}

enum error_code store_file_measure(sqlite3_vfs *vfs, const char *name, int type, uint64_t *size,
                                   struct error *error)
{
    struct store_file file;
    bool exists;
    *size = 0;
    enum error_code code = store_file_exists(vfs, name, &exists, error);
    if (code || !exists) return code;
    code = store_file_open(&file, vfs, name, SQLITE_OPEN_READWRITE | type, error);
    if (!code) code = store_file_size(&file, size, error);
    store_file_close(&file);
    return code;
}

enum error_code store_file_read(struct store_file *file, uint64_t at, void *data, size_t size,
                                struct error *error)
{
    int result = file->handle->pMethods->xRead(file->handle, data, (int)size, (sqlite3_int64)at);
    if (result == SQLITE_IOERR_SHORT_READ) result = SQLITE_OK;
    return failure(file, "cannot be read", result, error);
}

enum error_code store_file_write(struct store_file *file, uint64_t at, const void *data,
                                 size_t size, struct error *error)
{
    int result = file->handle->pMethods->xWrite(file->handle, data, (int)size, (sqlite3_int64)at);
    return failure(file, "cannot be written", result, error);
}

enum error_code store_file_sync(struct store_file *file, struct error *error)
{
    int result = file->handle->pMethods->xSync(file->handle, SQLITE_SYNC_FULL);
    return failure(file, "cannot be synced", result, error);
}

enum error_code store_file_exists(sqlite3_vfs *vfs, const char *name, bool *exists,
                                  struct error *error)
{
    int found = 0;
    int result = vfs->xAccess(vfs, name, SQLITE_ACCESS_EXISTS, &found);
    *exists = found != 0;
    return failure(&(struct store_file){NULL, name}, "cannot be looked up", result, error);
}

/* The deletion is not durable: a file that reappears after a crash is found and deleted again. */
enum error_code store_file_delete(sqlite3_vfs *vfs, const char *name, struct error *error)
{
    int result = vfs->xDelete(vfs, name, 0);
    if (result == SQLITE_IOERR_DELETE_NOENT) result = SQLITE_OK;
    return failure(&(struct store_file){NULL, name}, "cannot be deleted", result, error);
}

enum error_code store_file_lock(struct store_file *file, const char *folder, struct error *error)
{
    int result = file->handle->pMethods->xLock(file->handle, SQLITE_LOCK_SHARED);
    if (result == SQLITE_OK)
        result = file->handle->pMethods->xLock(file->handle, SQLITE_LOCK_EXCLUSIVE);
    if ((result & 0xff) == SQLITE_BUSY) {
        return error_set(error, ERROR_UNAVAILABLE,
                         "%s: in use by another process: stop it, or use another data folder",
                         folder);
    }
    return failure(file, "cannot be locked", result, error);
}

/* NOMEM and all codes not listed are unexpected. ERROR means that the schema differs from the one
 * created. */
enum error_code store_error_of(int result)
{
    switch (result & 0xff) {
    case SQLITE_OK:
    case SQLITE_ROW:
    case SQLITE_DONE: return ERROR_OK;
    case SQLITE_FULL: return ERROR_DISK_FULL;
    case SQLITE_IOERR:
    case SQLITE_CANTOPEN:
    case SQLITE_READONLY:
    case SQLITE_PERM:
    case SQLITE_AUTH: return ERROR_IO;
    case SQLITE_CORRUPT:
    case SQLITE_NOTADB:
    case SQLITE_ERROR:
    case SQLITE_SCHEMA:
    case SQLITE_CONSTRAINT:
    case SQLITE_MISMATCH: return ERROR_CORRUPT;
    case SQLITE_BUSY:
    case SQLITE_LOCKED: return ERROR_UNAVAILABLE;
    default: return ERROR_INTERNAL;
    }
}

uint64_t store_free_bytes(const char *folder)
{
    struct statvfs volume;
    if (statvfs(folder, &volume) != 0 || volume.f_blocks == 0) return UINT64_MAX;
    return (uint64_t)volume.f_bavail * volume.f_frsize;
}
