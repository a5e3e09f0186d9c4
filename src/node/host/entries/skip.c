/*
 * Skipping entries that kill the process, or that do not end.
 *
 * Before each call of the machine the owner is told the index of the entry (ports.applying), so
 * after a crash the next process knows which entry killed the last one. After two crashes in a row
 * at the same entry the node halts before that entry. It still stores entries and votes, but it
 * applies nothing, and leads only while no voter is fitter. It rejects commands and all queries
 * except stale ones; a halted follower sends them to the leader.
 *
 * An operator may have an entry skipped by a SKIP entry (replicated/replica/skips.h). That is safe
 * if no node has ever applied the entry, and none still can. Three rules ensure this:
 *
 * - `moonclave repair skip` first asks every member to halt before the entry. A member refuses if
 *   it has ever applied the entry, which it knows from its last hash (recorded.c). Otherwise it
 *   stores the request, which lasts until a graceful stop. A call cannot be undone in the middle,
 *   so a member that is running the entry exits.
 * - Only a leader that has agreed, and has halted before the entry, proposes the SKIP.
 * - A node must know the SKIP before it applies the entry, although SKIP comes later in the log. A
 *   node with a SKIP in its log waits before the entry until the SKIP is committed or removed.
 *   SKIPs are found in each write, and at the start in the durable log.
 *
 * A node that was not asked may meet the entry before the SKIP. If it is still running the entry
 * when the SKIP is committed, it exits. If it has applied the entry, it has a different state, and
 * stops. In both cases it skips the entry after a restart, unless its snapshot includes the entry.
 */
#include "node/host/entries/internal.h"

#include "base/hash.h"
#include "node/host/core/peers.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define CRASHES_MAX  2
#define NOT_AGAIN_US UINT64_C(60000000) /* see skip_was_recent */

void halt_init(struct host *host, const struct host_crash_marker *marker)
{
    if (marker->count >= CRASHES_MAX) host->apply->halt.crashed_index = marker->index;
    host->apply->halt.requested_index = marker->halt_index;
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

/* Returns whether a committed SKIP names this entry. */
static bool skip_due(const struct host *host, raft_index index)
{
    const struct skip *skip = skips_find(&host->replica.skips, index);
    return skip != NULL && skip->at <= host->committed;
}

static bool halts_before(const struct host *host, raft_index index)
{
    return host->apply->halt.crashed_index == index || host->apply->halt.requested_index == index;
}

static raft_index first_halt_index(const struct host *host)
{
    return sooner(host->apply->halt.crashed_index, host->apply->halt.requested_index);
}

static void halt(struct host *host, const struct raft_entry *entry)
{
    assert(entry->index == host->replica.applied + 1);
    struct halt *halt = &host->apply->halt;
    if (host->halted) return;
    host->halted = true;
    halt->type = entry->type;
    halt->has_timers = host->replica.timers_due_ms <= entry->time_ms ||
                       host->replica.timers_due_ms <= host->replica.system.clock_ms;

    if (halt->requested_index == entry->index) {
        host_log(host, LOG_LEVEL_WARN,
                 "has halted before entry %" PRIu64 ", as `moonclave repair skip` has asked",
                 entry->index);
        return;
    }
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
    if (!halts_before(host, entry->index)) return true;
    halt(host, entry);
    return false;
}

raft_index host_halted(const struct host *host)
{
    return host->halted ? first_halt_index(host) : 0;
}

bool host_is_held_up(const struct host *host)
{
    return host->halted || long_entry_index(host) != 0;
}

void skip_reject(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE,
                 "this node has halted before an entry: see `moonclave health`");
}

static void withdraw_request(struct host *host)
{
    host->apply->halt.requested_index = 0;
    /* If this fails, the next process halts, which `health` reports. */
    (void)host->ports.store_halt(host->ports.context, 0);
}

static void resume(struct host *host, raft_index index, const char *reason)
{
    host_log(host, LOG_LEVEL_INFO, "entry %" PRIu64 " is %s: this node applies again", index,
             reason);
    host->halted = false;
    resume_requests(host);
}

void skip_passed(struct host *host, raft_index index)
{
    struct halt *halt = &host->apply->halt;
    const raft_index first = first_halt_index(host);
    if (first == 0 || index < first) return;

    if (halt->crashed_index != 0 && halt->crashed_index <= index) {
        report_applying(host, halt->crashed_index);
        report_applying(host, 0);
        halt->crashed_index = 0;
    }
    if (halt->requested_index != 0 && halt->requested_index <= index) withdraw_request(host);

    const bool is_skipped = system_has_skipped(&host->replica.system, first);
    if (host->halted) resume(host, first, is_skipped ? "skipped" : "in the snapshot that came");
}

void skip_remember(struct host *host, const struct raft_entry *entry)
{
    if (!system_has_skipped(&host->replica.system, entry->index)) return;
    host->apply->halt.skipped_hash =
        hash_bytes(entry->payload.bytes.data, entry->payload.bytes.size);
    host->apply->halt.skipped_until_us = host->now_us + NOT_AGAIN_US;
}

bool skip_was_recent(const struct host *host, struct slice payload)
{
    const struct halt *halt = &host->apply->halt;
    return host->now_us < halt->skipped_until_us &&
           hash_bytes(payload.data, payload.size) == halt->skipped_hash;
}

/* Exits if this node is running the entry. The next process can skip it. */
static void exit_if_running(struct host *host, raft_index index)
{
    if (!half_applied(host) || host->replica.entry.index != index) return;
    host_fail(host, ERROR_UNAVAILABLE,
              "it is running entry %" PRIu64
              ", which `moonclave repair skip` can end only in this way. Start it again",
              index);
}

void skip_poll(struct host *host)
{
    if (!half_applied(host)) return;
    const raft_index index = host->replica.entry.index;
    if (skip_due(host, index) && !system_has_skipped(&host->replica.system, index))
        exit_if_running(host, index);
}

/* ---- the operator's requests ---- */

/* Rejects the request, and returns false, if it names no entry. */
static bool read_index(struct host *host, struct waiter *waiter, struct slice arguments,
                       raft_index *index)
{
    if (mp_get_u64(arguments, "index", index) && *index > 0) return true;
    answer_error(host, waiter, ERROR_BAD_REQUEST,
                 "`index` is that of the entry to skip: from 1 on");
    return false;
}

/* A NOOP may take a step for new indexes and fills, which runs functions of the app. */
static bool is_skippable(uint8_t type, bool has_timers)
{
    return type == RAFT_COMMAND || type == RAFT_DEPLOY || type == RAFT_LEVEL || type == RAFT_NOOP ||
           has_timers;
}

bool skip_is_possible(const struct host *host)
{
    const struct replica *replica = &host->replica;
    return host->halted ? is_skippable(host->apply->halt.type, host->apply->halt.has_timers)
                        : is_skippable(replica->entry.type, replica->timers_firing);
}

/* Rejects the request, and returns false, unless the entry that holds up this node is skippable. */
static bool check_skippable(struct host *host, struct waiter *waiter)
{
    if (skip_is_possible(host)) return true;
    char text[128];
    snprintf(
        text, sizeof text,
        "only commands, deploys and level changes can be skipped: its type is %s",
        raft_entry_type_name(host->halted ? host->apply->halt.type : host->replica.entry.type));
    answer_error(host, waiter, ERROR_CONFLICT, text);
    return false;
}

/* Returns why this node cannot halt before the entry, even by force, or null if it can. */
static const char *halt_obstacle(const struct host *host, raft_index index)
{
    if (host->replica.applied >= index || host->snapshot_index >= index)
        return "it has applied that entry";
    if (recorded_has_applied(host, index) && !halts_before(host, index))
        return "it has applied that entry before its restart, and is replaying its log";
    return NULL;
}

/* Returns true if the entry holds up this node, and a node that was a member at its index no longer
 * is. Nobody asks that node, which may have applied the entry as the leader. */
static bool has_lost_member(const struct host *host, raft_index index)
{
    const bool is_next = index == host->replica.applied + 1;
    if (!is_next || (!host->halted && !half_applied(host)) || host->replica.is_loading)
        return false;
    const struct raft_configuration *then =
        raft_configuration_at(host->raft, host->replica.applied);
    for (size_t i = 0; i < then->server_count; i++) {
        const struct member *member = member_find(host, then->servers[i].id.text);
        if (member == NULL || member->incarnation != then->servers[i].incarnation) return true;
    }
    return false;
}

/* Returns why a skip of the entry needs force, or null if this node knows of no reason. */
static const char *skip_risk(const struct host *host, raft_index index)
{
    if (recorded_has_applied(host, index)) return "it has applied that entry before its restart";
    if (!recorded_covers(host, index)) return "it has no record of the entries that it has applied";
    if (host->apply->backlog.others_applied >= index)
        return "it has heard that another node has applied that entry";
    if (has_lost_member(host, index))
        return "a member that may have applied that entry has been removed since";
    return NULL;
}

/* Makes this node halt before the entry, also after a crash. Returns false if it has rejected the
 * request, or has exited. */
static bool request_halt(struct host *host, struct waiter *waiter, raft_index index)
{
    struct halt *halt = &host->apply->halt;
    if (halt->requested_index == index) return true;
    if (halt->requested_index != 0) {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "it was asked to halt before another entry, which it has not skipped yet");
        return false;
    }
    if (host->ports.store_halt == NULL || !host->ports.store_halt(host->ports.context, index)) {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "it cannot store the request in its data folder: see its log");
        return false;
    }

    halt->requested_index = index;
    exit_if_running(host, index);
    return !host->dead;
}

static void cancel_halt(struct host *host, struct waiter *waiter, raft_index index)
{
    const bool has_halted = host_halted(host) == index;
    if (host->apply->halt.requested_index == index) withdraw_request(host);
    if (has_halted && !halts_before(host, index)) resume(host, index, "not skipped after all");
    answer_number(host, waiter, "cancelled", index);
}

void halt_route(struct host *host, struct waiter *waiter, struct slice arguments)
{
    raft_index index;
    if (!read_index(host, waiter, arguments, &index)) return;
    if (system_has_skipped(&host->replica.system, index)) {
        answer_number(host, waiter, "skipped", index);
        return;
    }
    if (mp_is_true(arguments, "cancel")) {
        cancel_halt(host, waiter, index);
        return;
    }

    const bool is_dry_run = mp_is_true(arguments, "dry_run");
    const char *refusal = halt_obstacle(host, index), *risk = skip_risk(host, index);
    if (refusal == NULL && !is_dry_run && !mp_is_true(arguments, "force")) refusal = risk;
    if (refusal != NULL) {
        answer_error(host, waiter, ERROR_CONFLICT, refusal);
        return;
    }

    const bool is_running = long_entry_index(host) == index;
    if ((is_running || host_halted(host) == index) && !check_skippable(host, waiter)) return;
    if (!is_dry_run && !request_halt(host, waiter, index)) return;

    struct mp_map map = scratch_map(host);
    mp_put_boolean(&map, "halts", halts_before(host, index));
    if (risk != NULL) mp_put_text(&map, "risk", risk);
    mp_put_boolean(&map, "running", is_running);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

void skip_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    raft_index index;
    if (!read_index(host, waiter, arguments, &index)) return;
    if (system_has_skipped(&host->replica.system, index)) {
        answer_number(host, waiter, "skipped", index);
        return;
    }
    if (skips_find(&host->replica.skips, index) != NULL) {
        answer_error(host, waiter, ERROR_CONFLICT, "it is being skipped already");
        return;
    }

    if (host_halted(host) != index) {
        char text[256];
        snprintf(text, sizeof text,
                 "only a leader that has halted before that entry can have it skipped: this one "
                 "has applied up to %" PRIu64 "%s",
                 host->replica.applied, host->halted ? ", and has halted there" : " and continues");
        answer_error(host, waiter, ERROR_CONFLICT, text);
        return;
    }
    if (!check_skippable(host, waiter)) return;

    if (host->apply->halt.requested_index != index) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "the members were not asked to halt, so a skip could lose an acknowledged "
                     "write: use `moonclave repair skip` of the leader's release");
        return;
    }

    skip_payload_encode(index, scratch_clear(host));
    propose_for(host, waiter, RAFT_SKIP, buffer_slice(&host->scratch));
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
