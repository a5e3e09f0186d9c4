/*
 * Skipping entries that kill the process.
 *
 * Before each call of the machine the owner is told the index of the entry (ports.applying), so
 * after a crash the next process knows which entry killed the last one. After two crashes in a row
 * at the same entry the node halts before that entry. It still stores entries and votes, but it
 * applies nothing, and leads only while no voter is fitter. It rejects commands and all queries
 * except stale ones; a halted follower sends them to the leader.
 *
 * An operator may then skip the entry, if it is a command, DEPLOY or LEVEL. A SKIP entry has the
 * index of the entry to skip. All nodes then reject that entry with the same reply and leave the
 * state unchanged. Two rules make this safe:
 *
 * - Only a leader that has halted before the entry accepts the request: it has told no client a
 *   result of it. `moonclave repair skip` first asks the other members if one of them has applied
 *   it.
 * - A node must know the SKIP before it applies the entry, although SKIP comes later in the log. A
 *   node with a SKIP in its log waits before the entry until the SKIP is committed or removed.
 *   SKIPs are found in each write, and at the start in the durable log.
 *
 * The timers that are due at a skipped entry end without running, because one of them may be the
 * cause. With such timers an entry of any type can be skipped; it keeps its own effect unless it is
 * a command, DEPLOY or LEVEL.
 *
 * A node that has applied the entry before it receives the SKIP (it had more memory, say) has a
 * different state, and stops. If its snapshot is older than the entry, it skips the entry after a
 * restart, because the SKIP is in its log then. The system tree lists the skipped entries, so a
 * snapshot tells whether an entry was skipped.
 */
#include "host/entries/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define CRASHES_MAX 2

void skips_init(struct host *host, const struct host_crash_marker *marker)
{
    if (marker->count >= CRASHES_MAX) host->skips->crash_index = marker->index;
}

/* ---- the SKIPs in the log ---- */

/* The payload is {"index": n}. */
static bool read_payload(struct slice payload, raft_index *index)
{
    static const struct mp_limits limits = {.depth = 1, .elements = 3, .bytes = 64};
    return mp_check(payload, &limits, NULL) == ERROR_OK && mp_get_u64(payload, "index", index);
}

static void note(struct host *host, const struct raft_entry *entry)
{
    struct skips *skips = host->skips;
    struct skip skip = {.at = entry->index};
    /* a malformed SKIP is reported when it is applied */
    if (!read_payload(entry->payload.bytes, &skip.index)) return;
    skips->list = memory_grow(skips->list, skips->count, &skips->capacity, sizeof *skips->list);
    skips->list[skips->count++] = skip;
}

void skips_forget(struct host *host)
{
    host->skips->count = 0;
}

void skips_remember(struct host *host, const struct raft_durable *durable)
{
    skips_forget(host);
    for (size_t i = 0; i < durable->skip_count; i++)
        note(host, &durable->skips[i]);
}

/* New entries replace all entries from their first index on, whether those were truncated or did
 * not fit on the disk. After a truncation, the next entries begin at the index of the
 * truncation. */
void skips_persisted(struct host *host, const struct raft_persist *persist)
{
    struct skips *skips = host->skips;
    raft_index from = persist->entry_count > 0 ? persist->entries[0].index : persist->truncate_from;
    while (from > 0 && skips->count > 0 && skips->list[skips->count - 1].at >= from)
        skips->count--;
    for (size_t i = 0; i < persist->entry_count; i++) {
        if (persist->entries[i].type == RAFT_SKIP) note(host, &persist->entries[i]);
    }
}

/* ---- halting ---- */

bool skip_due(const struct host *host, raft_index index)
{
    for (size_t i = 0; i < host->skips->count; i++) {
        const struct skip *skip = &host->skips->list[i];
        if (skip->index == index && skip->at <= host->committed) return true;
    }
    return false;
}

static void halt(struct host *host, const struct raft_entry *entry)
{
    assert(entry->index == host->applied + 1);
    struct skips *skips = host->skips;
    if (host->halted) return;
    host->halted = true;
    skips->crash_type = entry->type;
    skips->crash_timers =
        host->timers_due_ms <= entry->time_ms || host->timers_due_ms <= host->system->clock_ms;
    host_log(host, LOG_LEVEL_ERROR,
             "entry %" PRIu64
             ", a %s, crashed this node while it was applied, %d times in a row: it continues "
             "without applying. Give it what it lacks (memory?) and restart it, which tries again; "
             "or, where every "
             "node dies of it, `moonclave repair skip %" PRIu64 "`",
             entry->index, raft_entry_type_name(entry->type), CRASHES_MAX, entry->index);
}

bool skip_lets_apply(struct host *host, const struct raft_entry *entry)
{
    struct skips *skips = host->skips;
    if (skip_due(host, entry->index)) return true;
    for (size_t i = 0; i < skips->count; i++) {
        if (skips->list[i].index == entry->index) return false; /* the SKIP is not committed yet */
    }
    if (skips->crash_index != entry->index) return true;
    halt(host, entry);
    return false;
}

raft_index host_halted(const struct host *host)
{
    return host->halted ? host->skips->crash_index : 0;
}

void skip_reject(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE,
                 "this node has halted before an entry that crashed it twice");
}

void skip_passed(struct host *host, raft_index index)
{
    struct skips *skips = host->skips;
    if (skips->crash_index == 0 || index < skips->crash_index) return;
    report_applying(host, skips->crash_index);
    report_applying(host, 0);
    if (host->halted) {
        host_log(host, LOG_LEVEL_INFO, "entry %" PRIu64 " is %s: this node applies again",
                 skips->crash_index,
                 system_has_skipped(host->system, skips->crash_index)
                     ? "skipped"
                     : "in the snapshot that came");
        resume_requests(host);
    }
    skips->crash_index = 0;
    host->halted = false;
}

/* ---- the SKIP entry ---- */

void skip_ask(struct host *host, struct waiter *waiter, raft_index index)
{
    const struct skips *skips = host->skips;
    char text[256];
    if (system_has_skipped(host->system, index)) {
        answer_number(host, waiter, "skipped", index);
        return;
    }
    for (size_t i = 0; i < skips->count; i++) {
        if (skips->list[i].index != index) continue;
        answer_error(host, waiter, ERROR_CONFLICT, "it is being skipped already");
        return;
    }
    if (!host->halted || skips->crash_index != index) {
        snprintf(text, sizeof text,
                 "only a leader that has halted before that entry can have it skipped: this one "
                 "has applied up to "
                 "%" PRIu64 "%s",
                 host->applied, host->halted ? ", and has halted there" : " and continues");
        answer_error(host, waiter, ERROR_CONFLICT, text);
    } else if (skips->crash_type != RAFT_COMMAND && skips->crash_type != RAFT_DEPLOY &&
               skips->crash_type != RAFT_LEVEL && !skips->crash_timers) {
        snprintf(text, sizeof text,
                 "only commands, deploys and level changes can be skipped: it is a %s",
                 raft_entry_type_name(skips->crash_type));
        answer_error(host, waiter, ERROR_CONFLICT, text);
    } else {
        struct mp_map map = scratch_map(host);
        mp_put_u64(&map, "index", index);
        propose_for(host, waiter, RAFT_SKIP, buffer_slice(&host->scratch));
    }
}

static void diverged(struct host *host, const struct raft_entry *entry, raft_index index)
{
    bool covered = host->snapshot_index >= index;
    host_fail(host, ERROR_CORRUPT,
              "the cluster skips entry %" PRIu64 " (entry %" PRIu64
              " says so), and this node has applied it: its state is not the others'. %s",
              index, entry->index,
              covered ? "Its snapshot holds it too: remove this node, move its data folder away "
                        "and let it join again"
                      : "Start it again: it goes back to before that entry and skips it");
}

/* A node that applies a SKIP must already have skipped the entry that it names. Otherwise its state
 * has diverged. */
enum error_code apply_skip(struct host *host, const struct raft_entry *entry)
{
    raft_index index = 0;
    if (!read_payload(entry->payload.bytes, &index) || index >= entry->index)
        return apply_unknown(host, entry);
    if (!system_has_skipped(host->system, index)) diverged(host, entry, index);
    return apply_done(host, "skipped", index);
}
