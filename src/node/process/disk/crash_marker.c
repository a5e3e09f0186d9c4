/*
 * Identifies a log entry that crashes the process. A memory-mapped page in the data folder holds
 * the index of the entry that is being applied.
 *
 * Recording an entry is a write to memory, not a system call. The page survives the process,
 * however it ends. After a power loss the page may be older or missing. That is harmless: a node
 * that wrongly blames an entry only halts before it, and tries it once more after a graceful stop.
 *
 * The file is FOLDER/applying. It has 4096 bytes, and begins with five little-endian 64-bit fields:
 *
 *    0  "mcD1" and version 1
 *    8  the entry that is being applied, or 0
 *   16  the suspect: the entry on which earlier processes crashed, or 0
 *   24  how many processes in a row crashed on the suspect
 *   32  the entry before which `moonclave repair skip` has asked the node to halt, or 0
 *
 * Only a change of the last field is synced. 1.0.0 ignores that field.
 */
#include "node/process/internal.h"

#include "node/store/file.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#define MAGIC UINT64_C(0x000000013144636d)

enum { AT_MAGIC, AT_APPLYING, AT_SUSPECT, AT_COUNT, AT_HALT, FIELDS };

struct host_crash_marker crash_marker_open(struct node *node)
{
    void *page = mapped_page_open(node, "applying");
    if (page == NULL) {
        log_write(LOG_LEVEL_WARN, "node",
                  "%s/applying: cannot be created: %s: if an entry crashes this process, the next "
                  "one will not know which",
                  node->options->data, strerror(errno));
        return (struct host_crash_marker){0};
    }

    /* `volatile` makes the compiler store each field whole, and in the order of the code. */
    volatile uint64_t *at = node->crash_marker = page;
    if (at[AT_MAGIC] != MAGIC) {
        at[AT_APPLYING] = at[AT_SUSPECT] = at[AT_COUNT] = at[AT_HALT] = 0;
        at[AT_MAGIC] = MAGIC;
    }

    /* An entry that is still recorded was being applied when the last process ended. */
    uint64_t last = at[AT_APPLYING];
    if (last != 0) {
        uint64_t before = at[AT_SUSPECT] == last ? at[AT_COUNT] : 0;
        at[AT_COUNT] = 0; /* a crash during this update must not blame the wrong entry */
        at[AT_SUSPECT] = last;
        at[AT_COUNT] = before + 1;
        at[AT_APPLYING] = 0;
    }

    return (struct host_crash_marker){
        .index = at[AT_COUNT] > 0 ? at[AT_SUSPECT] : 0,
        .count = at[AT_COUNT] > 1000 ? 1000 : (unsigned)at[AT_COUNT],
        .halt_index = at[AT_HALT],
    };
}

void crash_marker_set(void *node, raft_index index)
{
    volatile uint64_t *at = ((struct node *)node)->crash_marker;
    if (at == NULL) return;
    if (index == 0 && at[AT_SUSPECT] != 0 && at[AT_APPLYING] >= at[AT_SUSPECT])
        at[AT_SUSPECT] = at[AT_COUNT] = 0;
    at[AT_APPLYING] = index;
}

bool crash_marker_store_halt(void *context, raft_index index)
{
    const struct node *node = context;
    volatile uint64_t *at = node->crash_marker;
    if (at == NULL) return false;

    at[AT_HALT] = index;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/applying", node->options->data);
    if (msync((void *)(uintptr_t)at, FIELDS * sizeof *at, MS_SYNC) == 0 && store_sync_parent(path))
        return true;

    at[AT_HALT] = 0;
    log_write(LOG_LEVEL_WARN, "node", "%s: cannot be synced: %s", path, strerror(errno));
    return false;
}

void crash_marker_close(struct node *node)
{
    volatile uint64_t *at = node->crash_marker;
    if (at == NULL) return;
    if (node->status == EXIT_DONE && at[AT_COUNT] > 1) at[AT_COUNT] = 1;
    if (node->status == EXIT_DONE && at[AT_HALT] != 0) (void)crash_marker_store_halt(node, 0);
    mapped_page_close((void *)(uintptr_t)at);
}
