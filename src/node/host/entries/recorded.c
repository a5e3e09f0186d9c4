/*
 * Recorded hashes detect a replay that gives another state than the first run, as a program with
 * other step costs may. Comparing the nodes cannot, because all of them may replay in the same way.
 *
 * In the log. A minute after the state has changed, the leader proposes a NOOP_HASH entry. It
 * records only a hash that a majority has confirmed (snapshot/compare_states.c), so a diverged
 * leader cannot stop healthy nodes. Only a replay checks these entries: a node that differs at a
 * new entry is outvoted and repaired.
 *
 * Outside the log. Each node also stores its hash after every entry, before it answers the client.
 * The next process knows that last hash from its start, and postpones snapshots and writes of rows
 * until it has reached and checked it.
 *
 * In an archive. The archiver asks a node for the hash at the end of each file.
 */
#include "node/host/entries/internal.h"

#include "node/host/sql/sql.h"

/* A restart may correct a disputed state, unless clients have received replies from that state. */
static bool must_be_reproduced(const struct host *host)
{
    if (host->trust.consistency == HOST_DISPUTED && host->recorded->unconfirmed == 0) return false;
    return comparing(host) && !state_diverged(host);
}

static bool is_kept(const struct host *host)
{
    return host->ports.store_hash != NULL && must_be_reproduced(host);
}

bool recorded_covers(const struct host *host, raft_index index)
{
    return is_kept(host) && (host->recorded->was_found || index > host->last_at_start);
}

bool recorded_has_applied(const struct host *host, raft_index index)
{
    return host->recorded->last.index >= index;
}

void recorded_store(struct host *host)
{
    struct recorded *recorded = host->recorded;
    if (!is_kept(host) || replay_is_unchecked(host)) return;
    recorded->last = (struct host_last_hash){
        .index = host->replica.applied,
        .log_chain = host->replica.log_chain,
        .state_hash = host->replica.hashes.newest[host->replica.applied % HASHES_KEPT],
        .unconfirmed = recorded->unconfirmed,
        .rows = sql_verified_position(host),
    };
    host->ports.store_hash(host->ports.context, &recorded->last);
}

void recorded_poll(struct host *host)
{
    struct recorded *recorded = host->recorded;
    if (recorded->last.index == 0 || host->dead) return;
    if (!must_be_reproduced(host)) {
        recorded->last = (struct host_last_hash){0};
        recorded->unconfirmed = 0;
        host->ports.store_hash(host->ports.context, &recorded->last);
    } else if (!host->replica.is_loading &&
               (recorded->last.unconfirmed != recorded->unconfirmed ||
                recorded->last.rows.index != sql_verified_position(host).index)) {
        recorded_store(host);
    }
}

bool host_hash_up_to(const struct host *host, raft_index *index, uint64_t *hash)
{
    if (!state_trusted(host) || replay_is_unchecked(host)) return false;
    if (*index > host->replica.applied) *index = host->replica.applied;
    if (host->replica.applied - *index >= HASHES_KEPT) *index -= *index % HASH_STRIDE;
    return hash_at(host, *index, hash);
}

bool recorded_compare(struct host *host, raft_index index, uint64_t recorded)
{
    uint64_t hash;
    struct error error;
    if (!hash_at(host, index, &hash) || skips_invalidate(&host->replica.skips, index) ||
        !comparing(host) || state_diverged(host))
        return false;
    if (hash == recorded) return true;
    /* A foreign file that is ahead looks like a write that was in progress (sql/tables.c). */
    const char *other_cause =
        host->replica.has_sql && replay_is_unchecked(host)
            ? ". If tables.db was replaced, put this node's own file back, or move tables.db* out "
              "of the data folder so that the node fetches the rows again"
            : "";
    hashes_differ(index, hash, recorded, &error);
    host_fail(host, error.code, "%s%s", error.text, other_cause);
    return false;
}

void recorded_check(struct host *host, const struct raft_entry *entry)
{
    const struct host_last_hash *last = &host->recorded->last;
    if (entry->index == last->index && entry->chain == last->log_chain)
        recorded_compare(host, last->index, last->state_hash);
}

void recorded_on_entry(struct host *host, raft_index index, uint64_t hash)
{
    host->recorded->in_log = hash;
    host->recorded->record_us = 0;
    if (host->replica.applied <= host->last_at_start) recorded_compare(host, index, hash);
}
