/* Copies a stopped node's folder (store.h). The copy gets its final name once it is complete. An
 * interrupted copy keeps the name FOLDER.before-recovery.partial, and the next run deletes it. */
#include "node/store/store.h"

#include "base/memory.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define COPIES_MAX 100

static enum error_code failed(const char *what, const char *name, struct error *error)
{
    enum error_code code = errno == ENOSPC || errno == EDQUOT ? ERROR_DISK_FULL : ERROR_IO;
    return error_set(error, code, "%s: %s: %s", name, what, strerror(errno));
}

static void remove_copy(const char *path)
{
    (void)store_empty_folder(path);
    (void)rmdir(path);
}

/* The user that runs the node must be able to use the copy. Only root can change its owner. */
static void copy_rights(int to, const struct stat *from)
{
    if (fchown(to, from->st_uid, from->st_gid) != 0) errno = 0;
    if (fchmod(to, from->st_mode & 0777) != 0) errno = 0;
}

static bool copy_bytes(int from, int to)
{
    char piece[65536];
    ssize_t got = 0, put = 1;
    while (put > 0 && (got = read(from, piece, sizeof piece)) > 0) {
        for (ssize_t done = 0; put > 0 && done < got; done += put)
            put = write(to, piece + done, (size_t)(got - done));
    }
    return put > 0 && got == 0;
}

/* Snapshots are hard-linked where possible: they are never changed, only deleted. */
static enum error_code copy_file(int from_folder, int to_folder, const char *name,
                                 struct error *error)
{
    struct stat info;
    if (fstatat(from_folder, name, &info, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(info.st_mode))
        return ERROR_OK;
    if (strncmp(name, "snapshot-", 9) == 0 && linkat(from_folder, name, to_folder, name, 0) == 0)
        return ERROR_OK;
    int from = openat(from_folder, name, O_RDONLY | O_CLOEXEC);
    int to = openat(to_folder, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    enum error_code code = ERROR_OK;
    if (to >= 0) copy_rights(to, &info);
    if (from < 0 || to < 0 || !copy_bytes(from, to) || fsync(to) != 0)
        code = failed("cannot be copied", name, error);
    if (from >= 0) close(from);
    if (to >= 0) close(to);
    return code;
}

/* The lock file is not copied: it is empty, and closing any descriptor of it would release the
 * lock. */
static enum error_code copy_files(const char *from, const char *to, struct error *error)
{
    struct stat info;
    DIR *files = opendir(from);
    if (files == NULL) return failed("cannot be read", from, error);
    bool made = fstat(dirfd(files), &info) == 0 && mkdir(to, 0700) == 0;
    int copy = made ? open(to, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    enum error_code code = copy < 0 ? failed("cannot be made", to, error) : ERROR_OK;

    struct dirent *entry;
    while (code == ERROR_OK && (errno = 0, entry = readdir(files)) != NULL) {
        if (strcmp(entry->d_name, "lock") != 0)
            code = copy_file(dirfd(files), copy, entry->d_name, error);
    }
    if (code == ERROR_OK && errno != 0) code = failed("cannot be read", from, error);

    if (code == ERROR_OK) copy_rights(copy, &info);
    if (code == ERROR_OK && fsync(copy) != 0) code = failed("cannot be synced", to, error);
    if (copy >= 0) close(copy);
    closedir(files);
    return code;
}

/* The copy number 0 is the one that is being made. */
static void write_name(const char *folder, int number, char *path, size_t size)
{
    if (number > 1)
        snprintf(path, size, "%s.before-recovery-%d", folder, number);
    else
        snprintf(path, size, "%s.before-recovery%s", folder, number == 0 ? ".partial" : "");
}

/* An existing folder that is not empty is not replaced. */
static enum error_code name_copy(const char *folder, const char *partial, char *path,
                                 struct error *error)
{
    int named = -1;
    for (int i = 1; named != 0 && i < COPIES_MAX; i++) {
        write_name(folder, i, path, strlen(partial) + 1);
        named = rename(partial, path);
        if (named != 0 && errno != EEXIST && errno != ENOTEMPTY && errno != ENOTDIR) break;
    }
    return named == 0 && store_sync_parent(path) ? ERROR_OK : failed("cannot be made", path, error);
}

enum error_code store_copy_folder(const char *folder, char **path, struct error *error)
{
    size_t size = strlen(folder) + sizeof ".before-recovery.partial";
    char *partial = memory_alloc(size);
    *path = memory_alloc(size);
    write_name(folder, 0, partial, size);
    remove_copy(partial);
    enum error_code code = copy_files(folder, partial, error);
    if (code == ERROR_OK) code = name_copy(folder, partial, *path, error);
    if (code != ERROR_OK) {
        remove_copy(partial);
        memory_free(*path);
        *path = NULL;
    }
    memory_free(partial);
    return code;
}

bool store_find_copy(const char *folder, char *path, size_t size)
{
    char real[PATH_MAX];
    if (realpath(folder, real) == NULL) return false;
    for (int i = 0; i < COPIES_MAX; i++) {
        write_name(real, i, path, size);
        if (access(path, F_OK) == 0) return true;
    }
    return false;
}
