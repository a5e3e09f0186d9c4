/*
 * Skipping entries that kill the process.
 *
 * Before each call of the machine the owner is told the index of the entry (ports.applying), so
 * after a crash the next process knows which entry killed the last one. After two crashes in a row
 * at the same entry the node halts before that entry. It still stores entries and votes, but it
 * applies nothing, and leads only while no voter is fitter. It rejects commands and all queries
 * except stale ones; a halted follower sends them to the leader.
 *
 * An operator may then have the entry skipped by a SKIP entry (replicated/replica/skips.h). Two
 * rules make this safe:
 *
 * - Only a leader that has halted before the entry accepts the request: it has told no client a
 *   result of it. `moonclave repair skip` first asks the other members if one of them has applied
 *   it.
 * - A node must know the SKIP before it applies the entry, although SKIP comes later in the log. A
 *   node with a SKIP in its log waits before the entry until the SKIP is committed or removed.
 *   SKIPs are found in each write, and at the start in the durable log.
 *
 * A node that has applied the entry before it receives the SKIP (it had more memory, say) has a
 * different state, and stops. If its snapshot is older than the entry, it skips the entry after a
 * restart, because the SKIP is in its log then.
 */
#include "node/host/entries/internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define CRASHES_MAX 2

void halt_init(struct host *host, const struct host_crash_marker *marker)
{
    if (marker->count >= CRASHES_MAX) host->apply->crash.index = marker->index;
}

/* ---- the SKIPs in the log ---- */

void skips_remember(struct host *host, const struct raft_durable *durable)
{
    skips_truncate(&host->replica.skips, 0);
    for (size_t i = 0; i < durable->skip_count; i++)
        skips_add(&host->replica.skips, &durable->skips[i]);
}

/* New entries replace all entries from their first index on, whether those were truncated or did
 * not fit on the disk. After a truncation, the next entries begin at the index of the
 * truncation. */
void skips_persisted(struct host *host, const struct raft_persist *persist)
{
    raft_index from = persist->entry_count > 0 ? persist->entries[0].index : persist->truncate_from;
    if (from > 0) skips_truncate(&host->replica.skips, from);
    for (size_t i = 0; i < persist->entry_count; i++) {
        if (persist->entries[i].type == RAFT_SKIP)
            skips_add(&host->replica.skips, &persist->entries[i]);
    }
}

/* ---- halting ---- */

bool skip_due(const struct host *host, raft_index index)
{
    const struct skip *skip = skips_find(&host->replica.skips, index);
    return skip != NULL && skip->at <= host->committed;
}

static void halt(struct host *host, const struct raft_entry *entry)
{
    assert(entry->index == host->replica.applied + 1);
    struct crash *crash = &host->apply->crash;
    if (host->halted) return;
    host->halted = true;
    crash->type = entry->type;
    crash->has_timers = host->replica.timers_due_ms <= entry->time_ms ||
                        host->replica.timers_due_ms <= host->replica.system.clock_ms;
    host_log(
        host, LOG_LEVEL_ERROR,
        "entry %" PRIu64
        ", of type %s, crashed this node while it was applied, %d times in a row: it continues "
        "without applying. Give it what it lacks (memory?), stop it gracefully and start it "
        "again, which tries again; "
        "or, where every "
        "node dies of it, `moonclave repair skip %" PRIu64 "`",
        entry->index, raft_entry_type_name(entry->type), CRASHES_MAX, entry->index);
}

bool skip_lets_apply(struct host *host, const struct raft_entry *entry)
{
    if (skips_find(&host->replica.skips, entry->index) != NULL) return skip_due(host, entry->index);
    if (host->apply->crash.index != entry->index) return true;
    halt(host, entry);
    return false;
}

raft_index host_halted(const struct host *host)
{
    return host->halted ? host->apply->crash.index : 0;
}

void skip_reject(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE,
                 "this node has halted before an entry that crashed it twice");
}

void skip_passed(struct host *host, raft_index index)
{
    struct crash *crash = &host->apply->crash;
    if (crash->index == 0 || index < crash->index) return;
    report_applying(host, crash->index);
    report_applying(host, 0);
    if (host->halted) {
        host_log(
            host, LOG_LEVEL_INFO, "entry %" PRIu64 " is %s: this node applies again", crash->index,
            system_has_skipped(&host->replica.system, crash->index) ? "skipped"
                                                                    : "in the snapshot that came");
        resume_requests(host);
    }
    crash->index = 0;
    host->halted = false;
}

/* ---- the SKIP entry ---- */

void skip_ask(struct host *host, struct waiter *waiter, raft_index index)
{
    const struct crash *crash = &host->apply->crash;
    char text[256];
    if (system_has_skipped(&host->replica.system, index)) {
        answer_number(host, waiter, "skipped", index);
        return;
    }
    if (skips_find(&host->replica.skips, index) != NULL) {
        answer_error(host, waiter, ERROR_CONFLICT, "it is being skipped already");
        return;
    }

    /* A leader that has halted before the entry has told no client a result of it. */
    if (!host->halted || crash->index != index) {
        snprintf(text, sizeof text,
                 "only a leader that has halted before that entry can have it skipped: this one "
                 "has applied up to "
                 "%" PRIu64 "%s",
                 host->replica.applied, host->halted ? ", and has halted there" : " and continues");
        answer_error(host, waiter, ERROR_CONFLICT, text);
    } else if (crash->type != RAFT_COMMAND && crash->type != RAFT_DEPLOY &&
               crash->type != RAFT_LEVEL && !crash->has_timers) {
        snprintf(text, sizeof text,
                 "only commands, deploys and level changes can be skipped: its type is %s",
                 raft_entry_type_name(crash->type));
        answer_error(host, waiter, ERROR_CONFLICT, text);
    } else {
        skip_payload_encode(index, scratch_clear(host));
        propose_for(host, waiter, RAFT_SKIP, buffer_slice(&host->scratch));
    }
}

bool skip_report_divergence(struct host *host)
{
    const struct replica *replica = &host->replica;
    raft_index index;
    if (replica->entry.type != RAFT_SKIP || replica->failure.code != ERROR_CORRUPT ||
        !skip_payload_decode(replica->entry.payload.bytes, &index))
        return false;
    host_fail(host, ERROR_CORRUPT, "%s. %s", replica->failure.text,
              host->snapshot_index >= index
                  ? "Its snapshot holds it too: remove this node, move its data folder away and "
                    "let it join again"
                  : "Start it again: it goes back to before that entry and skips it");
    return true;
}
