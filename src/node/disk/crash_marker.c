/*
 * Which entry kills a process that applies it: one page in the data folder says which entry is being applied.
 *
 * Noting an entry is a store into mapped memory, not a system call. The page survives the process, however it ends.
 * After a power loss the page may be older or missing, which costs an attempt: a node that wrongly blames an entry only
 * halts before it, and a graceful stop takes half of that back.
 *
 * The page's blocks are written when it is made: on a full disk, a store into a page without blocks would kill the
 * process.
 *
 * FOLDER/applying, little-endian, 4096 bytes:
 *
 *    0  u64  "mcD1" and version 1      16  u64  suspect: the entry that former lives died at
 *    8  u64  being applied; 0: none    24  u64  how many of them in a row
 */
#include "node/internal.h"

#include "base/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define PAGE  4096
#define MAGIC UINT64_C(0x000000013144636d)

enum { AT_MAGIC, AT_APPLYING, AT_SUSPECT, AT_COUNT };

static bool fill(int file)
{
    static const uint8_t zeros[PAGE];
    return ftruncate(file, 0) == 0 && pwrite(file, zeros, sizeof zeros, 0) == (ssize_t)sizeof zeros;
}

static int open_page(const char *path, struct error *error)
{
    struct stat info;
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    bool whole = file >= 0 && fstat(file, &info) == 0 && (info.st_size >= PAGE || fill(file));
    if (whole) return file;
    error_set(error, ERROR_IO, "%s: cannot be created: %s", path, strerror(errno));
    if (file >= 0) close(file);
    return -1;
}

struct host_crash_marker crash_marker_open(struct node *node)
{
    size_t room = strlen(node->options->data) + sizeof "/applying";
    char *path = memory_alloc(room);
    struct error error;
    snprintf(path, room, "%s/applying", node->options->data);
    int file = open_page(path, &error);
    void *page = file >= 0 ? mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0) : MAP_FAILED;
    if (file >= 0 && page == MAP_FAILED) error_set(&error, ERROR_IO, "%s: cannot be mapped: %s", path, strerror(errno));
    if (file >= 0) close(file);
    memory_free(path);
    if (page == MAP_FAILED) {
        log_write(LOG_LEVEL_WARN, "node", "%s: if an entry crashes this process, the next one will not know which",
                  error.text);
        return (struct host_crash_marker){0};
    }
    volatile uint64_t *at = node->deaths = page; /* each field is stored whole, and in the order written */
    if (at[AT_MAGIC] != MAGIC) {
        at[AT_APPLYING] = at[AT_SUSPECT] = at[AT_COUNT] = 0;
        at[AT_MAGIC] = MAGIC;
    }
    uint64_t last = at[AT_APPLYING];
    if (last != 0) {
        uint64_t before = at[AT_SUSPECT] == last ? at[AT_COUNT] : 0;
        at[AT_COUNT] = 0; /* in between the page blames no entry */
        at[AT_SUSPECT] = last;
        at[AT_COUNT] = before + 1;
        at[AT_APPLYING] = 0;
    }
    if (at[AT_SUSPECT] == 0 || at[AT_COUNT] == 0) return (struct host_crash_marker){0};
    return (struct host_crash_marker){.index = at[AT_SUSPECT],
                                      .count = at[AT_COUNT] > 1000 ? 1000 : (unsigned)at[AT_COUNT]};
}

void crash_marker_set(void *node, raft_index index)
{
    volatile uint64_t *at = ((struct node *)node)->deaths;
    if (at == NULL) return;
    if (index == 0 && at[AT_SUSPECT] != 0 && at[AT_APPLYING] >= at[AT_SUSPECT]) at[AT_SUSPECT] = at[AT_COUNT] = 0;
    at[AT_APPLYING] = index;
}

void crash_marker_close(struct node *node)
{
    volatile uint64_t *at = node->deaths;
    if (at == NULL) return;
    if (node->status == EXIT_DONE && at[AT_COUNT] > 1) at[AT_COUNT] = 1;
    munmap((void *)(uintptr_t)at, PAGE);
}
