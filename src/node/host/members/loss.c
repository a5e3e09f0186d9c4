/*
 * Detects a leader that lacks committed entries.
 *
 * A leader has all entries that were committed before its term (§5.4.3), unless a majority of the
 * disks has lost data, for example because data folders were replaced by older copies. Those
 * nodes cannot notice it, but a node that kept its data can: its hello has its commit index and
 * its term. A leader of the same or a later term without that entry reports the loss.
 *
 * The other node keeps its entries and stops, so that an operator can restore them. Usually it
 * stops because an append contradicts its log (raft/follower.c). But the nodes with old data may
 * elect a leader in a term that existed before, so that two logs have the same term at an index but
 * different entries. Therefore a leader's hello also has the end of its log. If that is before the
 * index that was committed here when this process started, this node stops.
 *
 * The leader must get this node's hello first, or it would not report the loss. A node sends Raft's
 * messages only to nodes whose hello it has. So this node ignores all messages, and stops at the
 * first one from that leader, or else after STOP_WAIT_US.
 */
#include "node/host/members/internal.h"

#include <inttypes.h>

#define STOP_WAIT_US 4000000

#define UNTIL_REPLACED \
    "Until a leader has brought its log up to date, this node helps to elect a leader that may " \
    "lack those " \
    "entries only if all voters take part"

void loss_warn_dropped(struct host *host, const struct raft_durable *durable)
{
    const struct raft_position *dropped = &durable->dropped;
    if (dropped->index == RAFT_INDEX_UNKNOWN)
        host_log(host, LOG_LEVEL_WARN,
                 "the file `acknowledged` was missing or damaged, so entries after %" PRIu64
                 " may be lost. " UNTIL_REPLACED,
                 durable->last_index);
    else if (dropped->index != 0)
        host_log(host, LOG_LEVEL_WARN,
                 "dropped the journal's last batch, up to entry %" PRIu64 " of term %" PRIu64
                 ": a power loss has torn "
                 "it, or it was acknowledged and is damaged. " UNTIL_REPLACED,
                 dropped->index, dropped->term);
}

void loss_fill_hello(struct host *host, struct hello *hello)
{
    raft_status(host->raft, &host->status);
    const struct raft_status *status = &host->status;
    hello->term = status->term;
    hello->committed = status->commit_index > status->stored_commit_index
                           ? status->commit_index
                           : status->stored_commit_index;
    hello->committed_term = raft_log_term(host->raft, hello->committed);
    if (status->role == RAFT_LEADER) hello->leads_until = status->last_index;
}

/* Entries before the beginning of the log cannot be compared. */
void loss_check(struct host *host, struct member *member)
{
    raft_index index = member->committed;
    if (host->role != RAFT_LEADER || index == 0 || member->lost != 0 ||
        member->hello_term > host->term)
        return;
    raft_term term = raft_log_term(host->raft, index);
    raft_status(host->raft, &host->status);
    if (index <= host->status.last_index && (term == 0 || term == member->committed_term)) return;
    member->lost = index;
    host_log(host, LOG_LEVEL_ERROR,
             "acknowledged entries are lost on this leader: %s holds committed ones up to %" PRIu64
             ". Were data folders replaced by older copies? `moonclave repair doctor` on the data "
             "folder of %s says how to "
             "bring them back",
             member->id.text, index, member->id.text);
    /* This sends a new hello, so that the other node learns of the loss. */
    members_update_peers(host);
}

void loss_on_hello(struct host *host, struct member *member, const struct hello *hello)
{
    member->committed = hello->committed;
    member->committed_term = hello->committed_term;
    member->hello_term = hello->term;
    loss_check(host, member);
    if (hello->leads_until == 0 || hello->term < host->term) return;
    raft_status(host->raft, &host->status);
    if (hello->leads_until >= host->status.stored_commit_index) return;
    if (host->roster->loss.stop_us != 0) return;
    host->roster->loss.leader = member->id;
    host->roster->loss.stop_us = host->now_us + STOP_WAIT_US;
    error_set(&host->roster->loss.error, ERROR_CORRUPT,
              "%s, the leader of term %" PRIu64
              ", has lost committed entries: its log ends at %" PRIu64
              ", and entries up to %" PRIu64 " are committed here. This node keeps what it has",
              member->id.text, hello->term, hello->leads_until, host->status.stored_commit_index);
}

bool loss_admit(struct host *host, const struct raft_message *message)
{
    if (host->roster->loss.stop_us == 0) return true;
    if (raft_id_equal(&message->from, &host->roster->loss.leader))
        host_fatal(host, &host->roster->loss.error);
    return false;
}

void loss_poll(struct host *host)
{
    const uint64_t stop_us = host->roster->loss.stop_us;
    if (stop_us != 0 && host->now_us >= stop_us) host_fatal(host, &host->roster->loss.error);
}

raft_index host_lost(const struct host *host, const char **by)
{
    for (size_t i = 0; i < host->member_count; i++) {
        *by = host->members[i].id.text;
        if (host->members[i].lost != 0) return host->members[i].lost;
    }
    return 0;
}
