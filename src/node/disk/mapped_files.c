/*
 * A node maps three files into memory: the pages `applying` and `last-hash`, and SQLite's WAL index
 * of the SQL tables.
 *
 * A write to a mapped page cannot return an error. If it needs a block of a full disk, the process
 * is killed with SIGBUS. A page's blocks are therefore written when its file is created.
 */
#include "node/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define PAGE 4096

void *page_map(const struct node *node, const char *name)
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

void page_unmap(void *page)
{
    if (page != NULL) munmap(page, PAGE);
}

/* A node also starts on a full disk, so it is no error if the file cannot be created. */
enum error_code mapped_files_prepare(const char *folder, struct error *error)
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
    page_unmap(page);
    return ERROR_OK;
}
