/*
 * Identifies a log entry that crashes the process. A memory-mapped page in the data folder holds
 * the index of the entry that is being applied.
 *
 * Recording an entry is a write to memory, not a system call. The page survives the process,
 * however it ends. After a power loss the page may be older or missing. That is harmless: a node
 * that wrongly blames an entry only halts before it, and tries it once more after a graceful stop.
 *
 * The file is FOLDER/applying. It has 4096 bytes, and begins with four little-endian 64-bit fields:
 *
 *    0  "mcD1" and version 1
 *    8  the entry that is being applied, or 0
 *   16  the suspect: the entry on which earlier processes crashed, or 0
 *   24  how many processes in a row crashed on the suspect
 */
#include "node/process/internal.h"

#include <errno.h>
#include <string.h>

#define MAGIC UINT64_C(0x000000013144636d)

enum { AT_MAGIC, AT_APPLYING, AT_SUSPECT, AT_COUNT };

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
        at[AT_APPLYING] = at[AT_SUSPECT] = at[AT_COUNT] = 0;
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

    if (at[AT_SUSPECT] == 0 || at[AT_COUNT] == 0) return (struct host_crash_marker){0};
    return (struct host_crash_marker){.index = at[AT_SUSPECT],
                                      .count = at[AT_COUNT] > 1000 ? 1000 : (unsigned)at[AT_COUNT]};
}

void crash_marker_set(void *node, raft_index index)
{
    volatile uint64_t *at = ((struct node *)node)->crash_marker;
    if (at == NULL) return;
    if (index == 0 && at[AT_SUSPECT] != 0 && at[AT_APPLYING] >= at[AT_SUSPECT])
        at[AT_SUSPECT] = at[AT_COUNT] = 0;
    at[AT_APPLYING] = index;
}

void crash_marker_close(struct node *node)
{
    volatile uint64_t *at = node->crash_marker;
    if (at == NULL) return;
    if (node->status == EXIT_DONE && at[AT_COUNT] > 1) at[AT_COUNT] = 1;
    mapped_page_close((void *)(uintptr_t)at);
}
