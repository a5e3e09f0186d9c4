/*
 * The file `last-hash` in the data folder holds the state's hash after the last applied entry
 * (node/host/entries/recorded.c). It is a memory-mapped page like the crash marker, so it costs no
 * system call, and survives the process however that ends. After a power loss it may be older or
 * missing. Only the withdrawal of a hash (index 0) is synced, which happens once per divergence:
 * a wrong hash that came back after the repair would stop a correct replay.
 *
 * The file has 4096 bytes, and begins with a `struct last_hash_page`, whose fields are all
 * little-endian 64-bit numbers. The two slots are written in turn, so the current one is complete
 * even if the process is killed during a write.
 */
#include "node/process/internal.h"

#include <assert.h>
#include <errno.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>

#define MAGIC UINT64_C(0x000000013152636d) /* "mcR1" and version 1 */

struct last_hash_page {
    uint64_t magic;
    uint64_t current; /* the number of the slot, modulo 2 */
    struct {
        struct host_last_hash record;
        /* The sum of the record's fields and the node's incarnation. It rejects both a damaged
         * record and the file of another data folder. */
        uint64_t checksum;
    } slots[2];
};
static_assert(sizeof(struct last_hash_page) == 128, "the layout is a stored format");

static uint64_t checksum_of(const struct node *node, const struct host_last_hash *record)
{
    return node->last_hash.incarnation + record->index + record->log_chain + record->state_hash +
           record->unconfirmed + record->rows.index + record->rows.hash;
}

struct host_last_hash last_hash_open(struct node *node)
{
    struct last_hash_page *page = node->last_hash.page = mapped_page_open(node, "last-hash");
    if (page == NULL) {
        log_write(
            LOG_LEVEL_WARN, "node",
            "%s/last-hash: cannot be created: %s: the next start cannot check its whole replay",
            node->options->data, strerror(errno));
        return (struct host_last_hash){0};
    }

    node->last_hash.incarnation = store_identity(node->store)->incarnation;
    const struct host_last_hash record = page->slots[page->current % 2].record;
    if (page->magic == MAGIC &&
        page->slots[page->current % 2].checksum == checksum_of(node, &record))
        return record;

    if (record.index != 0)
        log_write(LOG_LEVEL_WARN, "node",
                  "ignores the file `last-hash`, which is damaged or belongs to other data");
    *page = (struct last_hash_page){.magic = MAGIC};
    return (struct host_last_hash){0};
}

void last_hash_store(void *context, const struct host_last_hash *record)
{
    const struct node *node = context;
    struct last_hash_page *page = node->last_hash.page;
    if (page == NULL) return;
    const uint64_t next = (page->current + 1) % 2;
    page->slots[next].record = *record;
    page->slots[next].checksum = checksum_of(node, record);
    atomic_signal_fence(memory_order_release); /* The compiler must complete the slot first. */
    page->current = next;
    if (record->index == 0 && msync(page, sizeof *page, MS_SYNC) != 0)
        log_write(LOG_LEVEL_WARN, "node",
                  "%s/last-hash: cannot be synced: %s: remove it after a power loss",
                  node->options->data, strerror(errno));
}
