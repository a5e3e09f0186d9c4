/* Reads the committed entries that are not in the memory of the Raft core, as after a restart, from
 * the disk before they are applied. */
#include "node/host/entries/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define READ_AHEAD_BYTES 1048576

uint64_t next_token(struct host *host)
{
    return APPLY_TOKEN | ++host->apply->ahead.tokens;
}

/* Reads the entries after those that are in memory. If the core loads them meanwhile, its memory is
 * used instead. */
static void ask_log(struct host *host)
{
    struct read_ahead *ahead = &host->apply->ahead;
    raft_index first = host->replica.applied + 1 + ahead->count;
    if (first > host->committed || raft_entry_at(host->raft, first) != NULL) return;
    ahead->token = next_token(host);
    ahead->asked_first = first;
    host->ports.log_read(host->ports.context, ahead->token, first, host->committed,
                         READ_AHEAD_BYTES);
}

const struct raft_entry *read_ahead_next(struct host *host)
{
    struct read_ahead *ahead = &host->apply->ahead;
    raft_index index = host->replica.applied + 1;
    const struct raft_entry *entry = raft_entry_at(host->raft, index);
    if (entry != NULL) return entry;
    bool has_next = ahead->count > 0;
    if (ahead->token == 0 && ahead->bytes < READ_AHEAD_BYTES / 2) ask_log(host);
    if (!has_next) return NULL;
    assert(ahead->entries[ahead->first].index == index);
    return &ahead->entries[ahead->first];
}

/* Keeps an entry that was read ahead. Its memory is valid only during the call, so this takes a
 * reference to the payload. */
static void keep(struct host *host, const struct raft_entry *entry)
{
    struct read_ahead *ahead = &host->apply->ahead;
    if (ahead->first > ahead->capacity / 2) {
        memmove(ahead->entries, ahead->entries + ahead->first,
                ahead->count * sizeof *ahead->entries);
        ahead->first = 0;
    }
    ahead->entries = memory_grow(ahead->entries, ahead->first + ahead->count, &ahead->capacity,
                                 sizeof *ahead->entries);
    struct raft_entry *kept = &ahead->entries[ahead->first + ahead->count++];
    *kept = *entry;
    ahead->bytes += raft_entry_size(entry);
    assert(entry->payload.blob != NULL || entry->payload.bytes.size == 0);
    raft_entry_take(kept);
}

void read_ahead_done(struct host *host, const struct raft_entry *entries, size_t count)
{
    struct read_ahead *ahead = &host->apply->ahead;
    ahead->token = 0;

    for (size_t i = 0; i < count; i++) {
        raft_index index = ahead->asked_first + i;
        if (index <= host->replica.applied) continue; /* applied from memory meanwhile */
        if (entries[i].index != index || entries[i].term != raft_log_term(host->raft, index)) {
            host_fail(host, ERROR_CORRUPT,
                      "the log on the disk holds another entry at %" PRIu64 " than was committed",
                      index);
            return;
        }

        /* An entry that does not continue the kept ones was applied from memory meanwhile. */
        bool needed = index == host->replica.applied + 1 + ahead->count;
        if (needed) keep(host, &entries[i]);
    }

    if (count > 0) return;
    host_fail(host, ERROR_CORRUPT,
              "entry %" PRIu64 " is committed, but the log on the disk does not hold it",
              ahead->asked_first);
}

void read_ahead_release(struct read_ahead *ahead, raft_index up_to)
{
    while (ahead->count > 0 && ahead->entries[ahead->first].index <= up_to) {
        struct raft_entry *entry = &ahead->entries[ahead->first++];
        ahead->bytes -= raft_entry_size(entry);
        ahead->count--;
        raft_entry_drop(entry);
    }
    if (ahead->count == 0) ahead->first = 0;
}

void read_ahead_deinit(struct read_ahead *ahead)
{
    read_ahead_release(ahead, UINT64_MAX);
    memory_free(ahead->entries);
}
