/*
 * A node maps four files into memory: the pages `applying`, `last-hash` and `known-apps`, and
 * SQLite's WAL index of the SQL tables.
 *
 * A write to a mapped page cannot return an error. If it needs a block of a full disk, the process
 * is killed with SIGBUS. A page's blocks are therefore written when its file is created.
 *
 * That is not enough on btrfs, where a page needs a new block after each writeback, unless its file
 * has the flag of `chattr +C`. New files inherit that flag from the data folder. Files that were
 * copied there, or created before 1.0.0, may lack it, and only an empty file can get it.
 *
 * The flag only lowers the risk. Linux 6.1 ignores it for mapped files, and on any kernel a write
 * can fail when the space for metadata is full. The guide therefore recommends ext4 or XFS.
 */
#include "node/process/internal.h"

#include "node/store/file.h"
#include "node/tables/tables.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define PAGE 4096

void *mapped_page_open(const struct node *node, const char *name)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", node->options->data, name);
    static const uint8_t zeros[PAGE];
    struct stat info;
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    if (file < 0) return NULL;
    bool whole =
        fstat(file, &info) == 0 && (info.st_size >= PAGE || pwrite(file, zeros, PAGE, 0) == PAGE);
    void *page = whole ? mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0) : MAP_FAILED;
    close(file); /* leaves errno alone when it succeeds */
    return page != MAP_FAILED ? page : NULL;
}

void mapped_page_close(void *page)
{
    if (page != NULL) munmap(page, PAGE);
}

/* Replaces the file of a page with a flagged copy. A crash leaves either of them, with the same
 * contents. The new name is synced, because last_hash_store relies on syncing only the page. */
static bool renew_page(const char *path, int file)
{
    char copy_path[PATH_MAX + sizeof ".new"];
    snprintf(copy_path, sizeof copy_path, "%s.new", path);
    int copy = open(copy_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0666);
    if (copy < 0) return false;

    uint8_t page[PAGE] = {0};
    bool replaced = store_overwrite_in_place(copy) && read(file, page, PAGE) >= 0 &&
                    write(copy, page, PAGE) == PAGE && fsync(copy) == 0 &&
                    rename(copy_path, path) == 0;
    close(copy);
    if (!replaced) unlink(copy_path);
    return replaced && store_sync_parent(path);
}

/* Empties and flags the WAL index, which SQLite's first connection rebuilds in any case. The lock
 * fails if another program, such as sqlite3, is using the index. */
static bool renew_wal_index(const char *path, int file)
{
    (void)path;
    struct flock whole = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    return fcntl(file, F_SETLK, &whole) == 0 && ftruncate(file, 0) == 0 &&
           store_overwrite_in_place(file);
}

static void stop_copy_on_write(const char *folder, const char *name,
                               bool (*renew)(const char *path, int file))
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", folder, name);
    int file = open(path, (renew != NULL ? O_RDWR : O_RDONLY) | O_CLOEXEC);
    if (file < 0) return;
    if (!store_overwrite_in_place(file) && !(renew != NULL && renew(path, file)))
        log_write(LOG_LEVEL_WARN, "node",
                  "%s: copy-on-write cannot be turned off, so a full btrfs is more likely to kill "
                  "this node with SIGBUS: move the data folder to ext4 or XFS",
                  path);
    close(file);
}

/* A node also starts on a full disk, so it is no error if the file cannot be created. */
static enum error_code check_mmap(const char *folder, struct error *error)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/applying", folder);
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    if (file < 0) return ERROR_OK;
    void *page = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (page == MAP_FAILED)
        return error_set(error, ERROR_USAGE,
                         "%s: its files cannot be mapped into memory (shared mmap: %s): put the "
                         "data folder on a local file system such as ext4 or XFS",
                         folder, strerror(errno));
    mapped_page_close(page);
    return ERROR_OK;
}

enum error_code mapped_files_prepare(const char *folder, struct error *error)
{
    stop_copy_on_write(folder, "", NULL);
    stop_copy_on_write(folder, "applying", renew_page);
    stop_copy_on_write(folder, "last-hash", renew_page);
    stop_copy_on_write(folder, "known-apps", renew_page);
    stop_copy_on_write(folder, SQL_FILE "-shm", renew_wal_index);
    return check_mmap(folder, error);
}
