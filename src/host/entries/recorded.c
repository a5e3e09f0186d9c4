/*
 * Recorded hashes detect a replay that gives another state than the first run, as a program with
 * other step costs may. Comparing the nodes cannot, because all of them may replay in the same way.
 *
 * In the log. A minute after the state has changed, the leader proposes a NOOP with the payload
 * {hash, index}. It records only a hash that a majority has confirmed (snapshot/compare.c), so a
 * diverged leader cannot stop healthy nodes. Only a replay checks these entries: a node that
 * differs at a new entry is outvoted and repaired.
 *
 * Outside the log. Each node also stores its hash after every entry, before it answers the client.
 * The next process knows that last hash from its start, and postpones snapshots and writes of rows
 * until it has reached and checked it.
 *
 * In an archive. The archiver asks a node for the hash at the end of each file.
 */
#include "host/entries/internal.h"

#include "host/sql/sql.h"

#include <inttypes.h>
#include <stdlib.h>

/* A restart may correct a disputed state, unless clients have received answers from that state. */
static bool must_be_reproduced(const struct host *host)
{
    if (host->trust.consistency == HOST_DISPUTED && host->hashes->unconfirmed == 0) return false;
    return comparing(host) && !state_diverged(host);
}

void recorded_store(struct host *host)
{
    struct hashes *hashes = host->hashes;
    if (host->ports.store_hash == NULL || !must_be_reproduced(host) || replay_is_unchecked(host))
        return;
    hashes->last = (struct host_last_hash){
        .index = host->applied,
        .log_chain = host->apply->log_chain,
        .state_hash = hashes->newest[host->applied % HASHES_KEPT],
        .unconfirmed = hashes->unconfirmed,
        .rows = sql_verified_position(host),
    };
    host->ports.store_hash(host->ports.context, &hashes->last);
}

void recorded_poll(struct host *host)
{
    struct hashes *hashes = host->hashes;
    if (hashes->last.index == 0 || host->dead) return;
    if (!must_be_reproduced(host)) {
        hashes->last = (struct host_last_hash){0};
        hashes->unconfirmed = 0;
        host->ports.store_hash(host->ports.context, &hashes->last);
    } else if (!host->restoring && (hashes->last.unconfirmed != hashes->unconfirmed ||
                                    hashes->last.rows.index != sql_verified_position(host).index)) {
        recorded_store(host);
    }
}

bool host_hash_up_to(const struct host *host, raft_index *index, uint64_t *hash)
{
    if (!state_trusted(host) || replay_is_unchecked(host)) return false;
    if (*index > host->applied) *index = host->applied;
    if (host->applied - *index >= HASHES_KEPT) *index -= *index % HASH_STRIDE;
    return hash_at(host, *index, hash);
}

/* A hash is obsolete if an entry before it was skipped afterwards. */
static bool must_match(const struct host *host, raft_index index)
{
    for (size_t i = 0; i < host->skips->count; i++) {
        const struct skip *skip = &host->skips->list[i];
        if (skip->index <= index && index < skip->at) return false;
    }
    return comparing(host) && !state_diverged(host);
}

bool recorded_compare(struct host *host, raft_index index, uint64_t recorded)
{
    uint64_t hash;
    if (!hash_at(host, index, &hash) || !must_match(host, index)) return false;
    if (hash == recorded) return true;
    /* A foreign file that is ahead looks like a write that was in progress (sql/tables.c). */
    const char *other_cause =
        host->has_sql && replay_is_unchecked(host)
            ? ". If tables.db was replaced, put this node's own file back, or move tables.db* out "
              "of the data folder so that the node fetches the rows again"
            : "";
    host_fail(host, ERROR_VERSION,
              "the replay gives a different state: its hash after entry %" PRIu64 " is %016" PRIx64
              ", but %016" PRIx64 " was recorded. Use the program that wrote this log, or see "
              "\"A replay gives a different state\" in the guide%s",
              index, hash, recorded, other_cause);
    return false;
}

void recorded_check(struct host *host, const struct raft_entry *entry)
{
    const struct host_last_hash *last = &host->hashes->last;
    uint64_t index;
    char digits[17];
    if (entry->index == last->index && entry->chain == last->log_chain)
        recorded_compare(host, last->index, last->state_hash);
    if (entry->type != RAFT_NOOP || host->dead ||
        !mp_get_text(entry->payload.bytes, "hash", digits, sizeof digits) ||
        !mp_get_u64(entry->payload.bytes, "index", &index))
        return;
    const uint64_t hash = strtoull(digits, NULL, 16);
    host->hashes->recorded = hash;
    host->hashes->record_us = 0;
    if (host->raft == NULL || entry->index <= host->last_at_start)
        recorded_compare(host, index, hash);
}
